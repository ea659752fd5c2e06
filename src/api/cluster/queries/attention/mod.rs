//! Finds the problems that need an operator's attention.
//!
//! Every problem is counted, but only a few of each type are described. Thousands of lost containers therefore neither enlarge
//! the response nor hide a problem of another type.

mod mailboxes;

use std::{
    collections::BTreeMap,
    fmt::Display,
    time::{Duration, SystemTime},
};

use super::{
    digests::Digests,
    ranking::json_name,
    reasons::{Explainer, Output},
};
use crate::{
    api_types::{Attention, AttentionItem, AttentionType as Type, Severity},
    cluster::{
        backup,
        health::describe_unsaved,
        monitor::{Problems, describe_full_disk},
    },
    model::{
        AgentState, Container, ContainerState, Desired, DrainState, EngineState, HealthStatus, ObjectKind,
        POOL_LABEL, RolloutState, Scope, Timestamp,
    },
    state::{Limit, LimitUsage, State},
};

/// How long an agent is listed after a restart.
const RECENT: Duration = Duration::from_secs(3600);

/// Lists up to `per_problem` problems of each type. `quota` is `blobs.quota`.
pub(super) fn attention(
    state: &State,
    digests: &Digests,
    monitored: &Problems,
    output: Output,
    per_problem: usize,
    quota: u64,
) -> Attention {
    let mut found = Findings {
        monitored,
        per_problem,
        by_type: BTreeMap::new(),
    };
    found.check_cluster(state);
    found.check_certificates(state);
    for container in state.containers(None) {
        found.check_container(container);
        found.check_drain(container, output);
    }
    found.check_scope(state, &Scope::default(), digests, output);
    found.check_engines_and_pools(state);
    found.check_limits(state, state.limit_usage(quota));
    found.finish()
}

/// Like [`attention`], but only the problems of a scope's agents, mailboxes and quotas.
pub(super) fn attention_in(
    state: &State,
    scope: &Scope,
    digests: &Digests,
    monitored: &Problems,
    output: Output,
    per_problem: usize,
) -> Attention {
    let mut found = Findings {
        monitored,
        per_problem,
        by_type: BTreeMap::new(),
    };
    found.check_stops_in(state, scope);
    found.check_scope(state, scope, digests, output);
    let namespaces = scope
        .namespaces()
        .iter()
        .filter_map(|name| state.namespace(name.as_str()));
    found.check_limits(state, namespaces.flat_map(|one| state.namespace_limits(one)));
    found.finish()
}

fn classify(problem: Type) -> (Severity, ObjectKind) {
    use ObjectKind::{Agent, Breaker, Cluster, Container, Engine, Mailbox, Pool};
    use Severity::{Critical, Info, Warning};
    match problem {
        Type::BreakerOpen => (Critical, Breaker),
        Type::DataLost | Type::HubFull | Type::CertificateFailed => (Critical, Cluster),
        Type::ContainerLost | Type::ContainerCloned => (Critical, Container),
        Type::StateNotSaved
        | Type::AgentCrashLoop
        | Type::AgentFailed
        | Type::ReplicasMissing
        | Type::ScheduleFailing
        | Type::ScheduleMissingRuns
        | Type::RolloutFailed => (Critical, Agent),
        Type::MailboxFull => (Critical, Mailbox),
        Type::EmergencyStop
        | Type::BackupFailing
        | Type::ClusterNearLimit
        | Type::CertificateRenewalFailed => (Warning, Cluster),
        Type::EngineUnreachable => (Warning, Engine),
        Type::PoolFailing => (Warning, Pool),
        Type::StateWentBack
        | Type::AgentUnschedulable
        | Type::AgentRestarted
        | Type::RolloutStalled
        | Type::AgentNearLimit => (Warning, Agent),
        Type::ContainerSuspect
        | Type::ContainerUnhealthy
        | Type::ContainerDiskFull
        | Type::DrainStuck
        | Type::StateSetAside => (Warning, Container),
        Type::DeadLetters | Type::MailboxNearLimit => (Warning, Mailbox),
        Type::RolloutReverted => (Info, Agent),
        Type::AwaitingApproval | Type::AwaitingRunner => (Info, Container),
    }
}

/// The description of one problem.
struct Detail {
    name: Option<String>,
    reason: String,
    since: Option<Timestamp>,
}

impl Detail {
    fn unnamed(reason: impl Into<String>) -> Self {
        Self {
            name: None,
            reason: reason.into(),
            since: None,
        }
    }

    fn of(name: impl Display, reason: impl Into<String>) -> Self {
        Self {
            name: Some(name.to_string()),
            ..Self::unnamed(reason)
        }
    }

    fn since(self, since: Timestamp) -> Self {
        let since = Some(since);
        Self { since, ..self }
    }
}

struct Findings<'a> {
    monitored: &'a Problems,
    per_problem: usize,
    /// The number of problems of each type, and the descriptions of the first ones.
    by_type: BTreeMap<Type, (usize, Vec<Detail>)>,
}

impl Findings<'_> {
    /// Counts a problem. `describe` is called only if it will be listed.
    fn add(&mut self, problem: Type, describe: impl FnOnce() -> Detail) {
        let (count, listed) = self.by_type.entry(problem).or_default();
        *count += 1;
        if listed.len() < self.per_problem {
            listed.push(describe());
        }
    }

    fn finish(self) -> Attention {
        let mut attention = Attention::default();
        for (problem, (count, mut listed)) in self.by_type {
            let (severity, kind) = classify(problem);
            attention.total += count;
            match severity {
                Severity::Critical => attention.critical += count,
                Severity::Warning => attention.warning += count,
                Severity::Info => attention.info += count,
            }
            attention.problems.insert(json_name(problem), count);
            listed.sort_by(|a, b| a.name.cmp(&b.name));
            attention
                .items
                .extend(listed.into_iter().map(|detail| AttentionItem {
                    severity,
                    problem,
                    kind,
                    name: detail.name,
                    reason: detail.reason,
                    since: detail.since,
                }));
        }
        attention
    }

    fn check_cluster(&mut self, state: &State) {
        if let Some(open) = &state.breaker().open {
            self.add(Type::BreakerOpen, || Detail::unnamed(&open.reason).since(open.at));
        }
        for stop in state.emergency_stops().filter(|stop| stop.is_active()) {
            self.add(Type::EmergencyStop, || {
                let reason = format!("{} paused {}: {}", stop.by, stop.scope(), stop.reason);
                Detail::of(stop.id, reason).since(stop.at)
            });
        }
        let lost = state.lost_blobs().filter(|id| state.names_blob(*id)).count();
        if lost > 0 {
            let reason = format!(
                "no manager has an intact copy of {}; `quorate cluster health` names the affected objects",
                quantity(lost as u64, "stored file")
            );
            self.add(Type::DataLost, || Detail::unnamed(reason));
        }

        for destination in backup::status_of(state).destinations {
            if let Some(problem) = destination.problem {
                self.add(Type::BackupFailing, || Detail::unnamed(problem));
            }
        }
        if state.is_hub_full() {
            let reason = "the hub accepts messages only for nearly empty mailboxes; `quorate hub mailbox` shows their usage";
            self.add(Type::HubFull, || Detail::unnamed(reason));
        }
    }

    fn check_certificates(&mut self, state: &State) {
        let now = Timestamp::from(SystemTime::now());
        for (host, record) in state.certificates() {
            let Some(reason) = record.problem(host, now) else {
                continue;
            };
            let problem = match record.valid(now) {
                Some(_) => Type::CertificateRenewalFailed,
                None => Type::CertificateFailed,
            };
            self.add(problem, || Detail::of(host, reason));
        }
    }

    fn check_container(&mut self, container: &Container) {
        let name = &container.name;
        let problem = match container.state {
            ContainerState::Lost => Some(Type::ContainerLost),
            ContainerState::Suspect => Some(Type::ContainerSuspect),
            // An approved candidate is about to join, and a pool reports the failures of its own containers.
            ContainerState::Candidate if container.invited.is_some() => None,
            ContainerState::Candidate if container.labels.engine.get(POOL_LABEL).is_some() => None,
            ContainerState::Candidate if container.fingerprint.is_some() => Some(Type::AwaitingApproval),
            ContainerState::Candidate => Some(Type::AwaitingRunner),
            ContainerState::Registered | ContainerState::Ready | ContainerState::Stopped => None,
        };
        if let Some(problem) = problem {
            self.add(problem, || {
                Detail::of(name, &container.reason).since(container.since)
            });
        }
        if let Some(path) = container
            .assessment
            .as_ref()
            .and_then(|host| host.set_aside.as_ref())
        {
            self.add(Type::StateSetAside, || {
                let reason = format!(
                    "unsaved files that their replicas no longer use are in {path}; copy or delete them with `quorate container exec`"
                );
                Detail::of(name, reason)
            });
        }
        if let Some(reason) = describe_full_disk(container) {
            self.add(Type::ContainerDiskFull, || {
                Detail::of(name, format!("it {reason}"))
            });
        }
        if let Some(evidence) = &container.cloned {
            self.add(Type::ContainerCloned, || Detail::of(name, evidence));
        }
        if container.state == ContainerState::Ready && container.health == HealthStatus::Unhealthy {
            let reason = "the engine's health check fails, so the container gets no new agents";
            self.add(Type::ContainerUnhealthy, || Detail::of(name, reason));
        }
    }

    fn check_drain(&mut self, container: &Container, output: Output) {
        let Some(drain) = &container.drain else { return };
        let reason = match (drain.state, &drain.obstacle) {
            (DrainState::Drained, _) | (DrainState::Draining, None) => return,
            (DrainState::Draining, Some(obstacle)) => obstacle.clone(),
            (DrainState::Paused, Some(obstacle)) => format!("the drain missed its deadline: {obstacle}"),
            (DrainState::Paused, None) => "the drain missed its deadline".to_owned(),
        };
        self.add(Type::DrainStuck, || {
            Detail::of(&container.name, output.filter(&reason))
        });
    }

    /// The emergency stops that cover a scope's agents. Their selectors and authors may belong to other teams, and are left out.
    fn check_stops_in(&mut self, state: &State, scope: &Scope) {
        let mut covered = BTreeMap::new();
        for agent in state.agents_in(scope, None) {
            if let Some(stop) = state.emergency_stop_of(agent.id) {
                covered.entry(stop.id).or_insert((stop, 0)).1 += 1;
            }
        }
        for (stop, agents) in covered.into_values() {
            self.add(Type::EmergencyStop, || {
                let reason = format!("it covers {}: {}", quantity(agents, "agent"), stop.reason);
                Detail::of(stop.id, reason).since(stop.at)
            });
        }
    }

    fn check_scope(&mut self, state: &State, scope: &Scope, digests: &Digests, output: Output) {
        for (name, problem) in describe_unsaved(state).filter(|(name, _)| scope.covers(name)) {
            self.add(Type::StateNotSaved, || Detail::of(name, problem));
        }
        for (replica, went_back) in state.recently_went_back(SystemTime::now().into()) {
            if let Some(agent) = state
                .agent(replica.agent)
                .filter(|one| scope.covers(&one.spec.name))
            {
                let reason = || format!("replica {} {}", replica.ordinal, went_back.describe());
                self.add(Type::StateWentBack, || {
                    Detail::of(&agent.spec.name, reason()).since(went_back.at)
                });
            }
        }
        self.check_agents(state, scope, digests, output);
        self.check_rollouts(state, scope, digests, output);
        self.check_mailboxes(state, scope);
    }

    fn check_agents(&mut self, state: &State, scope: &Scope, digests: &Digests, output: Output) {
        let mut explainer = Explainer::new(state, output);
        let now = Timestamp::from(SystemTime::now());
        // An operator who stopped or paused an agent has dealt with it.
        for digest in digests
            .agents_in(state, scope)
            .filter(|one| one.agent.desired == Desired::Running)
        {
            let outage = self.monitored.services.get(&digest.agent.id).copied();
            let schedule = self.monitored.schedules.get(&digest.agent.id).copied();
            // An agent is listed once, with its most specific problem.
            let problem = match (digest.state, outage, schedule) {
                (AgentState::CrashLoop, ..) => Type::AgentCrashLoop,
                (AgentState::Failed, ..) => Type::AgentFailed,
                (AgentState::Unschedulable, ..) => Type::AgentUnschedulable,
                (_, Some(outage), _) => {
                    self.add(Type::ReplicasMissing, || {
                        let reason = format!("it {}: {}", outage.describe(), explainer.agent(digest));
                        Detail::of(&digest.name, reason)
                    });
                    continue;
                }
                (_, _, Some(schedule)) => {
                    let problem = schedule
                        .miss
                        .map_or(Type::ScheduleFailing, |_| Type::ScheduleMissingRuns);
                    self.add(problem, || {
                        Detail::of(&digest.name, format!("it {}", schedule.describe(&digest.agent)))
                    });
                    continue;
                }
                _ if digest.restarts > 0 && now.since(digest.restarted_at) < RECENT => {
                    self.add(Type::AgentRestarted, || {
                        let (name, restarts) = (&digest.name, quantity(digest.restarts.into(), "restart"));
                        let reason =
                            format!("{restarts} so far; `quorate agent logs {name}` shows its output");
                        Detail::of(name, reason).since(digest.restarted_at)
                    });
                    continue;
                }
                _ => continue,
            };
            self.add(problem, || Detail::of(&digest.name, explainer.agent(digest)));
        }
    }

    fn check_rollouts(&mut self, state: &State, scope: &Scope, digests: &Digests, output: Output) {
        for digest in digests.agents_in(state, scope) {
            let Some(rollout) = &digest.agent.rollout else {
                continue;
            };
            let (problem, reason) = match (rollout.state, &rollout.obstacle) {
                (RolloutState::Paused | RolloutState::Reverting, _) => (Type::RolloutFailed, &rollout.reason),
                (RolloutState::Reverted, _) => (Type::RolloutReverted, &rollout.reason),
                (RolloutState::Rolling, Some(obstacle)) => (Type::RolloutStalled, obstacle),
                (RolloutState::Rolling | RolloutState::Done, _) => continue,
            };
            if digest.agent.desired == Desired::Running {
                self.add(problem, || {
                    Detail::of(&digest.name, output.filter(reason)).since(rollout.stepped_at)
                });
            }
        }
    }

    fn check_engines_and_pools(&mut self, state: &State) {
        for engine in state.engines() {
            if engine.state == EngineState::Unreachable {
                self.add(Type::EngineUnreachable, || {
                    Detail::of(&engine.name, &engine.reason)
                });
            }
        }
        for pool in state.pools() {
            if let Some(trouble) = &pool.trouble {
                self.add(Type::PoolFailing, || Detail::of(&pool.spec.name, trouble));
            }
        }
    }

    fn check_limits<'a>(&mut self, state: &State, limits: impl Iterator<Item = LimitUsage<'a>>) {
        for usage in limits.filter(LimitUsage::is_near) {
            let problem = match usage.limit {
                // These are already listed as full.
                Limit::Hub if state.is_hub_full() => continue,
                Limit::MailboxMessages | Limit::MailboxBytes if usage.ratio() >= 0.9 => continue,
                Limit::MailboxMessages | Limit::MailboxBytes => Type::MailboxNearLimit,
                Limit::BlobQuota
                | Limit::Bundles
                | Limit::Hub
                | Limit::KeyMemory
                | Limit::UnreservedBlobs
                | Limit::PromisedBlobs
                | Limit::NamespaceQuota
                | Limit::NamespaceShare => Type::ClusterNearLimit,
                Limit::StateDirectory
                | Limit::Checkpoint
                | Limit::Keys
                | Limit::StateBytes
                | Limit::Timers => Type::AgentNearLimit,
            };
            self.add(problem, || Detail {
                name: usage.name(state),
                ..Detail::unnamed(usage.describe(state))
            });
        }
    }
}

fn quantity(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
