//! The pools of `quorate dev` on this machine's engine: the image policy, and for `--pool` a pool of an image that holds this
//! program and nothing else.

use std::{io, time::Duration};

use super::{
    data_dir::DataDir,
    docker,
    ready::{ENGINE, client},
};
use crate::{
    client::{ClientError, Condition},
    model::{Grant, ImagePolicy, Labels, PoolSpec, UploadPolicy, error_chain},
    task::run_blocking,
};

const IMAGE: &str = "quorate-dev-pool";

/// The maximum number of containers for agents with an `image`.
const MAX_IMAGE_CONTAINERS: u32 = 16;

/// Allows all images, uploads and ordinary Compose files, unless the cluster has a policy from an earlier start or cannot adopt containers.
pub(super) async fn allow_images(dir: &DataDir) -> io::Result<()> {
    let Ok(adoption) = dir.adoption() else {
        return Ok(());
    };
    // The containers must match `--adopt`. Terms other than `key=value` give no valid key, and are left out.
    let terms = adoption
        .selector
        .as_str()
        .split(',')
        .filter_map(|term| term.split_once('='));
    let policy = ImagePolicy {
        engines: vec![ENGINE.parse().map_err(io::Error::other)?],
        max: MAX_IMAGE_CONTAINERS,
        allow: vec!["*".into()],
        labels: Labels::lenient(terms.map(|(key, value)| (key.trim().into(), value.trim().into()))).0,
        uploads: UploadPolicy::AsImageUser,
        grants: [Grant::ImageUser, Grant::Publish].into(),
        ..ImagePolicy::default()
    };
    let client = client(dir, dir.endpoints(), Duration::from_secs(5))?;
    let set = async {
        if client.image_policy().await?.policy.is_none() {
            client.set_image_policy(&policy, Condition::Any).await?;
        }
        Ok::<_, ClientError>(())
    };
    if let Err(error) = set.await {
        say!("cannot set the image policy, so agents cannot name an `image`: {error}");
    }
    Ok(())
}

/// Makes the image and the pool, unless the pool is there from an earlier start; says what to try.
pub(super) async fn create(dir: &DataDir) -> io::Result<()> {
    let adoption = dir
        .adoption()
        .map_err(|why| io::Error::other(format!("--pool needs Docker containers: {why}")))?;
    let client = client(dir, dir.endpoints(), Duration::from_secs(5))?;
    if client.pool("dev").await.is_err() {
        let program = adoption.binary.clone().map_or_else(std::env::current_exe, Ok)?;
        let work = dir.root().to_owned();
        run_blocking(move || docker::make_image(&program, IMAGE, &work)).await??;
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
