//! Provides bundles to placements: fetches them before a start or for a rollout, and points a process at them.

use std::{ffi::OsString, future::pending, path::Path, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    access,
    cache::{BundleCache, Hold},
    copy,
    download::FetchError,
    kept_files::KeptFiles,
    venv,
};
use crate::{
    agents::{
        context::RunnerServices,
        placement::{Actor, DesiredPlacement},
    },
    blocking,
    files::{
        kept,
        remote::{PAUSES, transfer::hear},
        store::VENV,
    },
    isolation::account::Account,
    model::{
        AgentSpec, AgentState, BundleId, CallResponse, MAX_CALL_ANSWER_BYTES, PlacementId, Revision,
        RunnerCall, text::sanitize,
    },
    process::handle::Launch,
    streams::uplink::Uplink,
    wire,
};

/// How long a prefetch keeps trying after a manager first fails to serve a bundle.
const PREFETCH_RETRIES: Duration = Duration::from_secs(60);

async fn fetch_all(services: &RunnerServices, holds: &[Hold]) -> Result<(), FetchError> {
    for hold in holds {
        let mut fetched = services.bundles.fetch(&services.uplink, hold).await;
        // The disk may be full of cached directories.
        let store = services.state.clone();
        if matches!(fetched, Err(FetchError::Permanent(_))) && blocking(move || store.trim(u64::MAX)).await {
            fetched = services.bundles.fetch(&services.uplink, hold).await;
        }
        fetched?;
    }
    Ok(())
}

impl Actor {
    /// Waits until the bundles of an order are unpacked. They stay for as long as the result is held.
    ///
    /// # Errors
    /// Why they cannot be used in this container.
    pub(crate) async fn bundles_provided(
        &self,
        order: &DesiredPlacement,
        restarts: u32,
    ) -> Result<Vec<Hold>, String> {
        let (services, mut pauses) = (&self.context.facilities, PAUSES);
        let holds = services.bundles.hold_all(order.spec.bundle_ids());
        loop {
            match fetch_all(services, &holds).await {
                Ok(()) => return Ok(holds),
                Err(FetchError::Permanent(why)) => return Err(format!("cannot unpack {why}")),
                Err(why) => self.report(
                    order,
                    AgentState::Starting,
                    format!("waiting for {why}"),
                    restarts,
                ),
            }
            sleep(pauses.next_max_delay()).await;
        }
    }

    /// Gives the restored state directory the first content of the kept files that it lacks.
    ///
    /// # Errors
    /// Why a file cannot be copied.
    pub(crate) async fn seed_kept_files(
        &self,
        order: &DesiredPlacement,
        owner: Option<Account>,
    ) -> Result<(), String> {
        let Some(bundles) = order
            .spec
            .bundles
            .as_ref()
            .filter(|one| !one.kept_files.is_empty() && !order.spec.keeps_files())
        else {
            return Ok(());
        };
        let services = &self.context.facilities;
        let state_dir = services.state.path(&services.dirs.home(self.id), self.replica);
        let services = services.clone();
        let bundles = bundles.clone();
        let seeded = blocking(move || {
            KeptFiles {
                paths: &bundles.kept_files,
                state_dir: &state_dir,
            }
            .seed(&services.bundles.code(&bundles), owner)
        })
        .await;
        seeded.map_err(|error| format!("cannot copy a kept file into the state directory: {error}"))
    }
}

/// Fetches the bundles of a placement's successor and reports the result. It then holds them until it is dropped.
pub(crate) async fn prefetch(
    services: Arc<RunnerServices>,
    placement: PlacementId,
    rollout: Revision,
    holds: Vec<Hold>,
) {
    let (mut pauses, mut failing_since) = (PAUSES, None);
    let failure = loop {
        match fetch_all(&services, &holds).await {
            Ok(()) => break None,
            Err(FetchError::Permanent(why)) => break Some(format!("cannot unpack {why}")),
            Err(FetchError::Unreachable(_)) => failing_since = None,
            Err(FetchError::Temporary(why)) => {
                if failing_since.get_or_insert_with(Instant::now).elapsed() >= PREFETCH_RETRIES {
                    break Some(format!("cannot download {why}"));
                }
            }
        }
        sleep(pauses.next_max_delay()).await;
    };
    let failure = failure.map(|why| sanitize(&why, 400));
    let call = RunnerCall::Prefetched {
        placement,
        rollout,
        failed: failure.is_some(),
    };
    while report(&services.uplink, &call, failure.as_deref()).await != Some(CallResponse::Recorded) {
        sleep(pauses.next_max_delay()).await;
    }
    pending().await
}

async fn report(uplink: &Uplink, call: &RunnerCall, failure: Option<&str>) -> Option<CallResponse> {
    let (mut stream, _place) = uplink.call(call).await.ok()?;
    if let Some(why) = failure {
        wire::write_frame(&mut stream, why, MAX_CALL_ANSWER_BYTES)
            .await
            .ok()?;
    }
    hear(&mut stream).await.ok()
}

impl BundleCache {
    pub(crate) fn hold_all(&self, ids: impl IntoIterator<Item = BundleId>) -> Vec<Hold> {
        ids.into_iter().map(|id| self.hold(id)).collect()
    }

    /// Sets the working directory and the variables of a process that runs from bundles. `scratch` is the directory for
    /// its virtual environment. Blocks.
    ///
    /// # Errors
    /// When the code cannot be copied into `home`, the placement's directory.
    pub(crate) fn configure(
        &self,
        spec: &AgentSpec,
        [home, state_dir, scratch]: [&Path; 3],
        owner: Option<Account>,
        launch: &mut Launch,
    ) -> Result<(), String> {
        let Some(bundles) = &spec.bundles else {
            return Ok(());
        };
        if let Some(owner) = owner {
            let granted = bundles
                .ids()
                .try_for_each(|id| access::grant(&self.path(id), owner.user));
            granted.map_err(|error| format!("cannot give it access to its code: {error}"))?;
        }
        let mut code = self.path(bundles.code);
        if spec.keeps_code() {
            code = state_dir.with_file_name(kept::FILES).join(kept::CODE);
        } else if bundles.writable {
            let kept = KeptFiles {
                paths: &bundles.kept_files,
                state_dir,
            };
            code = copy::provide(&self.code(bundles), home, kept, owner).map_err(|error| {
                format!("cannot copy the code: {error}; free disk space, or set `writable = false` in quorate.toml")
            })?;
        }
        launch.dir = spec
            .working_dir
            .as_ref()
            .map_or_else(|| code.clone(), |dir| code.join(dir));
        launch.env.push(("QUORATE_CODE_DIR".into(), code.into()));
        if let Some(dependencies) = bundles.dependencies.map(|id| self.path(id)) {
            let mut prefix = scratch.join(VENV);
            let path = launch.variable("PATH").cloned().unwrap_or_default();
            if venv::provide(&dependencies, &prefix, &path)
                .map_err(|error| format!("cannot create its virtual environment: {error}"))?
            {
                launch.env.push(("VIRTUAL_ENV".into(), prefix.clone().into()));
            } else {
                prefix.clone_from(&dependencies);
            }
            prepend(launch, "PATH", &prefix.join("bin"));
            prepend(launch, "PYTHONPATH", &dependencies.join("python"));
            launch.env.push(("QUORATE_DEPS_DIR".into(), dependencies.into()));
        }
        Ok(())
    }
}

/// Puts `dir`, if it exists, at the front of a search path.
fn prepend(launch: &mut Launch, variable: &str, dir: &Path) {
    if dir.is_dir() {
        let mut path = OsString::from(dir);
        if let Some(rest) = launch.variable(variable).filter(|rest| !rest.is_empty()) {
            path.extend([":".as_ref(), rest.as_os_str()]);
        }
        launch.env.push((variable.into(), path));
    }
}
