//! Agents: deploy, desired state, and the indexes over them.

use std::{ops::Bound, sync::Arc};

use crate::{
    Decision, Index, State,
    cluster::quota::{MAX_AGENTS, room},
    command::{AgentCommand, Outcome, Precondition, Rejection},
    model::{Agent, AgentId, AgentSpec, AgentState, Desired, Name, ObjectKind},
};

pub(super) const WOKEN_BY_OPERATOR: &str = "woken by an operator";

impl State {
    pub(crate) fn decide_agent(&mut self, command: &AgentCommand) -> Decision {
        match command {
            AgentCommand::Deploy { id, spec } => self.deploy(*id, spec),
            AgentCommand::SetDesired {
                id,
                desired,
                condition,
            } => {
                let known = self.agent_to_change(*id, condition)?;
                if *desired == Desired::Running {
                    self.not_covered(&known)?;
                    self.check_job_start(&known)?;
                } else if (known.desired, *desired) == (Desired::Stopped, Desired::Paused) {
                    // A paused job holds its part of the quota again, so resuming it is not checked.
                    self.check_job_start(&known)?;
                }
                self.set_desired(&known, *desired)
            }
            AgentCommand::Place(bindings) => {
                let made = bindings
                    .iter()
                    .filter(|binding| !self.must_defer_restore(binding.replica) && self.bind(binding))
                    .count();
                // A plan has at most some thousands of bindings, far below u32::MAX.
                Ok(Outcome::Placed {
                    made: made as u32,
                    refused: (bindings.len() - made) as u32,
                })
            }
            AgentCommand::Report {
                container,
                boot,
                reports,
            } => {
                let known = self.containers.get(container).filter(|known| known.boot == *boot);
                let known = known.cloned().ok_or_else(|| {
                    Rejection::Busy(format!(
                        "container {container} has no session with this runner process"
                    ))
                })?;
                self.renew_abandoned(*container, reports);
                reports.iter().for_each(|report| self.report(&known, report));
                Ok(Outcome::Done)
            }
            AgentCommand::Change {
                id,
                change,
                condition,
            } => {
                let known = self.agent_to_change(*id, condition)?;
                self.edit(&known, change)
            }
            AgentCommand::Advance(agents) => {
                self.settle_holds();
                agents.iter().for_each(|id| self.advance_agent(*id));
                Ok(Outcome::Done)
            }
            AgentCommand::Run(runs) => {
                runs.iter().for_each(|run| self.take_due_run(run));
                self.publish_time();
                Ok(Outcome::Done)
            }
            AgentCommand::Preempt(preemption) => self.preempt(preemption),
            AgentCommand::Unschedulable { replicas, reason } => {
                self.note_unschedulable(replicas, reason);
                Ok(Outcome::Done)
            }
            AgentCommand::Emergency(command) => self.decide_emergency(command),
            AgentCommand::Sleep(command) => self.decide_sleep(command),
        }
    }

    fn deploy(&mut self, id: AgentId, spec: &Arc<AgentSpec>) -> Decision {
        let spec = &self.with_kept_image(None, self.with_retention(None, Arc::clone(spec)));
        room(self.agents.len(), MAX_AGENTS, ObjectKind::Agent)?;
        if self.index.agent_names.contains_key(&spec.name) || self.agents.contains_key(&id) {
            return Err(Rejection::Exists {
                kind: ObjectKind::Agent,
                name: spec.name.to_string(),
            });
        }
        self.room_for_replicas(0, spec.replicas)?;
        self.room_for_spec(0, spec.bytes())?;
        self.check_bundles(spec)?;
        self.check_image(spec)?;
        self.check_expose(spec)?;
        self.check_publish(spec, &[])?;
        spec.sync_obstacle()
            .map_or(Ok(()), |why| Err(Rejection::Busy(why)))?;
        self.check_agent_quota(None, spec)?;
        self.mark_deployed(spec);
        self.put_agent(Agent {
            id,
            spec: Arc::clone(spec),
            generation: 1,
            desired: Desired::Running,
            replicas: (1..=spec.replicas)
                .map(|ordinal| self.new_replica(spec, ordinal))
                .collect(),
            version: self.revision,
            deployed_at: self.now,
            history: Box::default(),
            rollout: None,
            restarted: 0,
            runs: None,
            withdrawn: Box::default(),
        });
        Ok(Outcome::AgentDeployed(id))
    }

    fn agent_to_change(&self, id: AgentId, condition: &Precondition) -> Result<Arc<Agent>, Rejection> {
        let known = self.agents.get(&id).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Agent,
            name: id.to_string(),
        })?;
        if *condition != Precondition::Generation(known.generation) {
            condition.check(Some(known.version))?;
        }
        Ok(known.clone())
    }

    pub(super) fn set_desired(&mut self, known: &Agent, desired: Desired) -> Decision {
        let id = known.id;
        if desired != Desired::Removed {
            not_removed(known)?;
        }
        let is_placed = self.placements_of(id).next().is_some();
        if desired == Desired::Running && known.desired != Desired::Running && is_placed {
            let name = &known.spec.name;
            return Err(Rejection::Busy(format!(
                "agent `{name}` is still stopping: start it once it has stopped"
            )));
        }
        if desired == Desired::Removed && !is_placed {
            self.drop_agent(id);
            return Ok(Outcome::Done);
        }
        if desired == Desired::Running && self.run_by_hand(known) {
            return Ok(Outcome::Done);
        }
        let reason = self.reasons().stop_requested();
        self.change_desired(known, desired, reason);
        self.override_hold(id, desired);
        self.wake_one(id, None, WOKEN_BY_OPERATOR);
        Ok(Outcome::Done)
    }

    /// Sets the desired state without validating the change. Placements that now have to stop get `reason`.
    pub(super) fn change_desired(&mut self, known: &Agent, desired: Desired, reason: &str) {
        let (id, runs) = (known.id, desired == Desired::Running);
        let placements: Vec<_> = self.placements_of(id).cloned().collect();
        // Work that is done is not done again because of a pause.
        let pauses = desired == Desired::Paused || runs && known.desired == Desired::Paused;
        if known.desired != desired {
            let now = self.now;
            self.change_agent(id, |agent| {
                agent.desired = desired;
                // Whatever starts next runs the spec of now.
                agent.rollout.take_if(|rollout| !rollout.state.is_complete());
                let anew = agent
                    .replicas
                    .iter_mut()
                    .filter(|replica| !pauses || replica.ended.is_none());
                anew.for_each(|replica| match pauses {
                    true => replica.begin_next_attempt(now),
                    false => replica.begin_anew(now),
                });
            });
        }
        if runs && !pauses {
            self.revive(id, AgentState::is_terminal);
        }
        for placement in placements.iter().filter(|_| !runs) {
            if placement.is_terminal() {
                self.end_placement(placement, None);
            } else if known.desired == Desired::Running {
                self.tell_placement(placement, AgentState::Stopping, reason);
            }
        }
    }

    /// Gives replicas that have ended in such a state a new placement, and so a new epoch.
    pub(crate) fn revive(&mut self, id: AgentId, which: impl Fn(AgentState) -> bool) {
        let replicas = self.agents.get(&id).map(|agent| self.replicas(agent));
        let run = self
            .agents
            .get(&id)
            .and_then(|agent| agent.runs.as_ref()?.current);
        let is_same_run = run.is_some_and(|run| run.attempts > 0);
        let now = self.now;
        for status in replicas
            .into_iter()
            .flatten()
            .filter(|status| which(status.state))
        {
            self.change_replica(status.id, |replica| {
                match is_same_run && status.state.is_unplaced() {
                    true => replica.begin_next_attempt(now),
                    false => replica.begin_anew(now),
                }
            });
            if let Some(placement) = &status.active {
                self.stop_placement(placement, self.reasons().replica_restarting());
            }
        }
    }

    /// Changes an agent, and gives it a new version.
    pub(crate) fn change_agent(&mut self, id: AgentId, change: impl FnOnce(&mut Agent)) {
        if let Some(known) = self.agents.get(&id) {
            let mut agent = (**known).clone();
            self.index.forget_agent(&agent);
            self.uncount_agent(&agent);
            change(&mut agent);
            self.put_agent(agent);
        }
    }

    fn put_agent(&mut self, mut agent: Agent) {
        agent.version = self.revision;
        self.follow_schedule(&mut agent);
        self.index.note_agent(&agent);
        self.count_agent(&agent);
        let replicas = agent.replica_ids();
        let agent = Arc::new(agent);
        let old = self.agents.insert(agent.id, agent.clone());
        self.written.agents.entry(agent.id).or_insert(old);
        self.follow_tcp_port(agent.id);
        self.follow_spec(&agent);
        self.follow_desired(&agent);
        replicas.for_each(|id| self.note_replica(id));
    }

    /// Forgets an agent that has no placement.
    pub(super) fn drop_agent(&mut self, id: AgentId) {
        self.drop_mailboxes(id);
        self.drop_key_store(id);
        self.drop_hold(id);
        // Its namespace cannot be looked up any more when the checkpoints are dropped.
        if !self.namespaces.is_empty() {
            self.count_data(id, self.checkpoint_bytes(id), 0);
        }
        if let Some(old) = self.agents.remove(&id) {
            self.written.agents.entry(id).or_insert_with(|| Some(old.clone()));
            self.index.forget_agent(&old);
            self.uncount_agent(&old);
            self.drop_checkpoints(id);
            self.follow_tcp_port(id);
            old.replica_ids().for_each(|id| self.note_replica(id));
        }
    }

    /// An agent by id.
    pub fn agent(&self, id: AgentId) -> Option<&Arc<Agent>> {
        self.agents.get(&id)
    }

    /// An agent by name or id.
    pub fn find_agent(&self, name_or_id: &str) -> Option<&Arc<Agent>> {
        let id = match self.index.agent_names.get(name_or_id) {
            Some(id) => *id,
            None => name_or_id.parse().ok()?,
        };
        self.agents.get(&id)
    }

    /// Agents by name, from after `after` on.
    pub fn agents<'a>(&'a self, after: Option<&Name>) -> impl Iterator<Item = &'a Arc<Agent>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(name.clone()));
        self.index
            .agent_names
            .range((from, Bound::Unbounded))
            .filter_map(|(_, id)| self.agents.get(id))
    }
}

pub(super) fn not_removed(agent: &Agent) -> Result<(), Rejection> {
    if agent.desired == Desired::Removed {
        return Err(Rejection::Busy(format!(
            "agent `{}` is being deleted",
            agent.spec.name
        )));
    }
    Ok(())
}

impl Index {
    fn note_agent(&mut self, agent: &Agent) {
        self.agent_names.insert(agent.spec.name.clone(), agent.id);
        self.note_agent_except_name(agent);
    }

    /// A rebuild of the index inserts the names separately, in their own order.
    pub(crate) fn note_agent_except_name(&mut self, agent: &Agent) {
        if agent.spec.expose.is_some() {
            self.exposed.insert(agent.spec.name.clone(), agent.id);
        }
        for host in agent.granted_hosts() {
            self.hosts.insert(host.clone(), agent.id);
        }
        if !agent.spec.links.is_empty() {
            self.linking.insert(agent.id);
        }
        self.spec_bytes += agent.spec_bytes();
        self.replicas += agent.replicas.len();
        self.restarts += agent.earlier_restarts();
        self.pin_bundles(agent);
        self.note_image(agent);
        self.note_schedule(agent);
        self.readers
            .extend(agent.spec.needed_inputs().map(|key| (key, agent.id)));
        if agent
            .rollout
            .as_ref()
            .is_some_and(|rollout| rollout.state.is_under_way())
        {
            self.rolling.insert(agent.id);
        }
    }

    fn forget_agent(&mut self, agent: &Agent) {
        self.agent_names.remove(&agent.spec.name);
        if agent.spec.expose.is_some() {
            self.exposed.remove(&agent.spec.name);
        }
        for host in agent.granted_hosts() {
            self.hosts.remove(host);
        }
        self.spec_bytes -= agent.spec_bytes();
        self.replicas -= agent.replicas.len();
        self.restarts -= agent.earlier_restarts();
        self.unpin_bundles(agent);
        self.forget_image(agent);
        self.forget_schedule(agent);
        for key in agent.spec.needed_inputs() {
            self.readers.remove(&(key, agent.id));
        }
        self.rolling.remove(&agent.id);
        self.linking.remove(&agent.id);
    }
}
