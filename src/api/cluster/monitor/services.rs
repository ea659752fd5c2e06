//! Tracks how long each replica of a service has been down.
//!
//! Replicas are timed one by one, so a long rollout that replaces each of them quickly is no outage.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    model::{Agent, AgentId, AgentKind, AgentState, Desired, Replica},
    state::{ReplicaStatus, State},
};

/// The startup period of an agent without a health check. It equals the default of `health.grace_seconds`.
const STARTUP_SECONDS: u32 = 60;

/// How long after a move for crashing a replica is expected to crash again.
const UNSTABLE_FOR: Duration = Duration::from_secs(300);

/// A service that has lacked replicas for the grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) struct Outage {
    pub ready: usize,
    pub missing: usize,
    /// The ordinal of the first missing replica.
    pub first: u32,
    /// Whether that replica is running between two crashes.
    pub is_flapping: bool,
}

impl Outage {
    /// A clause whose subject is the agent.
    pub(in crate::cluster) fn describe(self) -> String {
        let lack = match self.ready {
            0 => "has no ready replica".to_owned(),
            ready => format!("has only {ready} of {} replicas ready", ready + self.missing),
        };
        lack + if self.is_flapping {
            " after repeated crashes"
        } else {
            ""
        }
    }
}

/// One replica's time without a working process.
#[derive(Debug, Clone, Copy)]
struct Downtime {
    ordinal: u32,
    since: Instant,
    /// The time that it gets on top of the grace period; `None` if its state already shows a lasting failure.
    allowance: Option<Duration>,
    /// Since when a replica that keeps crashing has been running again.
    running_since: Option<Instant>,
    /// Stays set until the replica has recovered, so that a retry does not clear an alert.
    is_overdue: bool,
}

struct Service {
    running: usize,
    /// Sorted by ordinal.
    down: Vec<Downtime>,
}

/// The services with a replica that is down.
#[derive(Default)]
pub(super) struct Services(BTreeMap<AgentId, Service>);

impl Services {
    /// Looks at an agent that was added, changed or removed.
    pub(super) fn update(&mut self, state: &State, id: AgentId, now: Instant) {
        let before = self.0.remove(&id).map(|old| old.down).unwrap_or_default();
        let agent = state.agent(id);
        let Some(agent) =
            agent.filter(|one| one.spec.kind == AgentKind::Service && one.desired == Desired::Running)
        else {
            return;
        };
        let mut statuses = state.replicas(agent);
        statuses.truncate(agent.spec.replicas as usize);
        let running = statuses
            .iter()
            .filter(|one| one.state == AgentState::Running)
            .count();
        let mut down = Vec::new();
        for (status, replica) in statuses.iter().zip(agent.replicas.iter()) {
            let ordinal = status.id.ordinal;
            let known = before
                .binary_search_by_key(&ordinal, |one| one.ordinal)
                .ok()
                .map(|at| before[at]);
            let is_unstable = replica.moves > 0 && state.now().since(replica.move_at) < UNSTABLE_FOR;
            let responds = status.active.as_ref().is_some_and(|one| !one.unresponsive);
            down.extend(match status.state {
                _ if agent.is_asleep(ordinal) => None,
                AgentState::Paused => None,
                // A program that has exited with 0 may be a one-off step of a Compose project, but not if it has callers.
                AgentState::Stopped if replica.ended.is_none() || agent.spec.expose.is_none() => None,
                // It finishes its calls for a planned change, and others take the new ones.
                AgentState::Stopping if running > 0 && responds && known.is_none() => None,
                AgentState::Running => known.filter(|_| is_unstable).map(|known| Downtime {
                    running_since: known.running_since.or(Some(now)),
                    ..known
                }),
                _ => Some(Downtime {
                    ordinal,
                    since: known.map_or(now, |known| known.since),
                    allowance: allowance(agent, replica, status, is_unstable),
                    running_since: None,
                    is_overdue: known.is_some_and(|known| known.is_overdue),
                }),
            });
        }
        if !down.is_empty() {
            self.0.insert(id, Service { running, down });
        }
    }

    pub(super) fn outages(&mut self, now: Instant, grace: Duration) -> BTreeMap<AgentId, Outage> {
        let mut outages = Vec::new();
        self.0.retain(|id, service| {
            outages.extend(service.outage(now, grace).map(|outage| (*id, outage)));
            !service.down.is_empty()
        });
        outages.into_iter().collect()
    }
}

impl Service {
    fn outage(&mut self, now: Instant, grace: Duration) -> Option<Outage> {
        self.down.retain(|one| {
            one.running_since
                .is_none_or(|since| now.duration_since(since) < grace)
        });
        for one in self.down.iter_mut().filter(|one| one.running_since.is_none()) {
            let lasted = now.duration_since(one.since);
            one.is_overdue |= one
                .allowance
                .is_none_or(|more| lasted >= grace.saturating_add(more));
        }
        let overdue = || self.down.iter().filter(|one| one.is_overdue);
        let first = overdue().next()?;
        Some(Outage {
            ready: self.running - overdue().filter(|one| one.running_since.is_some()).count(),
            missing: overdue().count(),
            first: first.ordinal,
            is_flapping: first.running_since.is_some(),
        })
    }
}

/// See [`Downtime::allowance`].
fn allowance(
    agent: &Agent,
    replica: &Replica,
    status: &ReplicaStatus,
    is_unstable: bool,
) -> Option<Duration> {
    let spec = &agent.spec;
    let is_starting = match status.state {
        AgentState::Unschedulable | AgentState::CrashLoop => return None,
        AgentState::Failed if replica.ended.is_some() => return None,
        AgentState::Starting => !is_unstable && status.active.as_ref().is_some_and(|one| one.restarts == 0),
        // A new replica waits for its image to be pulled, or for another agent to start.
        AgentState::Pending | AgentState::Assigned => {
            replica.previous.is_none()
                && (spec.image.is_some() || !spec.depends_on.is_empty())
                && status.active.as_ref().is_none_or(|one| one.reported == 0)
        }
        _ => false,
    };
    let startup = spec
        .health
        .as_ref()
        .map_or(STARTUP_SECONDS, |check| check.grace_seconds);
    Some(Duration::from_secs(if is_starting { startup.into() } else { 0 }))
}
