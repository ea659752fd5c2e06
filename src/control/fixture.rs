//! A replicated state of one process, for tests: what is proposed is applied at once.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::sync::watch;

use super::{Deps, LivenessTable, Scanning, StateHandle};
use crate::{
    command::{Command, ControllerKind, Reply},
    config::ManagerConfig,
    consensus::{Leadership, ProposeError, TableWatches},
    engine::EngineAccess,
    model::{ContainerId, ObservedState, Revision, ScanPlan, Tables},
    probe::Prober,
    state::{State, fixture::StateFixture},
};

pub(super) use crate::state::fixture::TERM;

/// Scans `plan` every five minutes, and whatever is asked for, with `rate` probes a second.
pub(super) fn scanning(plan: Option<ScanPlan>, rate: u32) -> Scanning {
    let mut config = ManagerConfig::default();
    config.discovery.rate = rate;
    if let Some(plan) = plan {
        config.discovery.cidrs = plan.cidrs().to_vec();
        config.discovery.ports = plan.ports().to_vec();
    }
    Scanning::new(Prober::anywhere().unwrap(), watch::channel(Arc::new(config)).1)
}

/// A [`StateHandle`] that applies each proposal immediately, without Raft.
#[derive(Clone)]
pub(super) struct SingleNode {
    inner: Arc<Inner>,
}

struct Inner {
    bench: Mutex<StateFixture>,
    proposed: Mutex<Vec<Command>>,
    applied: watch::Sender<Revision>,
    tables: TableWatches,
    leadership: watch::Sender<Option<Leadership>>,
    failing: watch::Sender<bool>,
    commit_time: Mutex<Option<Duration>>,
}

impl SingleNode {
    pub(super) fn new() -> Self {
        Self {
            inner: Arc::new(Inner {
                bench: Mutex::default(),
                proposed: Mutex::default(),
                applied: watch::Sender::new(0),
                tables: TableWatches::default(),
                leadership: watch::Sender::new(None),
                failing: watch::Sender::new(false),
                commit_time: Mutex::default(),
            }),
        }
    }

    pub(super) fn lead(&self, leads: bool) {
        self.inner
            .leadership
            .send_replace(leads.then_some(Leadership { term: TERM }));
    }

    pub(super) fn fail(&self, failing: bool) {
        self.inner.failing.send_replace(failing);
    }

    /// Makes each proposal take this long.
    pub(super) fn slow_down(&self, commit_time: Duration) {
        *self.inner.commit_time.lock().unwrap() = Some(commit_time);
    }

    /// Applies a command that did not come from a loop.
    pub(super) fn apply(&self, command: Command) -> Reply {
        self.change(|bench| bench.reply(None, command))
    }

    /// Changes the state at once.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut StateFixture) -> T) -> T {
        let mut bench = self.inner.bench.lock().unwrap();
        let before = *bench.state.tables();
        let changed = change(&mut bench);
        let (revision, touched) = (bench.revision, bench.state.tables().since(&before));
        drop(bench);
        self.inner.tables.tell(touched, revision);
        self.inner.applied.send_replace(revision);
        changed
    }

    /// What the loops proposed so far.
    pub(super) fn proposed(&self) -> Vec<Command> {
        self.inner.proposed.lock().unwrap().clone()
    }

    /// Waits until the state is as wanted.
    pub(super) async fn until(&self, what: &str, wanted: impl Fn(&State) -> bool) {
        let mut applied = self.inner.applied.subscribe();
        let reached = async {
            while !wanted(&self.state()) {
                applied.changed().await.unwrap();
            }
        };
        let limit = Duration::from_secs(20);
        if tokio::time::timeout(limit, reached).await.is_err() {
            panic!("never {what}: {:#?}", self.state());
        }
    }

    pub(super) fn ready(&self, id: ContainerId, boot: u64) {
        self.change(|bench| {
            if bench.state.container(id).is_none() {
                bench.register(id.0, &format!("c{}", id.0)).unwrap();
            }
            bench.connect(id.0, boot, None).unwrap();
        });
    }

    /// Its engine reports it paused.
    pub(super) fn pause(&self, id: ContainerId) {
        self.change(|bench| bench.observe_known(id.0, ObservedState::Paused, None));
    }

    pub(super) fn deploy(&self, id: u64, constraints: &str) {
        self.change(|bench| bench.waiting(id, constraints, 0));
    }
}

impl StateHandle for SingleNode {
    async fn propose(&self, _: ControllerKind, command: Command) -> Result<Reply, ProposeError> {
        tokio::task::yield_now().await;
        self.inner.proposed.lock().unwrap().push(command.clone());
        let commit_time = *self.inner.commit_time.lock().unwrap();
        if let Some(commit_time) = commit_time {
            tokio::time::sleep(commit_time).await;
        }
        if *self.inner.failing.borrow() {
            return Err(ProposeError::NotTaken("no leader".into()));
        }
        Ok(self.apply(command))
    }

    fn state(&self) -> Arc<State> {
        Arc::new(self.inner.bench.lock().unwrap().state.clone())
    }

    fn watch(&self, tables: Tables) -> watch::Receiver<Revision> {
        self.inner.tables.watch(tables)
    }

    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.inner.leadership.subscribe()
    }

    fn session_addresses(&self) -> Vec<String> {
        vec!["127.0.0.1:1".into()]
    }
}

/// What loops stand on in tests, where no engine is reached.
pub(super) fn deps(table: Arc<LivenessTable>) -> Deps {
    Deps {
        table,
        forget_stopped: Duration::MAX,
        engines: EngineAccess::anywhere(),
        trips: Arc::default(),
        scanning: scanning(None, 1_000),
        adopter: None,
        settings: watch::channel(Arc::default()).1,
        unseal: super::Unseal(Arc::new(|_| None)),
        read_bundle: super::ReadBundle(Arc::new(|_| Box::pin(futures::stream::empty()))),
    }
}
