//! Emergency stops: pauses the agents that match a selector, and later resumes exactly those agents.
//!
//! One log entry fixes the set of agents that a stop covers, by giving each of them a [`Hold`]. Agents that are deployed or
//! relabelled later are not affected. A hold lists every active stop that covers its agent, so an agent resumes only when the last
//! of them is resumed.
//!
//! Pausing an agent costs far more than holding it. So one entry pauses or resumes about [`BATCH`] replicas, and the leader's
//! `Advance` commands do the rest. The remaining work is derived from the holds, so it survives restarts and leader changes.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::placement::leaving;
use crate::{
    Decision, State,
    command::{EmergencyCommand, Outcome, Rejection},
    model::{
        Agent, AgentId, Constraints, Container, ContainerState, Desired, DisconnectPolicy, EmergencyStop,
        EmergencyStopId, EventType, Name, ObjectKind, Subject, named::named,
        sentences::RESUMED_WHILE_STOPPING,
    },
};

/// The maximum number of active stops.
pub(crate) const MAX_ACTIVE: usize = 100;
/// The number of resumed stops whose records are kept.
pub(crate) const KEEP_RESUMED: usize = 100;
/// An entry pauses or resumes no further agent after this many replicas.
pub(crate) const BATCH: usize = 5_000;

/// The effect of emergency stops on one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(crate) struct Hold {
    /// The active stops that cover the agent, oldest first. Empty while the agent waits for its turn to be resumed.
    stops: Vec<EmergencyStopId>,
    /// Whether the agent is resumed after the last stop. False if an operator paused, stopped or deleted it, before or since.
    resumes: bool,
}

named!(Hold, omit & []);

impl Hold {
    /// Whether the agent still has to be paused or resumed.
    pub(crate) fn is_due(&self, agent: &Agent) -> bool {
        self.stops.is_empty() || agent.desired == Desired::Running
    }
}

impl State {
    pub(super) fn decide_emergency(&mut self, command: &EmergencyCommand) -> Decision {
        let outcome = match command {
            EmergencyCommand::Stop {
                id,
                selector,
                reason,
                by,
            } => self.stop_matching(*id, selector, reason, by)?,
            EmergencyCommand::Resume { id, by } => self.resume_stop(*id, by)?,
        };
        self.settle_holds();
        Ok(outcome)
    }

    fn stop_matching(
        &mut self,
        id: EmergencyStopId,
        selector: &Constraints,
        reason: &str,
        by: &Name,
    ) -> Decision {
        let matched = self.agents.values().filter(|one| one.spec.has_labels(selector));
        let matched: Vec<_> = matched.map(|agent| (agent.id, agent.desired)).collect();
        let mut stop = match self.repeated_stop(selector, reason) {
            Some(known) => EmergencyStop::clone(known),
            None => {
                self.admit_stop(id)?;
                EmergencyStop::new(id, selector, reason, by, self.now, self.revision)
            }
        };
        // A mistyped selector must not look like a stop that worked.
        if matched.is_empty() {
            return Err(Rejection::Busy(format!(
                "the emergency stop for {} would cover no agent: `quorate agent ls` lists the agents",
                stop.scope()
            )));
        }
        let (id, covered_before, mut paused) = (stop.id, stop.agents, 0);
        for (agent, desired) in &matched {
            let runs = *desired == Desired::Running;
            paused += u32::from(runs);
            let mut hold = self.holds.get(agent).cloned().unwrap_or(Hold {
                stops: Vec::new(),
                resumes: runs,
            });
            if !hold.stops.contains(&id) {
                hold.stops.push(id);
                stop.agents += 1;
                self.put_hold(*agent, hold);
            }
        }
        if stop.agents > covered_before {
            let added = stop.agents - covered_before;
            let text = format!("{by} stopped {added} agent(s): {reason} ({})", stop.scope());
            self.tell_of(
                Subject::EmergencyStop(id),
                None,
                (EventType::EmergencyStopped, text),
            );
            self.emergency_stops.insert(id, Arc::new(stop));
        }
        // There are at most `MAX_AGENTS`.
        let matched = matched.len() as u32;
        Ok(Outcome::EmergencyStopped { id, matched, paused })
    }

    /// The active stop that a request with this selector and reason repeats. Such a request extends it instead of adding another.
    pub(crate) fn repeated_stop(&self, selector: &Constraints, reason: &str) -> Option<&Arc<EmergencyStop>> {
        self.emergency_stops()
            .find(|stop| stop.is_active() && stop.selector == *selector && stop.reason == reason)
    }

    fn admit_stop(&self, id: EmergencyStopId) -> Result<(), Rejection> {
        if self.emergency_stops.contains_key(&id) {
            return Err(Rejection::Busy(format!("the id {id} is in use: try again")));
        }
        if self.emergency_stops().filter(|stop| stop.is_active()).count() >= MAX_ACTIVE {
            return Err(Rejection::Quota(format!(
                "the cluster has reached its limit of {MAX_ACTIVE} active emergency stops: resume one first"
            )));
        }
        Ok(())
    }

    fn resume_stop(&mut self, id: EmergencyStopId, by: &Name) -> Decision {
        let mut stop = self
            .emergency_stops
            .get(&id)
            .cloned()
            .ok_or(Rejection::NotFound {
                kind: ObjectKind::Cluster,
                name: id.to_string(),
            })?;
        let (mut resumed, mut still_covered) = (0, 0);
        if stop.is_active() {
            let holds = self.holds.clone();
            for (agent, hold) in holds.iter().filter(|(_, hold)| hold.stops.contains(&id)) {
                let mut rest = hold.clone();
                rest.stops.retain(|other| *other != id);
                resumed += u32::from(rest.stops.is_empty() && rest.resumes);
                still_covered += u32::from(!rest.stops.is_empty());
                // The agent's reason now names another stop.
                if rest.resumes && !rest.stops.is_empty() && hold.stops.first() == Some(&id) {
                    self.touch_agent(*agent);
                }
                self.put_hold(*agent, rest);
            }
            let text = format!(
                "{by} resumed {resumed} agent(s), and other stops still cover {still_covered} ({})",
                stop.scope()
            );
            self.tell_of(
                Subject::EmergencyStop(id),
                None,
                (EventType::EmergencyResumed, text),
            );
            self.make_room_for_resumed();
            Arc::make_mut(&mut stop).resumed = Some((by.clone(), self.now));
            self.emergency_stops.insert(id, stop);
        }
        Ok(Outcome::EmergencyResumed {
            resumed,
            still_covered,
        })
    }

    fn make_room_for_resumed(&mut self) {
        let resumed = self
            .emergency_stops()
            .filter_map(|stop| Some((stop.resumed.as_ref()?.1, stop.created, stop.id)));
        let resumed: Vec<_> = resumed.collect();
        if let Some((.., oldest)) = resumed.iter().min().filter(|_| resumed.len() >= KEEP_RESUMED) {
            self.emergency_stops.remove(oldest);
        }
    }

    /// Pauses or resumes the next batch of agents whose holds are due.
    pub(super) fn settle_holds(&mut self) {
        let mut replicas = 0;
        while replicas < BATCH
            && let Some(id) = self.index.due_holds.get_min().copied()
        {
            self.index.due_holds.remove(&id);
            let Some(agent) = self.agents.get(&id).cloned() else {
                continue;
            };
            replicas += agent.replicas.len();
            if let Some(stop) = self.emergency_stop_of(id) {
                let reason = format!("stopping for emergency stop {}: {}", stop.id, stop.reason);
                self.change_desired(&agent, Desired::Paused, &reason);
            } else {
                self.holds.remove(&id);
                self.resume_held(&agent);
            }
        }
    }

    /// Unlike `agent resume`, this does not wait for the old processes: one unreachable runner must not block the other replicas.
    fn resume_held(&mut self, agent: &Agent) {
        if agent.desired == Desired::Paused {
            let stopping: Vec<_> = self.placements_of(agent.id).cloned().collect();
            for placement in &stopping {
                let mut stopped = leaving(placement, RESUMED_WHILE_STOPPING);
                stopped.details.resumed_while_stopping = true;
                self.stop_placement_as(placement, stopped);
            }
            if let Some(agent) = self.agents.get(&agent.id).cloned() {
                self.change_desired(&agent, Desired::Running, "");
            }
        }
    }

    /// Stores a hold, or drops it if it has no further effect.
    fn put_hold(&mut self, id: AgentId, hold: Hold) {
        let is_needed = hold.resumes || !hold.stops.is_empty();
        if is_needed && self.agents.get(&id).is_some_and(|agent| hold.is_due(agent)) {
            self.index.due_holds.insert(id);
        } else {
            self.index.due_holds.remove(&id);
        }
        if is_needed {
            self.holds.insert(id, hold);
        } else {
            self.holds.remove(&id);
        }
    }

    /// Rejects `start` and `restart` for a covered agent, because deployment scripts use them.
    pub(super) fn not_covered(&self, agent: &Agent) -> Result<(), Rejection> {
        let Some(stop) = self.emergency_stop_of(agent.id) else {
            return Ok(());
        };
        let (name, id, reason) = (&agent.spec.name, stop.id, &stop.reason);
        Err(Rejection::Busy(format!(
            "agent `{name}` is covered by emergency stop {id} ({reason}): run `quorate emergency resume {id}` to end the stop, \
             or `quorate agent resume {name}` to run only this agent"
        )))
    }

    /// Records that an operator has set an agent's desired state. Resuming an emergency stop never overrides that choice.
    pub(super) fn override_hold(&mut self, id: AgentId, desired: Desired) {
        let Some(hold) = self.holds.get(&id).cloned() else {
            return;
        };
        self.touch_agent(id);
        if desired == Desired::Running {
            self.drop_hold(id);
        } else {
            let resumes = false;
            self.put_hold(id, Hold { resumes, ..hold });
        }
    }

    /// Takes an agent out of all emergency stops.
    pub(super) fn drop_hold(&mut self, id: AgentId) {
        let Some(hold) = self.holds.remove(&id) else {
            return;
        };
        self.index.due_holds.remove(&id);
        for stop in &hold.stops {
            if let Some(stop) = self.emergency_stops.get_mut(stop) {
                Arc::make_mut(stop).agents -= 1;
            }
        }
    }

    /// The reason of an agent's paused replicas.
    pub(super) fn why_paused(&self, id: AgentId) -> Arc<str> {
        let by_stop = self.holds.get(&id).is_some_and(|hold| hold.resumes);
        match self.emergency_stop_of(id) {
            Some(stop) if by_stop => format!("paused by emergency stop {}: {}", stop.id, stop.reason).into(),
            None if by_stop => "its emergency stop was resumed, and it is about to start".into(),
            _ => "paused by an operator".into(),
        }
    }

    /// The active emergency stops and the last resumed ones, by id.
    pub fn emergency_stops(&self) -> impl Iterator<Item = &Arc<EmergencyStop>> {
        self.emergency_stops.values()
    }

    /// An emergency stop by id.
    pub fn emergency_stop(&self, id: EmergencyStopId) -> Option<&Arc<EmergencyStop>> {
        self.emergency_stops.get(&id)
    }

    /// The oldest active emergency stop that covers an agent.
    pub fn emergency_stop_of(&self, agent: AgentId) -> Option<&Arc<EmergencyStop>> {
        self.emergency_stop(*self.holds.get(&agent)?.stops.first()?)
    }

    /// The agents that an emergency stop covers, by name. This visits all agents.
    pub fn covered_agents(&self, id: EmergencyStopId) -> impl Iterator<Item = &Arc<Agent>> {
        self.agents(None).filter(move |agent| {
            let hold = self.holds.get(&agent.id);
            hold.is_some_and(|hold| hold.stops.contains(&id))
        })
    }

    /// The replicas of an agent, by ordinal, that may have a process in a container whose runner does not respond.
    pub fn unreachable_replicas(&self, agent: &Agent) -> BTreeMap<u32, &Arc<Container>> {
        let silent = |id| self.container(id).filter(|container| container.silent_since != 0);
        // Such a placement ends when its container is lost, but its process keeps running. The agent's version shows whether the
        // placement can have ended after the container became unresponsive.
        let abandoned = (1..).zip(agent.replicas.iter()).filter_map(|(ordinal, replica)| {
            let container = silent(replica.previous?.1)?;
            let may_run = agent.spec.on_disconnect == DisconnectPolicy::AtLeastOnce
                && replica.ended.is_none()
                && container.state == ContainerState::Lost
                && container.silent_since <= agent.version;
            may_run.then_some((ordinal, container))
        });
        let placed = self
            .placements_of(agent.id)
            .filter_map(|placement| Some((placement.replica.ordinal, silent(placement.container)?)));
        abandoned.chain(placed).collect()
    }

    /// Describes the first broken invariant of emergency stops.
    pub(crate) fn emergency_violation(&self) -> Option<String> {
        let mut counts = BTreeMap::new();
        for (id, hold) in &self.holds {
            let is_sound = self.agents.get(id).is_some_and(|agent| match agent.desired {
                Desired::Running => hold.resumes,
                Desired::Paused => hold.resumes || !hold.stops.is_empty(),
                Desired::Stopped | Desired::Removed => !hold.resumes && !hold.stops.is_empty(),
            });
            if !is_sound {
                return Some(format!("the hold of agent {id} contradicts the agent: {hold:?}"));
            }
            for stop in &hold.stops {
                *counts.entry(*stop).or_insert(0) += 1;
            }
        }
        let active = self.emergency_stops().filter(|stop| stop.is_active());
        let recorded: BTreeMap<_, _> = active
            .filter(|stop| stop.agents > 0)
            .map(|stop| (stop.id, stop.agents))
            .collect();
        let is_bounded = self.emergency_stops.len() <= MAX_ACTIVE + KEEP_RESUMED;
        (recorded != counts || !is_bounded)
            .then(|| format!("emergency stops record {recorded:?}, and the holds count {counts:?}"))
    }
}
