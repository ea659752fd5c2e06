//! Finds the services that lack replicas, the schedules that fail or miss runs, the failing messages and pools, and the full disks.
//!
//! Health, the summary and the metrics all read one [`Report`], so they agree. Most problems count only after a grace period, which
//! each manager measures on its own monotonic clock. Nothing is stored, so this works at every cluster version.
//!
//! A refresh visits the agents that have changed, those that have a problem or a schedule, the mailboxes with messages, and the
//! containers and pools. A healthy service costs time only in the scan for [`placement`] warnings, which has a pace of its own.

mod checks;
mod gauges;
mod placement;
mod schedules;
mod services;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use arc_swap::ArcSwap;
use tokio_util::sync::CancellationToken;

pub(super) use self::checks::describe_full_disk;
use self::{
    placement::PlacementWarnings,
    schedules::{ScheduleProblem, Schedules},
    services::{Outage, Services},
};
use crate::{
    Deps, PeerQueries,
    api_types::AgentLink,
    api_types::Check,
    cluster::topology::agent_links,
    consensus::Consensus,
    model::Desired,
    model::{AgentId, ContainerId, EngineState, PoolId, Timestamp, hub::MailboxId},
    state::State,
    task::{run_blocking, spawn_boxed},
};

/// The shortest pause between two refreshes in the background.
const INTERVAL: Duration = Duration::from_secs(2);

/// A pause is at least this many times as long as the refresh before it, which bounds the share of a processor.
const PAUSE_FACTOR: u32 = 10;

/// A refresh also seems slow if the manager was suspended during it.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The objects that fail a check.
#[derive(Debug, Default)]
pub(super) struct Problems {
    pub services: BTreeMap<AgentId, Outage>,
    pub schedules: BTreeMap<AgentId, ScheduleProblem>,
    retries: Vec<MailboxId>,
    pools: Vec<PoolId>,
    disks: Vec<ContainerId>,
    firewalls: Vec<ContainerId>,
    links: Vec<AgentLink>,
}

impl Problems {
    /// The services that lack replicas, beginning with those that have none.
    fn worst_services(&self) -> impl Iterator<Item = (&AgentId, &Outage)> {
        let down = self.services.iter().filter(|(_, one)| one.ready == 0);
        down.chain(self.services.iter().filter(|(_, one)| one.ready > 0))
    }
}

/// The result of one refresh.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(super) problems: Problems,
    pub(super) checks: Vec<Check>,
    /// The gauges in the text format of Prometheus.
    pub(super) metrics: String,
    /// The same with aliases in place of names.
    pub(super) anonymous_metrics: String,
}

/// Remembers when each problem was first seen.
#[derive(Default)]
struct Tracker {
    /// The agents at the last update.
    source: State,
    services: Services,
    schedules: Schedules,
    pools: BTreeMap<PoolId, Instant>,
    placement: PlacementWarnings,
}

impl Tracker {
    fn update(&mut self, state: &State, now: Instant, wall: Timestamp, grace: Duration) -> Problems {
        for id in state.agents_since(&self.source) {
            self.services.update(state, id, now);
            self.schedules.update(state, id);
        }
        self.source = state.only_agents();
        let failing = state
            .pools()
            .filter(|pool| pool.trouble.is_some() && !pool.deleted);
        self.pools = failing
            .map(|pool| (pool.id, self.pools.get(&pool.id).copied().unwrap_or(now)))
            .collect();
        let pools = self
            .pools
            .iter()
            .filter(|(_, since)| now.duration_since(**since) >= grace);
        let disks = state
            .containers(None)
            .filter(|one| describe_full_disk(one).is_some());
        let is_running = |name: &str| {
            state
                .find_agent(name)
                .is_some_and(|one| one.desired == Desired::Running)
        };
        Problems {
            services: self.services.outages(now, grace),
            schedules: self.schedules.problems(now, wall, grace),
            retries: state.retrying_mailboxes().cloned().collect(),
            pools: pools.map(|(id, _)| *id).collect(),
            disks: disks.map(|one| one.id).collect(),
            firewalls: state
                .containers(None)
                .filter(|one| checks::has_failed_firewall(one))
                .map(|one| one.id)
                .collect(),
            links: agent_links(state)
                .filter(|link| link.problem.is_some() && is_running(&link.from))
                .collect(),
        }
    }
}

/// Keeps a manager's [`Report`] up to date.
pub(crate) struct Monitor {
    consensus: Consensus,
    local: Arc<dyn PeerQueries>,
    grace: Duration,
    tracker: Mutex<Tracker>,
    latest: ArcSwap<Report>,
}

impl Monitor {
    /// Refreshes the report in the background until the manager stops.
    pub(crate) fn start(deps: &Deps, stopping: CancellationToken) -> Arc<Self> {
        let monitor = Arc::new(Self {
            consensus: deps.consensus.clone(),
            local: deps.peer_queries.clone(),
            grace: deps.health_grace,
            tracker: Mutex::default(),
            latest: ArcSwap::default(),
        });
        spawn_boxed(monitor.clone().run(stopping));
        monitor
    }

    async fn run(self: Arc<Self>, stopping: CancellationToken) {
        loop {
            let (began, monitor) = (Instant::now(), self.clone());
            let _ = run_blocking(move || monitor.refresh()).await;
            let pause = INTERVAL.max(began.elapsed() * PAUSE_FACTOR).min(LONGEST_PAUSE);
            if tokio::time::timeout(pause, stopping.cancelled()).await.is_ok() {
                return;
            }
        }
    }

    /// The report of the last refresh.
    pub(crate) fn latest(&self) -> Arc<Report> {
        self.latest.load_full()
    }

    /// Returns a report of the current state. Blocks.
    pub(super) fn refresh(&self) -> Arc<Report> {
        // An update that panicked has not advanced `source`, so it is repeated.
        let mut tracker = self.tracker.lock().unwrap_or_else(PoisonError::into_inner);
        let (state, status) = (self.consensus.state(), self.consensus.status());
        let problems = tracker.update(&state, Instant::now(), SystemTime::now().into(), self.grace);
        let engines = state
            .engines()
            .filter(|one| one.state == EngineState::Unreachable);
        let clocks = status.managers.values().filter(|one| !one.clock_is_right());
        let counts = [
            ("services", problems.services.len()),
            ("schedules", problems.schedules.len()),
            ("dead_letters", state.losses().len()),
            ("retries", problems.retries.len()),
            ("pools", problems.pools.len()),
            ("disks", problems.disks.len()),
            ("firewalls", problems.firewalls.len()),
            ("links", problems.links.len()),
            ("engines", engines.count()),
            ("clocks", clocks.count()),
            ("adoption", usize::from(self.local.adoption_problem().is_some())),
            ("settings", usize::from(self.local.has_settings_problem())),
        ];
        let [metrics, anonymous_metrics] = [true, false]
            .map(|has_names| gauges::render(&state, &problems, &tracker.schedules, &counts, has_names));
        let mut checks = checks::all(&state, &problems, tracker.schedules.ids().len());
        checks.extend_from_slice(tracker.placement.get(&state.at(SystemTime::now().into())));
        let report = Arc::new(Report {
            checks,
            problems,
            metrics,
            anonymous_metrics,
        });
        self.latest.store(report.clone());
        report
    }
}
