//! `quorate deploy --watch`: polls the metadata of a project's files, and deploys again when it changes.

use std::{collections::BTreeMap, fs, path::PathBuf, pin::pin, time::Duration};

use tokio::time::{Instant, sleep};

use super::Deployment;
use crate::{
    CliError,
    model::text::escaped,
    project::{
        blocking,
        directory::{
            Location, PROJECT_FILE, Project,
            files::{Kind, Stamp},
        },
    },
};

/// The shortest time between two polls. A large project is polled less often.
const POLL: Duration = Duration::from_millis(200);

/// How many polls a deployment waits for the files to stop changing.
const MAX_DEBOUNCE: usize = 10;

/// These affect a deployment even if they are not bundled.
const MANIFESTS: [&str; 4] = [PROJECT_FILE, "pyproject.toml", "requirements.txt", "uv.lock"];

type Snapshot = BTreeMap<PathBuf, Kind>;

/// Runs until the process is interrupted. A failed deployment is reported, and the next change is deployed as usual.
pub(super) async fn run(deployment: &Deployment<'_>, location: &Location) -> Result<(), CliError> {
    let (env_files, mut is_rebuild) = (&deployment.args.spec.env_file, false);
    loop {
        let before = snapshot(location, env_files).await?;
        let built = deployment.build(location).await;
        let after = snapshot(location, env_files).await?;
        // A change during the build is an edit or the build's own output. Building once more covers the former, and accepting
        // what that build changes keeps the latter from causing a loop.
        is_rebuild = !is_rebuild && before != after;
        if is_rebuild {
            continue;
        }
        let deploying = async {
            let deployed = async { deployment.deploy(built?).await };
            deployed.await.unwrap_or_else(|error| error.print());
            eprintln!("watching for changes; press Ctrl-C to stop");
        };
        let mut changing = pin!(next_change(location, env_files, after));
        // A fix does not wait for the broken generation to fail.
        let path = tokio::select! {
            path = &mut changing => path?,
            () = deploying => changing.await?,
        };
        eprintln!("\n{} has changed", escaped(&path.to_string_lossy()));
    }
}

/// Waits until the files differ from `seen` and have stopped changing. Returns one of the changed paths.
async fn next_change(
    location: &Location,
    env_files: &[PathBuf],
    seen: Snapshot,
) -> Result<PathBuf, CliError> {
    let mut pause = POLL;
    loop {
        sleep(pause).await;
        let began = Instant::now();
        let mut now = snapshot(location, env_files).await?;
        pause = POLL.max(began.elapsed() * 4);
        let Some(path) = now
            .keys()
            .chain(seen.keys())
            .find(|path| now.get(*path) != seen.get(*path))
            .cloned()
        else {
            continue;
        };
        for _ in 0..MAX_DEBOUNCE {
            sleep(POLL / 2).await;
            if std::mem::replace(&mut now, snapshot(location, env_files).await?) == now {
                break;
            }
        }
        return Ok(path);
    }
}

/// Errors in the project are left for the deployment to report.
async fn snapshot(location: &Location, env_files: &[PathBuf]) -> Result<Snapshot, CliError> {
    let named: Vec<_> = location.file.iter().chain(env_files).cloned().collect();
    let location = location.clone();
    blocking(move || {
        let bare = Project::bare(location.clone());
        let listing = Project::read(location.clone()).and_then(|project| project.sources());
        let entries = listing.or_else(|_| bare.sources()).unwrap_or_default().entries;
        let mut all: Snapshot = entries
            .into_iter()
            .map(|entry| (entry.path, entry.kind))
            .collect();
        let manifests = MANIFESTS
            .iter()
            .filter(|_| location.script.is_none())
            .map(|name| (PathBuf::from(name), location.root.join(name)));
        for (name, path) in manifests.chain(named.into_iter().map(|file| (file.clone(), file))) {
            if let Ok(metadata) = fs::metadata(path) {
                all.insert(name, Kind::File(Stamp::of(&metadata)));
            }
        }
        Ok(all)
    })
    .await
}
