//! Replicas: what outlives their placements, who waits, and what is to be said of each.

use std::{sync::Arc, time::Duration};

use imbl::OrdSet;

use crate::{
    Index, State,
    cluster::quota::bounded,
    model::{Agent, AgentId, AgentState, ContainerId, Desired, Placement, Replica, ReplicaId, Revision},
};

/// How long a replica waits for a container before it is called unschedulable.
pub const UNSCHEDULABLE_AFTER: Duration = Duration::from_secs(120);

/// What is to be said of a replica now, by its active placement or for want of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Which replica.
    pub id: ReplicaId,
    /// The epoch of its last active placement.
    pub epoch: Revision,
    /// What was last observed.
    pub state: AgentState,
    /// Why, for a person to act on.
    pub reason: Arc<str>,
    /// The exit code of a process that ended for good.
    pub exit_code: Option<u8>,
    /// Its active placement.
    pub active: Option<Arc<Placement>>,
    /// The restarts in its earlier placements.
    pub earlier_restarts: u32,
}

impl ReplicaStatus {
    /// Where it is.
    pub fn container(&self) -> Option<ContainerId> {
        self.active.as_ref().map(|placement| placement.container)
    }

    /// How often its process was restarted since the replica was last deployed, updated, started or woken.
    pub fn restarts(&self) -> u32 {
        self.earlier_restarts.saturating_add(self.restarts_in_placement())
    }

    /// How often its process was restarted in its current placement.
    pub(crate) fn restarts_in_placement(&self) -> u32 {
        self.active.as_ref().map_or(0, |placement| placement.restarts)
    }
}

impl State {
    /// Changes what outlives placements, and gives the agent a new version.
    pub(crate) fn change_replica(&mut self, id: ReplicaId, change: impl FnOnce(&mut Replica)) {
        let agent = self.touch_agent(id.agent);
        if let Some(replica) = agent.and_then(|agent| agent.replicas.get_mut(id.ordinal)) {
            let (before, had_ended) = (replica.earlier_restarts, replica.ended.is_some());
            change(replica);
            let (after, has_ended) = (replica.earlier_restarts, replica.ended.is_some());
            self.index.restarts = self.index.restarts - u64::from(before) + u64::from(after);
            if has_ended != had_ended {
                self.count_ended_replica(id, has_ended);
            }
        }
        self.note_replica(id);
    }

    /// Gives an agent a new version.
    pub(crate) fn touch_agent(&mut self, id: AgentId) -> Option<&mut Agent> {
        let agent = self.agents.get_mut(&id)?;
        self.written
            .agents
            .entry(id)
            .or_insert_with(|| Some(agent.clone()));
        let agent = Arc::make_mut(agent);
        agent.version = self.revision;
        Some(agent)
    }

    /// Keeps the indexes of replicas in step.
    pub(crate) fn note_replica(&mut self, id: ReplicaId) {
        let active = self.active(id).cloned();
        let agent = self.agents.get(&id.agent).map(Arc::as_ref);
        self.index.note_replica(id, agent, active.as_deref());
        self.index.sleep.recheck(id.agent);
    }

    /// Forgets the last replicas of an agent that are not wanted and have stopped. An epoch is a revision, so the next
    /// one of such an ordinal is greater all the same.
    pub(super) fn drop_surplus(&mut self, id: AgentId) {
        let has_surplus = |agent: &&Arc<Agent>| agent.replicas.len() > agent.spec.replicas as usize;
        let Some(agent) = self.agents.get(&id).filter(has_surplus) else {
            return;
        };
        let placed = self.placements_of(id).map(|placement| placement.replica.ordinal);
        let kept = placed.fold(agent.spec.replicas, u32::max) as usize;
        if kept < agent.replicas.len() {
            let kept = agent.replicas.iter().take(kept).cloned().collect();
            self.change_agent(id, |agent| agent.replicas = kept);
        }
    }

    /// Says why replicas fit nowhere, of those that have waited for long.
    pub(super) fn note_unschedulable(&mut self, replicas: &[ReplicaId], reason: &str) {
        let reason: Arc<str> = bounded(reason).into();
        for id in replicas {
            let replica = self
                .agents
                .get(&id.agent)
                .and_then(|agent| agent.replica(id.ordinal));
            let overdue =
                replica.is_some_and(|one| self.now.since(one.waiting_since) >= self.unschedulable_after(*id));
            if overdue && self.is_pending(*id) {
                self.change_replica(*id, |replica| {
                    (replica.unschedulable, replica.reason) = (true, Some(reason.clone()));
                });
            }
        }
    }

    /// Replicas that wait for a container, by agent and ordinal, with their agents.
    pub fn pending(&self) -> impl Iterator<Item = (ReplicaId, &Arc<Agent>)> {
        let ids = self.index.pending.iter();
        ids.filter_map(|id| Some((*id, self.agents.get(&id.agent)?)))
    }

    /// Whether a replica waits for a container.
    pub fn is_pending(&self, id: ReplicaId) -> bool {
        self.index.pending.contains(&id)
    }

    /// What is to be said of one replica now.
    pub fn replica(&self, id: ReplicaId) -> Option<ReplicaStatus> {
        let agent = self.agents.get(&id.agent)?;
        let replica = agent.replica(id.ordinal)?;
        let active = self.active(id).cloned();
        Some(status(self, agent, id, replica, active))
    }

    /// What is to be said of an agent's replicas now, in order.
    pub fn replicas(&self, agent: &Agent) -> Vec<ReplicaStatus> {
        let replicas = agent.replica_ids().zip(agent.replicas.iter());
        replicas
            .map(|(id, replica)| status(self, agent, id, replica, self.active(id).cloned()))
            .collect()
    }
}

pub(crate) fn status(
    cluster: &State,
    agent: &Agent,
    id: ReplicaId,
    replica: &Replica,
    active: Option<Arc<Placement>>,
) -> ReplicaStatus {
    let state = state_of(agent, id, replica, active.as_deref());
    let reason: Arc<str> = match (&active, &replica.reason, state) {
        (Some(placement), ..) if placement.is_in_doubt() => {
            "it is not known to be running, because its container is unresponsive".into()
        }
        (Some(placement), ..) => placement.reason.as_str().into(),
        (None, _, AgentState::Paused) => cluster.why_paused(agent.id),
        (None, ..)
            if agent.desired == Desired::Running && agent.is_between_runs() && replica.ended.is_none() =>
        {
            "waiting for its next scheduled run".into()
        }
        (None, ..) if agent.is_asleep(id.ordinal) => {
            "sleeping until a message, a call or a timer needs it".into()
        }
        (None, Some(reason), _) => reason.clone(),
        (None, None, AgentState::Pending) => cluster.reasons().replica_pending().into(),
        (None, None, _) => "stopped by an operator".into(),
    };
    let reason = match replica.outcome_unknown {
        true => format!("outcome unknown: {reason}").into(),
        false => reason,
    };
    ReplicaStatus {
        id,
        epoch: replica.epoch,
        state,
        reason,
        exit_code: replica.exit_code,
        active,
        earlier_restarts: replica.earlier_restarts,
    }
}

pub(crate) fn state_of(
    agent: &Agent,
    id: ReplicaId,
    replica: &Replica,
    active: Option<&Placement>,
) -> AgentState {
    match active.map(|placement| placement.state).or(replica.ended) {
        Some(_) if active.is_some_and(Placement::is_in_doubt) => AgentState::Assigned,
        Some(state) => state,
        None if agent.desired == Desired::Paused => AgentState::Paused,
        None if !agent.wants(id.ordinal) => AgentState::Stopped,
        None if replica.unschedulable => AgentState::Unschedulable,
        None => AgentState::Pending,
    }
}

impl Index {
    pub(crate) fn note_replica(&mut self, id: ReplicaId, agent: Option<&Agent>, active: Option<&Placement>) {
        let wanted = agent.filter(|agent| agent.wants(id.ordinal));
        let wanted = wanted.and_then(|agent| agent.replica(id.ordinal));
        let crashed =
            wanted.is_some_and(|replica| replica.moves > 0) && active.is_some_and(Placement::is_terminal);
        keep(&mut self.pending, id, wanted.is_some() && active.is_none());
        keep(&mut self.crashed, id, crashed);
        self.sleep.note_replica(id, agent);
    }
}

/// Touches the set only where it changes: its identity is compared.
pub(super) fn keep(set: &mut OrdSet<ReplicaId>, id: ReplicaId, belongs: bool) {
    match (belongs, set.contains(&id)) {
        (true, false) => set.insert(id),
        (false, true) => set.remove(&id),
        _ => None,
    };
}
