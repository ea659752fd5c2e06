//! Sleep and autoscaling. A sleeping replica is one that is not wanted ([`Agent::wants`]), so it has no placement.
//!
//! Waking is part of apply: after every entry, each agent has the replicas awake that its load needs. So no message waits for a
//! sleeping replica, however it races with the decision to sleep. A replica that is woken while its process is stopping is placed
//! again when that process has ended and its checkpoint is saved.
//!
//! Sleeping takes time into account, so the leader proposes it, and apply validates it again.

use std::{cmp::Reverse, sync::Arc};

use imbl::OrdSet;

use crate::{
    Decision, State,
    command::{Command, Outcome, SleepCommand},
    model::{
        Agent, AgentId, AgentSpec, AgentState, ContainerId, Placement, PlacementId, ProcessActivity, Replica,
        ReplicaId, Timestamp, hub::MailboxId,
    },
};

/// The replicas of agents that may sleep.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct SleepIndex {
    asleep: OrdSet<ReplicaId>,
    awake: OrdSet<ReplicaId>,
    /// The agents with a sleeping replica whose load or replicas the current entry has changed. It is empty between entries.
    unchecked: OrdSet<AgentId>,
}

/// How much a replica would be disturbed by sleep. The least occupied replicas sleep first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Occupation {
    Unplaced,
    Idle,
    Active,
    HoldsMessages,
    /// Unlike a message, an interrupted call is not repeated.
    HasCalls,
}

fn of_agent(replicas: &OrdSet<ReplicaId>, agent: AgentId) -> impl Iterator<Item = ReplicaId> {
    let at = |ordinal| ReplicaId { agent, ordinal };
    replicas.range(at(0)..=at(u32::MAX)).copied()
}

impl SleepIndex {
    pub(super) fn note_replica(&mut self, id: ReplicaId, agent: Option<&Agent>) {
        let agent = agent.filter(|agent| agent.spec.sleeps());
        let is = |holds: fn(&Agent, u32) -> bool| agent.is_some_and(|agent| holds(agent, id.ordinal));
        super::replica::keep(&mut self.asleep, id, is(Agent::is_asleep));
        super::replica::keep(&mut self.awake, id, is(Agent::wants));
    }

    /// Schedules a check of the agent's load for the end of the current entry.
    pub(crate) fn recheck(&mut self, agent: AgentId) {
        if !self.asleep.is_empty() && of_agent(&self.asleep, agent).next().is_some() {
            self.unchecked.insert(agent);
        }
    }
}

impl State {
    pub(super) fn decide_sleep(&mut self, command: &SleepCommand) -> Decision {
        match command {
            SleepCommand::Activity {
                container,
                placement,
                activity,
            } => self.note_activity(*container, *placement, *activity),
            SleepCommand::Wake { agent, ordinal } => self.wake_one(*agent, *ordinal, "woken by a call"),
            SleepCommand::Reduce(agents) => {
                for (agent, at_most) in agents {
                    for id in self.due_to_sleep(*agent, *at_most, self.now) {
                        self.put_to_sleep(id);
                    }
                }
            }
        }
        Ok(Outcome::Done)
    }

    /// A new replica. An agent with `autoscale` starts with its minimum, and with at least one.
    pub(super) fn new_replica(&self, spec: &AgentSpec, ordinal: u32) -> Replica {
        Replica {
            waiting_since: self.now,
            asleep: spec.autoscale.is_some_and(|scale| ordinal > scale.min.max(1)),
            ..Replica::default()
        }
    }

    fn note_activity(&mut self, container: ContainerId, id: PlacementId, activity: ProcessActivity) {
        let is_news = |one: &&Arc<Placement>| one.container == container && one.activity != Some(activity);
        if let Some(known) = self.placements.get(&id).filter(is_news).cloned() {
            let seen = Placement {
                activity: Some(activity),
                ..(*known).clone()
            };
            self.observe_placement(&known, seen);
            self.index.sleep.recheck(known.replica.agent);
        }
    }

    fn put_to_sleep(&mut self, id: ReplicaId) {
        self.change_replica(id, |replica| {
            (replica.asleep, replica.unschedulable) = (true, false)
        });
        if let Some(placement) = self.active(id).cloned() {
            let reason = match activity(&placement).idle {
                true => "falling asleep: it is idle",
                false => "falling asleep: the load needs fewer replicas",
            };
            self.stop_placement(&placement, reason);
        }
    }

    fn wake(&mut self, id: ReplicaId, reason: &str) {
        let now = self.now;
        self.change_replica(id, |replica| {
            (replica.asleep, replica.waiting_since, replica.reason) = (false, now, Some(reason.into()));
        });
    }

    /// Wakes the replica that [`Self::replica_to_wake`] returns.
    pub(crate) fn wake_one(&mut self, agent: AgentId, ordinal: Option<u32>, reason: &str) {
        if let Some(id) = self.replica_to_wake(agent, ordinal) {
            self.wake(id, reason);
        }
    }

    /// The replica that must be woken for a call to `ordinal`, or to any replica. There is none if a suitable replica is awake.
    pub fn replica_to_wake(&self, agent: AgentId, ordinal: Option<u32>) -> Option<ReplicaId> {
        let suits = |id: &ReplicaId| ordinal.is_none_or(|ordinal| id.ordinal == ordinal);
        let is_served = self.serving_replicas(agent).any(|id| suits(&id));
        self.sleepers(agent).find(suits).filter(|_| !is_served)
    }

    /// Wakes the replicas that the current entry has made necessary. Their events may be messages that wake others.
    pub(crate) fn wake_for_load(&mut self, command: &Command) {
        while !self.index.sleep.unchecked.is_empty() {
            let agents = std::mem::take(&mut self.index.sleep.unchecked).into_iter();
            let due: Vec<_> = agents.flat_map(|agent| self.due_to_wake(agent)).collect();
            if !due.is_empty() {
                let _ = self.compare(command, |state| {
                    due.iter().for_each(|(id, reason)| state.wake(*id, reason));
                    Ok(Outcome::Done)
                });
            }
        }
    }

    /// The sleeping replicas that have messages of their own, and as many others as the agent's load needs.
    pub(crate) fn due_to_wake(&self, agent: AgentId) -> Vec<(ReplicaId, &'static str)> {
        let asleep = &self.index.sleep.asleep;
        let addressed = self.mailboxes_of(agent).filter_map(|(id, mailbox)| match id {
            MailboxId::Replica(id) if mailbox.load(1) > 0 && asleep.contains(id) => Some(*id),
            _ => None,
        });
        let addressed: Vec<_> = addressed.collect();
        let others = self.sleepers(agent).filter(|id| !addressed.contains(id));
        let awake = self.serving_replicas(agent).count() + addressed.len();
        let missing = (self.needed_replicas(agent) as usize).saturating_sub(awake);
        let reason = match awake {
            0 => "woken by a message",
            _ => "woken because the load needs more replicas",
        };
        let addressed = addressed.iter().map(|id| (*id, "woken by a message"));
        addressed
            .chain(others.take(missing).map(|id| (id, reason)))
            .collect()
    }

    fn has_own_messages(&self, id: ReplicaId) -> bool {
        self.mailbox(&MailboxId::Replica(id))
            .is_some_and(|mailbox| mailbox.load(1) > 0)
    }

    /// The number of replicas that the agent's minimum, its shared mailbox and its calls need. It may exceed `replicas`.
    pub fn needed_replicas(&self, agent: AgentId) -> u32 {
        let scale = self.agent(agent).and_then(|agent| agent.spec.autoscale);
        let scale = scale.unwrap_or_default();
        let target = u64::from(scale.target.max(1));
        let mailbox = self.mailbox(&MailboxId::Agent(agent));
        let messages = mailbox.map_or(0, |mailbox| mailbox.load(target));
        let serving = self
            .placements_of(agent)
            .filter(|one| !one.leaving && !one.is_terminal());
        let calls: u64 = serving.map(|one| u64::from(activity(one).calls)).sum();
        let needed = u32::try_from((messages + calls).div_ceil(target));
        needed.unwrap_or(u32::MAX).max(scale.min)
    }

    /// The replicas that [`SleepCommand::Reduce`] would put to sleep at `now`. Scaling down leaves at least one replica: only its
    /// runner sees every call, so only the report that it is idle can stop the last one.
    pub fn due_to_sleep(&self, id: AgentId, at_most: Option<u32>, now: Timestamp) -> Vec<ReplicaId> {
        // A replica that slept through an unfinished rollout would wake with the spec that is on trial.
        let is_settled =
            |agent: &&Arc<Agent>| agent.rollout.as_ref().is_none_or(|one| one.state.is_complete());
        let Some(agent) = self.agent(id).filter(is_settled) else {
            return Vec::new();
        };
        let ranked = |id: ReplicaId| Some((self.occupation(agent, id, now)?, Reverse(id)));
        let mut candidates: Vec<_> = self.awake_replicas(id).filter_map(ranked).collect();
        candidates.sort_unstable();
        let awake = self.serving_replicas(id).count();
        let surplus = at_most.map_or(0, |at_most| awake.saturating_sub(at_most.max(1) as usize));
        let is_unused = |(occupation, _): &&(Occupation, _)| *occupation <= Occupation::Idle;
        let has_idle = candidates
            .iter()
            .any(|(occupation, _)| *occupation == Occupation::Idle);
        // An idle replica shows that those which wait for a container are not needed either.
        let unused = candidates.iter().filter(is_unused).filter(|_| has_idle).count();
        let spare = awake.saturating_sub(self.needed_replicas(id) as usize);
        let due = candidates.into_iter().take(unused.max(surplus).min(spare));
        due.map(|(_, Reverse(id))| id).collect()
    }

    /// Returns `None` for a replica that must stay awake. A new one must, because a call may be waiting for it.
    fn occupation(&self, agent: &Agent, id: ReplicaId, now: Timestamp) -> Option<Occupation> {
        let is_old = |since: Timestamp| now.since(since) >= agent.spec.idle_time();
        if self.has_own_messages(id) || self.index.moving.contains_key(&id) {
            return None;
        }
        let Some(placement) = self.active(id) else {
            return is_old(agent.replica(id.ordinal)?.waiting_since).then_some(Occupation::Unplaced);
        };
        let has_run = placement.state == AgentState::Running && placement.running_since.is_some_and(is_old);
        let shared = self.mailbox(&MailboxId::Agent(id.agent));
        Some(match activity(placement) {
            ProcessActivity { busy, .. } if busy || !has_run => return None,
            ProcessActivity { calls: 1.., .. } => Occupation::HasCalls,
            _ if shared.is_some_and(|mailbox| mailbox.is_held_by(id)) => Occupation::HoldsMessages,
            ProcessActivity { idle: true, .. } => Occupation::Idle,
            _ => Occupation::Active,
        })
    }

    /// The wanted replicas of an agent that may sleep.
    pub fn awake_replicas(&self, agent: AgentId) -> impl Iterator<Item = ReplicaId> {
        of_agent(&self.index.sleep.awake, agent)
    }

    /// The awake replicas, except those that are draining.
    fn serving_replicas(&self, agent: AgentId) -> impl Iterator<Item = ReplicaId> {
        self.awake_replicas(agent).filter(|id| !self.is_draining(*id))
    }

    /// The sleeping replicas, in the order in which they are woken. One that is still draining could not start yet.
    fn sleepers(&self, agent: AgentId) -> impl Iterator<Item = ReplicaId> {
        [false, true].into_iter().flat_map(move |draining| {
            of_agent(&self.index.sleep.asleep, agent).filter(move |id| self.is_draining(*id) == draining)
        })
    }

    /// Checks the load of all agents that are awake, after the rules for waking have changed.
    pub(crate) fn recheck_sleepers(&mut self) {
        let agents: Vec<_> = self.awake_agents().map(|agent| agent.id).collect();
        agents
            .into_iter()
            .for_each(|agent| self.index.sleep.recheck(agent));
    }

    /// The agents that may sleep and have a replica that is awake.
    pub fn awake_agents(&self) -> impl Iterator<Item = &Arc<Agent>> {
        let awake = &self.index.sleep.awake;
        let next = |last: &ReplicaId| {
            let (agent, ordinal) = (last.agent, u32::MAX);
            awake.get_next(&ReplicaId { agent, ordinal }).copied()
        };
        std::iter::successors(awake.get_min().copied(), next).filter_map(|id| self.agent(id.agent))
    }

    /// Whether a replica is asleep and its process has ended.
    pub fn is_sleeping(&self, id: ReplicaId) -> bool {
        self.index.sleep.asleep.contains(&id) && self.active(id).is_none()
    }

    /// Whether all replicas of an agent are sleeping.
    pub fn is_agent_sleeping(&self, agent: &Agent) -> bool {
        agent.replica_ids().all(|id| self.is_sleeping(id))
    }

    /// The number of replicas that are asleep or falling asleep.
    pub fn sleeping_replicas(&self) -> usize {
        self.index.sleep.asleep.len()
    }
}

fn activity(placement: &Placement) -> ProcessActivity {
    placement.activity.unwrap_or_default()
}
