//! From processes to a cluster that serves.

use std::{io, path::Path, time::Duration};

use tokio::{
    net::UnixStream,
    time::{Instant, sleep, timeout},
};

use super::{
    adoption::{DOCKER, NoAdoption},
    child::ProcessKind,
    data_dir::DataDir,
};
use crate::{
    client::{Client, ClientError, types::EngineRequest},
    model::ContainerState,
};

/// What this machine's Docker Engine is called.
pub(super) const ENGINE: &str = "local";

/// Between two looks at a manager.
const LOOK: Duration = Duration::from_millis(20);

/// Between two words about what is waited for.
const SAY: Duration = Duration::from_secs(5);

/// How long the runners get to join. The cluster is usable without them.
const JOIN: Duration = Duration::from_secs(10);

/// Waits until every manager answers reads that a quorum confirms, and knows the admin's token.
pub(super) async fn wait(dir: &DataDir) -> io::Result<()> {
    let begin = Instant::now();
    say!(
        "starting; managers: {}, runners: {}",
        dir.members().len(),
        dir.runners()
    );
    for manager in dir.members() {
        let endpoint = dir.endpoint(manager);
        let client = client(dir, [endpoint.clone()], Duration::ZERO)?;
        let mut say = begin + SAY;
        while let Err(error) = serves(&client).await {
            if Instant::now() > say {
                // An operator may have revoked the first token.
                if error.status() == Some(401) || was_removed(dir, manager).await {
                    break;
                }
                say += SAY;
                let log = dir.root().display();
                say!("still waiting for {endpoint}: {error} (see the logs in {log})");
            }
            sleep(LOOK).await;
        }
    }
    say!("all managers are up after {:.1?}", begin.elapsed());
    Ok(())
}

/// Waits until every runner has joined, for at most [`JOIN`] in total. It names those that have not.
pub(super) async fn wait_for_runners(dir: &DataDir) -> io::Result<()> {
    let client = client(dir, dir.endpoints(), Duration::ZERO)?;
    let began = Instant::now();
    for number in 1..=dir.runners() {
        let name = ProcessKind::Runner.name(number);
        // A runner that is checked after the deadline still gets time for one request.
        let left = JOIN.saturating_sub(began.elapsed()).max(LOOK * 5);
        if timeout(left, joined(&client, &name)).await.is_err() {
            say!(
                "{name} has not joined yet (see its log in {})",
                dir.root().display()
            );
        }
    }
    Ok(())
}

/// Returns once a runner's container is ready, or its state cannot be read because the first token was revoked.
async fn joined(client: &Client, name: &str) {
    loop {
        match client.container(name).await {
            Ok(container) if container.state == ContainerState::Ready => return,
            Err(error) if error.status() == Some(401) => return,
            _ => {}
        }
        sleep(LOOK).await;
    }
}

/// A new cluster has a quorum a moment before it has its first tokens.
async fn serves(client: &Client) -> Result<(), ClientError> {
    client.get("/readyz").await?;
    client.cluster_status().await.map(drop)
}

/// Whether a manager was removed from the cluster, as another one tells. The directory then keeps that in mind.
pub(super) async fn was_removed(dir: &DataDir, manager: u16) -> bool {
    for other in dir.members().into_iter().filter(|other| *other != manager) {
        let Ok(client) = client(dir, [dir.endpoint(other)], Duration::ZERO) else {
            continue;
        };
        let Ok(status) = client.cluster_status().await else {
            continue;
        };
        // One that has no cluster yet knows nobody.
        let mut known = status.managers.iter().map(|known| known.id);
        if !status.managers.is_empty() && !known.any(|id| id == u64::from(manager)) {
            if let Err(error) = dir.note_removed(manager) {
                say!("cannot record that manager {manager} was removed: {error}");
            }
            return true;
        }
    }
    false
}

/// Returns once a manager serves.
pub(super) async fn served(client: &Client) {
    while client.get("/readyz").await.is_err() {
        sleep(LOOK).await;
    }
}

/// Adds this machine's Docker Engine, if there is one, unless it is already known or `--no-adopt` was given.
pub(super) async fn add_local_engine(dir: &DataDir) -> io::Result<()> {
    let is_unwanted = matches!(dir.adoption(), Err(NoAdoption::Unwanted));
    if is_unwanted || UnixStream::connect(Path::new(DOCKER)).await.is_err() {
        return Ok(());
    }
    let client = client(dir, dir.endpoints(), Duration::from_secs(5))?;
    let request = serde_json::json!({ "name": ENGINE, "url": format!("unix://{DOCKER}") });
    let request: EngineRequest = serde_json::from_value(request)?;
    match client.add_engine(&request).await {
        Ok(_) => say!("added this machine's Docker Engine as engine `{ENGINE}`"),
        Err(ClientError::Refused(problem)) if problem.code == "already_exists" => {}
        Err(error) => say!("cannot add this machine's Docker Engine: {error}"),
    }
    Ok(())
}

/// A client of these managers.
pub(super) fn client(
    dir: &DataDir,
    endpoints: impl IntoIterator<Item = String>,
    retry: Duration,
) -> io::Result<Client> {
    let (token, ca) = dir.credentials()?;
    let builder = Client::builder().endpoints(endpoints).token(token).ca_pem(ca);
    builder.retry_for(retry).build().map_err(io::Error::other)
}
