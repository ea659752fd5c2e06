//! Starts and ends all loops as leadership comes and goes.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    EngineTrips, LivenessTable, ReadBundle, Scanning, StateHandle, Unseal, agent_loops, bundles, containers,
    engines::{
        adopt::{self, Adopter},
        adopt_sightings::Sightings,
        discover, images, pool, scan,
    },
    migrations, secrets,
};
use crate::{
    config::ManagerConfig,
    consensus::Leadership,
    engine::EngineAccess,
    model::Suspended,
    task::{SpawnBoxed, spawn_boxed},
};

/// How long after a loop's panic all of them start again.
const AFTER_PANIC: Duration = Duration::from_secs(1);

/// How often a restored cluster checks whether it may use the engines.
const WHILE_SUSPENDED: Duration = Duration::from_secs(1);

/// The adopter of the current settings; `None` while adoption is disabled.
pub type CurrentAdopter = watch::Receiver<Option<Arc<Adopter>>>;

/// This manager's configuration, with the cluster's settings.
pub type CurrentSettings = watch::Receiver<Arc<ManagerConfig>>;

/// What the loops stand on, beside the replica.
#[derive(Debug, Clone)]
pub struct Deps {
    /// Where the leader's digests are counted.
    pub table: Arc<LivenessTable>,
    /// After how long containers that were stopped in order are forgotten.
    pub forget_stopped: Duration,
    /// How engines are reached.
    pub engines: EngineAccess,
    /// Where the engines' round trips are noted.
    pub trips: Arc<EngineTrips>,
    /// How networks are looked at.
    pub scanning: Scanning,
    /// Brings runners into containers that have none, where it is there.
    pub adopter: Option<Arc<Adopter>>,
    /// Has the settings of automatic rebalancing.
    pub settings: CurrentSettings,
    /// Reads the secrets with which pools pull their images.
    pub unseal: Unseal,
    /// Reads the layers of uploaded images.
    pub read_bundle: ReadBundle,
}

/// Starts and ends the loops as leadership comes and goes.
#[derive(Debug)]
pub struct Controller {
    task: JoinHandle<()>,
}

impl Controller {
    /// Follows the leadership of `replica` until `shutdown`.
    pub fn start<R: StateHandle>(replica: R, deps: Deps, shutdown: CancellationToken) -> Self {
        let (_, adopter) = watch::channel(deps.adopter.clone());
        Self::start_with_adopter(replica, deps, adopter, shutdown)
    }

    /// Like [`Self::start`], with an adopter that can change, in place of the one in `deps`.
    pub fn start_with_adopter<R: StateHandle>(
        replica: R,
        deps: Deps,
        adopter: CurrentAdopter,
        shutdown: CancellationToken,
    ) -> Self {
        let follow = follow(replica, deps, adopter);
        let task = spawn_boxed(async move {
            shutdown.run_until_cancelled(follow).await;
        });
        Self { task }
    }

    /// Waits until the loops have ended after the shutdown.
    pub async fn stopped(self) {
        if let Err(error) = self.task.await
            && error.is_panic()
        {
            tracing::error!(%error, "the controller panicked");
        }
    }
}

/// Runs the loops that depend on the adopter, and restarts them when it changes.
async fn adopt_and_scale<R: StateHandle>(
    replica: R,
    deps: Deps,
    mut current: CurrentAdopter,
    sightings: Arc<Sightings>,
    term: u64,
) {
    while replica.state().settings().suspends(Suspended::Engines) {
        sleep(WHILE_SUSPENDED).await;
    }
    loop {
        let adopter = current.borrow_and_update().clone();
        let (access, unseal, read_bundle) = (
            deps.engines.clone(),
            deps.unseal.clone(),
            deps.read_bundle.clone(),
        );
        let mut loops = JoinSet::new();
        loops.spawn_boxed(pool::run(
            replica.clone(),
            access.clone(),
            adopter.clone(),
            unseal,
            read_bundle,
        ));
        if let Some(adopter) = adopter {
            loops.spawn_boxed(adopt::run(
                replica.clone(),
                access,
                adopter,
                sightings.clone(),
                term,
            ));
        }
        tokio::select! {
            Ok(()) = current.changed() => {}
            ended = loops.join_next() => return tracing::error!(?ended, "the loop for pools or for adoption exited"),
        }
    }
}

async fn follow<R: StateHandle>(replica: R, deps: Deps, adopter: CurrentAdopter) {
    let mut leadership = replica.watch_leadership();
    loop {
        let led = *leadership.borrow_and_update();
        // Dropped at the end of each turn, which aborts what still runs.
        let mut loops = JoinSet::new();
        if let Some(Leadership { term }) = led {
            tracing::info!(term, "this manager is the leader; starting the control loops");
            for one in agent_loops(&replica, &deps.table, term) {
                loops.spawn_boxed(one);
            }
            loops.spawn_boxed(containers::run(replica.clone(), deps.forget_stopped));
            loops.spawn_boxed(bundles::run(replica.clone()));
            loops.spawn_boxed(secrets::run(replica.clone()));
            loops.spawn_boxed(migrations::run(replica.clone()));
            loops.spawn_boxed(migrations::maintain(replica.clone(), deps.settings.clone()));
            loops.spawn_boxed(images::run(replica.clone(), deps.engines.clone()));
            let sightings = Arc::<Sightings>::default();
            loops.spawn_boxed(discover::run(
                replica.clone(),
                deps.trips.clone(),
                deps.engines.clone(),
                sightings.clone(),
            ));
            loops.spawn_boxed(adopt_and_scale(
                replica.clone(),
                deps.clone(),
                adopter.clone(),
                sightings,
                term,
            ));
            loops.spawn_boxed(scan::run(replica.clone(), deps.scanning.clone(), term));
        }
        loop {
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if *leadership.borrow() != led {
                        break;
                    }
                }
                Some(ended) = loops.join_next() => {
                    tracing::error!(?ended, "a control loop exited unexpectedly; restarting all control loops");
                    sleep(AFTER_PANIC).await;
                    break;
                }
            }
        }
        if led.is_some() {
            tracing::info!("stopping the control loops");
        }
    }
}
