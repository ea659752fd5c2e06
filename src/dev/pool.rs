//! `quorate dev --pool`: a pool on this machine's engine, of an image that holds this program and nothing else.

use std::{io, time::Duration};

use tokio::task::spawn_blocking;

use super::{
    data_dir::DataDir,
    docker,
    ready::{ENGINE, client},
};
use crate::{
    client::ClientError,
    model::{PoolSpec, error_chain},
};

const IMAGE: &str = "quorate-dev-pool";

/// Makes the image and the pool, unless the pool is there from an earlier start; says what to try.
pub(super) async fn create(dir: &DataDir) -> io::Result<()> {
    let adoption = dir
        .adoption()
        .map_err(|why| io::Error::other(format!("--pool needs Docker containers: {why}")))?;
    let client = client(dir, dir.endpoints(), Duration::from_secs(5))?;
    if client.pool("dev").await.is_err() {
        let program = adoption.binary.clone().map_or_else(std::env::current_exe, Ok)?;
        let work = dir.root().to_owned();
        spawn_blocking(move || docker::make_image(&program, IMAGE, &work)).await??;
        let spec: PoolSpec = serde_json::from_value(serde_json::json!({
            "name": "dev",
            "engines": [ENGINE],
            "image": IMAGE,
            "command": [docker::PROGRAM, "example-agent", "--every", "3600000"],
            "max": 4,
            "labels": {"pool": "dev"},
            "resources": {"cpu_millis": 1000},
            "idle_seconds": 30,
        }))?;
        let failed =
            |error: ClientError| io::Error::other(format!("cannot create the pool: {}", error_chain(&error)));
        client.create_pool(&spec).await.map_err(failed)?;
    }
    say!(
        "to see pool `dev` grow, run `quorate agent deploy --name count --replicas 6 --cpu 500m --constraints pool=dev \
         -- {} example-agent --count`; the pool's containers outlive this cluster, so remove them with `quorate pool rm dev`",
        docker::PROGRAM
    );
    Ok(())
}
