//! What is added to the reasons of an agent when it is read: why it waits now, and what to do.
//!
//! It depends on the containers, so neither the state nor Redis has it, and it changes without a new version.

use std::slice;

use crate::{
    api_types::{AgentView, ReplicaView, mark_admin_advice},
    model::{Agent, AgentKind, AgentState, ContainerState, Desired, text::without_output},
    plan::{Wait, Waits},
    state::State,
    views,
};

/// Completes the agents of one answer.
pub(crate) struct Reasons<'a> {
    state: &'a State,
    waits: Waits<'a>,
}

impl<'a> Reasons<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self {
            state,
            waits: Waits::new(state),
        }
    }

    /// Leaves a view as it is that shows another version than the state has, as one from Redis may.
    pub(crate) fn complete(&mut self, view: &mut AgentView) {
        let known = self.state.agent(view.id);
        let Some(agent) = known.filter(|agent| agent.version == view.version) else {
            return;
        };
        let remedy = self.tell_waiting(agent, &mut view.replicas);
        if let Some(telling) = views::most_urgent(&view.replicas) {
            view.reason = self.with_next_step(agent, telling, remedy);
        }
        for replica in &mut view.replicas {
            self.mark_for_team(agent, &mut replica.reason);
        }
    }

    /// Returns the reason of an agent, given only the replica that most needs attention.
    pub(crate) fn of_agent(&mut self, agent: &'a Agent, telling: &mut ReplicaView) -> String {
        let remedy = self.tell_waiting(agent, slice::from_mut(telling));
        self.with_next_step(agent, telling, remedy)
    }

    /// Gives a waiting replica its current reason.
    pub(crate) fn complete_replica(&mut self, agent: &'a Agent, replica: &mut ReplicaView) {
        self.tell_waiting(agent, slice::from_mut(replica));
        self.mark_for_team(agent, &mut replica.reason);
    }

    /// The reasons of an agent in a namespace are read by its team, which cannot follow all advice.
    fn mark_for_team(&self, agent: &Agent, reason: &mut String) {
        if !reason.is_empty() && self.state.namespace_of(&agent.spec.name).is_some() {
            mark_admin_advice(reason);
        }
    }

    fn with_next_step(&self, agent: &Agent, telling: &ReplicaView, remedy: Option<&str>) -> String {
        let next = match telling.state {
            AgentState::Pending | AgentState::Unschedulable => remedy.map(str::to_owned),
            AgentState::Assigned | AgentState::Stopping => self.silent_runner(telling),
            _ => self
                .emergency_stop(agent, telling)
                .or_else(|| way_out(agent, telling)),
        };
        let mut reason = views::agent_reason(telling, agent.replicas.len());
        let skipped = agent.runs.as_ref().map_or(0, |runs| runs.skipped);
        if skipped > 0 && !agent.is_between_runs() {
            reason += &format!("; later runs skipped: {skipped}");
        }
        if let Some(next) = next {
            reason += &format!("; {next}");
        }
        self.mark_for_team(agent, &mut reason);
        reason
    }

    /// Says why of one replica that waits, and refers the others to it: there may be a thousand. Gives the remedy.
    fn tell_waiting(&mut self, agent: &'a Agent, replicas: &mut [ReplicaView]) -> Option<&'static str> {
        let first_of = |state| replicas.iter().position(|replica| replica.state == state);
        let first = first_of(AgentState::Unschedulable).or_else(|| first_of(AgentState::Pending))?;
        let first = replicas[first].ordinal;
        let (why, remedy) = match self.waits.of(agent) {
            Wait::Refused { why, remedy } => (why.to_string(), Some(remedy)),
            Wait::Fits => (
                "a suitable container is available, and the leader is about to place the replica".into(),
                None,
            ),
            Wait::Unknown => return Some("`quorate agent get` shows why it is waiting"),
        };
        let waits = |replica: &&mut ReplicaView| {
            matches!(replica.state, AgentState::Pending | AgentState::Unschedulable)
        };
        for replica in replicas.iter_mut().filter(waits) {
            let now = if replica.ordinal == first {
                why.clone()
            } else {
                format!("waiting for the same reason as replica {first}")
            };
            // What is kept of an unschedulable one is an older answer to the same question.
            let kept = agent.replica(replica.ordinal).filter(|kept| !kept.unschedulable);
            replica.reason = match kept.and_then(|kept| kept.reason.as_ref()) {
                // A view from the cache is completed after it was veiled.
                Some(before) => format!("{}; {now}", without_output(before)),
                None => now,
            };
        }
        remedy
    }

    /// Advice for an agent that an emergency stop covers, where the usual advice would be rejected or would bypass the stop.
    fn emergency_stop(&self, agent: &Agent, replica: &ReplicaView) -> Option<String> {
        let id = self.state.emergency_stop_of(agent.id)?.id.to_string();
        Some(if replica.reason.contains(&id) {
            match self.state.namespace_of(&agent.spec.name) {
                Some(_) => format!(
                    "`quorate emergency resume {id}` ends the stop, with a token of the whole cluster"
                ),
                None => format!("`quorate emergency resume {id}` ends the stop"),
            }
        } else {
            format!("emergency stop {id} blocks `start` and `restart`")
        })
    }

    /// Why a replica gets no further, where its runner does not answer.
    fn silent_runner(&self, replica: &ReplicaView) -> Option<String> {
        let container = self.state.container(replica.container?)?;
        let is_silent = matches!(container.state, ContainerState::Suspect | ContainerState::Lost);
        let name = &container.name;
        is_silent.then(|| format!("its runner does not respond: see `quorate container get {name}`"))
    }
}

/// The verb that leads out of a state in which nothing happens by itself.
fn way_out(agent: &Agent, replica: &ReplicaView) -> Option<String> {
    let name = &agent.spec.name;
    let logs = || match agent.spec.replicas {
        1 => format!("`quorate agent logs {name}` shows its output"),
        _ => format!(
            "`quorate agent logs {name} --replica {}` shows its output",
            replica.ordinal
        ),
    };
    let is_over = agent.replica(replica.ordinal)?.ended.is_some();
    Some(match (agent.desired, replica.state) {
        (Desired::Paused, AgentState::Paused) => format!("`quorate agent resume {name}` resumes it"),
        (Desired::Stopped, AgentState::Stopped) => format!("`quorate agent start {name}` starts it"),
        (Desired::Running, AgentState::Stopped) if is_over && agent.spec.kind != AgentKind::Job => {
            format!("`quorate agent restart {name}` runs it again")
        }
        (Desired::Running, AgentState::Failed) if replica.outcome_unknown => {
            format!("check what it has done before you repeat it with `quorate agent start {name}`")
        }
        (Desired::Running, AgentState::Failed) if is_over => {
            format!("{}, and `restart` or `update` tries again", logs())
        }
        (Desired::Running, AgentState::Failed | AgentState::CrashLoop) => logs(),
        _ => return None,
    })
}
