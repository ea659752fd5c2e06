//! What all placements of a runner share.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicU64},
};

use tokio_util::sync::CancellationToken;

use super::dirs::Dirs;
use crate::{
    blocking,
    bundles::cache::{BUNDLES_DIR, BundleCache},
    config::RunnerConfig,
    connection::reports::Reports,
    containers::{host_info, incarnation},
    files::{directory::parked::ParkedTrackers, services::SaveServices, store::StateStore},
    hub::link::HubLink,
    isolation::{gpus::Gpus, groups::Groups, level::Isolator, limits::Cgroups, user_db::UserDb, view::View},
    liveness::lease::Lease,
    model::{ContainerId, EngineUrl, KEPT_FILES_ROOT, PlacementId, Resources},
    ports::{firewall::Firewall, links::LinkServices},
    process::{
        exec,
        handle::{Launch, Spawner},
        output::{ChangeMarker, OutputExport, TailUploader},
        program::Inherited,
        stray::{self, Mark},
    },
    streams::{proxy::Proxy, uplink::Uplink, visit::Visits},
};

/// The services that all placements of a runner share. They live as long as the runner.
pub(crate) struct RunnerServices {
    pub dirs: Dirs,
    pub state: Arc<StateStore>,
    pub saves: SaveServices,
    pub parked: ParkedTrackers,
    pub bundles: BundleCache,
    pub spawner: Spawner,
    pub separation: Isolator,
    /// The mount namespace of the replicas with saves, if they need one to see their files at the standard path.
    pub view: Option<View>,
    /// Where they see their files if that is impossible.
    pub other_path: Option<String>,
    /// The placements that have no process, but can run a command in their files.
    pub visits: Visits,
    /// The database in which agents' own users are registered.
    pub users: Option<UserDb>,
    pub groups: Groups,
    pub inherited: Inherited,
    pub cgroups: Cgroups,
    pub gpus: Gpus,
    pub uplink: Uplink,
    pub tails: Arc<TailUploader>,
    pub export: Arc<OutputExport>,
    pub hub: HubLink,
    pub proxy: Proxy,
    pub firewall: Arc<Firewall>,
    pub links: LinkServices,
    /// The Docker Engine that this runner offers.
    pub engine: Option<EngineUrl>,
    /// The number of dropped output bytes that have not been reported to a manager yet.
    pub dropped: AtomicU64,
    /// The agents that have a process.
    launches: Mutex<BTreeMap<PlacementId, Launched>>,
}

/// An agent's running process.
pub(crate) struct Launched {
    /// Its settings, for commands that run alongside it.
    pub launch: Arc<Launch>,
    /// The process id of its shim.
    pub shim: i32,
}

/// Returns the view that replicas need, or else the other path at which they see their files. Blocks.
fn choose_view(agents: &Path, shim: &Path, is_unprivileged: bool) -> (Option<View>, Option<String>) {
    if agents == Path::new(KEPT_FILES_ROOT) {
        return (None, None);
    }
    let view = View { real: agents.into() };
    let probed = if is_unprivileged || nix::unistd::Uid::effective().is_root() {
        view.probe(shim, exec::SUBCOMMAND)
    } else {
        Err("a user namespace would keep agents from using `sudo`, which `agents.separation` allows".into())
    };
    match probed {
        Ok(()) => (Some(view), None),
        Err(why) => {
            tracing::info!(
                why,
                "replicas see their files at other paths here than in other containers"
            );
            (None, Some(agents.display().to_string()))
        }
    }
}

impl RunnerServices {
    /// Finds out what there is. `lock` is that on the data directory, and `shim` the `quorate` binary. Blocks.
    pub(crate) fn new(
        config: &RunnerConfig,
        data: &Path,
        shim: PathBuf,
        lock: &File,
        resources: Resources,
    ) -> io::Result<Arc<Self>> {
        // Only then are the runner's working directory and control group known to be a container's.
        let by_engine = config.adopted.is_some() || std::process::id() == 1;
        let dirs = Dirs::claim(data, incarnation::number_of(lock), by_engine)?;
        let in_container = by_engine || host_info::engine_container(Path::new("/")).is_some();
        let separation = Isolator::find(&config.agents, &dirs.agents);
        let registers = separation.told.own_users && !config.agents.unnamed_users;
        let (view, other_path) = choose_view(&dirs.agents, &shim, separation.told.unprivileged);
        Ok(Arc::new(Self {
            spawner: Spawner::start(shim)?,
            view,
            other_path,
            bundles: BundleCache::open(dirs.agents.join(BUNDLES_DIR), separation.told.own_users),
            firewall: Arc::new(Firewall::new(config.agents.firewall, separation.told.own_users)),
            links: LinkServices::default(),
            separation,
            visits: Visits::default(),
            users: registers.then_some(in_container).and_then(UserDb::open),
            // The groups of an adopted container were meant for its own program.
            groups: Groups::find(in_container && config.adopted.is_none()),
            state: Arc::new(StateStore::new(&dirs.agents)),
            saves: SaveServices::default(),
            parked: ParkedTrackers::default(),
            tails: TailUploader::new(dirs.logs.clone()),
            export: OutputExport::new(dirs.clone(), config.agents.print_output),
            dirs,
            inherited: Inherited::of_runner(by_engine),
            cgroups: Cgroups::new(&config.agents, by_engine),
            gpus: Gpus::new(resources.bounded().gpus),
            uplink: Uplink::default(),
            hub: HubLink::default(),
            proxy: Proxy::default(),
            engine: config.engine.url(),
            dropped: AtomicU64::new(0),
            launches: Mutex::default(),
        }))
    }

    /// Ends what an earlier start of this runner left, but for the shims that were taken up. A shim may have been killed
    /// with its runner, and a copy that nobody supervises must not act beside the new one.
    pub(crate) async fn sweep(self: Arc<Self>, container: ContainerId, spared: Vec<i32>) {
        let sweep = move || {
            let mark = Mark::of_container(container).with_users(self.separation.users_in(&self.dirs.agents));
            stray::sweep(&mark.sparing(spared))
        };
        if let killed @ 1.. = blocking(sweep).await {
            tracing::warn!(
                killed,
                "killed processes left over from a previous runner process"
            );
        }
    }

    pub(crate) fn launches(&self) -> MutexGuard<'_, BTreeMap<PlacementId, Launched>> {
        self.launches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes back what a process had, once it has ended. Its secrets would outlast a runner that is killed.
    pub(crate) async fn take_back(self: Arc<Self>, id: PlacementId) {
        self.gpus.release(id);
        blocking(move || self.dirs.clear_memory(id)).await;
    }

    /// Takes back all that a placement had, once it has no process.
    pub(super) async fn vacate(self: Arc<Self>, id: PlacementId) {
        self.gpus.release(id);
        let remove = move || {
            self.cgroups.release(id);
            if let Some(users) = self.users {
                let dir = self.dirs.home(id);
                users.remove(&|home| home.starts_with(&dir));
            }
            let own_user = self.separation.user_of(&self.dirs.home(id));
            own_user.into_iter().for_each(|user| self.bundles.revoke(user));
            ChangeMarker::of(&self.dirs.log(id)).clear();
            match self.state.release(&self.dirs.home(id)) {
                Ok(()) => {
                    self.dirs.vacate(id);
                    own_user
                        .into_iter()
                        .for_each(|user| self.separation.release(user));
                }
                // The next start of the runner tries again.
                Err(error) => tracing::warn!(placement = %id, %error, "cannot release a state directory"),
            }
            self.export.release(id);
        };
        blocking(remove).await;
    }
}

/// What the placements of one container share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AgentContext {
    pub container: ContainerId,
    pub facilities: Arc<RunnerServices>,
    pub lease: Lease,
    pub reports: Reports,
    /// Ends all graces: the runner itself has to end.
    pub hurry: CancellationToken,
    /// Cancelled when the runner begins to exit, some seconds before `hurry`.
    pub exiting: CancellationToken,
    /// Cancelled by the signal to shut down. A drain may come between it and `exiting`.
    pub shutdown: CancellationToken,
}
