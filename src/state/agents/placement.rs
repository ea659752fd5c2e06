//! Placements: bind, stop, end; and the indexes over them.
//!
//! A replica's epoch lives in its agent and outlives placements, so that it only grows. Each change of a
//! placement gives its agent a new version: who watches agents, or holds one to a version, misses none.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::fit::FeasibilityChecker;
use crate::{
    Decision, Index, State,
    command::{Binding, Outcome, Preemption, Rejection},
    model::{
        AgentId, AgentSpec, AgentState, ContainerId, Desired, Generation, Placement, PlacementId,
        PlacementRole, ReplicaId, StatusDetails,
    },
};

/// All placements.
pub(crate) type Placements = OrdMap<PlacementId, Arc<Placement>>;

/// The placements of each replica.
pub(crate) type ByReplica = OrdSet<(ReplicaId, PlacementId)>;

impl State {
    /// Makes one placement if the state still is as the plan saw it.
    pub(crate) fn bind(&mut self, binding: &Binding) -> bool {
        let id = binding.replica;
        let Some(agent) = self.agents.get(&id.agent) else {
            return false;
        };
        let Some(container) = self.containers.get(&binding.container) else {
            return false;
        };
        let as_planned = agent.generation == binding.generation
            && agent
                .replica(id.ordinal)
                .is_some_and(|r| r.epoch == binding.after)
            && self.is_pending(id)
            // The source of a migration that overlapped may still be stopping.
            && self.placements_of_replica(id).next().is_none();
        if !as_planned
            || FeasibilityChecker::of(self, agent)
                .for_replica(id)
                .check(container)
                .is_err()
        {
            return false;
        }
        self.place_replica(&agent.clone(), id, binding.container);
        true
    }

    /// Makes a placement. An active one begins a new epoch.
    pub(crate) fn add_placement(
        &mut self,
        replica: ReplicaId,
        generation: Generation,
        container: ContainerId,
        role: PlacementRole,
    ) -> PlacementId {
        let (id, acts) = (self.next_placement, role == PlacementRole::Active);
        self.next_placement.0 += 1;
        self.claim_container(replica.agent, container);
        self.put_placement(Placement {
            id,
            replica,
            container,
            epoch: if acts { self.revision } else { 0 },
            generation,
            role,
            state: AgentState::Assigned,
            reason: format!("placed in container `{}`", self.container_name(container)),
            details: StatusDetails::default(),
            restarts: 0,
            reporter: 0,
            reported: 0,
            version: self.revision,
            running_since: None,
            leaving: false,
            displaced: None,
            prefetch: None,
            activity: None,
            unresponsive: false,
        });
        if acts {
            self.begin_epoch(replica);
        } else {
            self.touch_agent(replica.agent);
        }
        id
    }

    /// Notes that a replica has got an active placement in this entry.
    pub(crate) fn begin_epoch(&mut self, id: ReplicaId) {
        let epoch = self.revision;
        if let Some(container) = self.active(id).map(|placement| placement.container) {
            self.note_start(id, container);
        }
        self.release_letters(id, false);
        self.change_replica(id, |replica| {
            (replica.epoch, replica.reason, replica.unschedulable) = (epoch, None, false);
            replica.fails_over = false;
        });
        self.count_placement(id);
    }

    /// Gives the room of some placements to a more important replica, whose process starts once theirs have ended.
    pub(crate) fn preempt(&mut self, Preemption { binding, victims }: &Preemption) -> Decision {
        let outdated = || Rejection::Busy("the state has changed since the preemption was planned".into());
        let spec = &self.agents.get(&binding.replica.agent).ok_or_else(outdated)?.spec;
        let reason = self.reasons().preempted_by(&spec.name);
        // Whether the room is enough shows only afterwards.
        let mut tried = self.clone();
        for id in victims {
            let victim = tried.placements.get(id).cloned();
            let victim = victim.filter(|one| one.container == binding.container && tried.yields(one, spec));
            let victim = victim.ok_or_else(outdated)?;
            let displaced = Some(self.revision);
            let theirs = self.agent(victim.replica.agent);
            let namespace = theirs.and_then(|agent| self.namespace_of(&agent.spec.name));
            let told = if tried.hands_over(&victim) {
                (*victim).clone()
            } else if namespace.is_some_and(|one| !one.name.owns(&spec.name)) {
                // The victim's namespace can read the reason, and must not learn a foreign name.
                leaving(&victim, self.reasons().preempted())
            } else {
                leaving(&victim, &reason)
            };
            tried.replace_placement(&victim, Placement { displaced, ..told });
        }
        tried.bind(binding).then_some(()).ok_or_else(outdated)?;
        *self = tried;
        Ok(Outcome::Placed { made: 1, refused: 0 })
    }

    /// Whether a placement has room that it must give to a replica of this spec. An exclusive one that would lose its work does
    /// not, unless its spec says so.
    pub fn yields(&self, placement: &Placement, to: &AgentSpec) -> bool {
        let gives_way = |spec: &AgentSpec| {
            // Files are kept by default, which does not show that a program can resume its work.
            let can_resume = self.checkpoint(placement.replica).is_some()
                && (spec.checkpoint.is_some() || !spec.keeps_files());
            // A job that cannot resume would repeat its work, even if two copies of it may overlap.
            let is_replaceable = spec.may_overlap() && !(self.is_v5() && spec.is_job());
            let loses_little = (is_replaceable || can_resume) && !self.is_unsaved(placement);
            self.granted_priority(spec) < self.granted_priority(to)
                && (spec.preemptible || loses_little && !spec.at_most_once)
                && self.may_interrupt(placement, self.preemption_time())
        };
        let agent = self.agents.get(&placement.replica.agent);
        placement.takes_room()
            && agent.is_some_and(|agent| gives_way(&agent.spec) || planted!(AnybodyDisplaced))
    }

    /// Whether a placement is to have a process, or else to be stopped.
    pub fn shall_run(&self, placement: &Placement) -> bool {
        let agent = self.agents.get(&placement.replica.agent);
        agent.is_some_and(|agent| agent.desired == Desired::Running) && !placement.leaving
    }

    /// Requests that a placement stop. Its replica is then rescheduled if it should still run.
    pub(crate) fn stop_placement(&mut self, known: &Arc<Placement>, reason: &str) {
        self.stop_placement_as(known, leaving(known, reason));
    }

    pub(super) fn stop_placement_as(&mut self, known: &Arc<Placement>, stopping: Placement) {
        if known.is_terminal() || planted!(ReplacedBeforeStopped) {
            self.end_placement(known, None);
        } else if !known.leaving {
            self.replace_placement(known, stopping);
        }
    }

    /// Says of a placement what is to become of it.
    pub(super) fn tell_placement(&mut self, known: &Arc<Placement>, state: AgentState, reason: &str) {
        let told = Placement {
            state,
            reason: reason.to_owned(),
            details: StatusDetails::default(),
            ..(**known).clone()
        };
        self.replace_placement(known, told);
    }

    /// Ends a placement. Its replica's epoch stays, so that the next one is greater. The last one of an agent
    /// that is to be forgotten takes it along.
    pub(crate) fn end_placement(&mut self, known: &Arc<Placement>, reason: Option<Arc<str>>) {
        self.index.forget_placement(known, self.holding(known).as_deref());
        let old = self.placements.remove(&known.id);
        self.written.placements.entry(known.id).or_insert(old);
        if known.role == PlacementRole::Active {
            self.release_letters(
                known.replica,
                matches!(known.state, AgentState::Failed | AgentState::CrashLoop),
            );
        }
        let agent = known.replica.agent;
        let removed = self
            .agents
            .get(&agent)
            .is_some_and(|agent| agent.desired == Desired::Removed);
        if removed && self.placements_of(agent).next().is_none() {
            return self.drop_agent(agent);
        }
        let (was_active, now) = (known.role == PlacementRole::Active, self.now);
        let restarts = self.restarts_after(known);
        self.change_replica(known.replica, |replica| {
            if was_active {
                planted!(FinishedRunsAgain => replica.ended = None;);
                // How it ended says more than what became of its container afterwards.
                replica.reason = replica.ended.map(|_| known.reason.as_str().into()).or(reason);
                replica.previous = Some((known.id, known.container));
                replica.waiting_since = now;
                replica.earlier_restarts = restarts;
            }
        });
        if was_active && self.starts_at_most_once(known.replica) {
            self.end_as_unknown(known.replica);
        }
        self.drop_surplus(agent);
        self.close_run(agent);
    }

    /// Ends the placements in a container whose specs `which` picks.
    pub(crate) fn end_placements(
        &mut self,
        id: ContainerId,
        reason: &str,
        which: impl Fn(&AgentSpec) -> bool,
    ) {
        let reason: Arc<str> = reason.into();
        for placement in self.placements_in(id).cloned().collect::<Vec<_>>() {
            if self.spec_of(&placement).is_some_and(|spec| which(spec)) {
                self.await_failover(&placement);
                self.end_placement(&placement, Some(reason.clone()));
            }
        }
    }

    /// After a runner's restart: nothing is known of its processes until it has taken them up, or started them again.
    pub(crate) fn note_runner_restart(&mut self, id: ContainerId) {
        for known in self.placements_in(id).cloned().collect::<Vec<_>>() {
            if self.shall_run(&known) && !known.is_terminal() {
                self.tell_placement(&known, AgentState::Assigned, "its runner restarted");
            }
        }
    }

    /// Records in a container's placements whether its runner responds, so that all views of their replicas show it.
    pub(crate) fn note_responsiveness(&mut self, id: ContainerId, unresponsive: bool) {
        let outdated = self
            .placements_in(id)
            .filter(|one| one.unresponsive != unresponsive);
        for known in outdated.cloned().collect::<Vec<_>>() {
            let noted = Placement {
                unresponsive,
                ..(*known).clone()
            };
            self.observe_placement(&known, noted);
        }
    }

    pub(crate) fn put_placement(&mut self, mut placement: Placement) {
        self.keep_storable(&mut placement);
        let placement = Arc::new(placement);
        self.index
            .note_placement(&placement, self.holding(&placement).as_deref());
        self.write_placement(placement);
    }

    fn write_placement(&mut self, placement: Arc<Placement>) {
        let id = placement.id;
        let old = self.placements.insert(id, placement);
        self.written.placements.entry(id).or_insert(old);
    }

    pub(crate) fn replace_placement(&mut self, old: &Arc<Placement>, mut new: Placement) {
        new.version = self.revision;
        self.index.forget_placement(old, self.holding(old).as_deref());
        self.put_placement(new);
        self.touch_agent(old.replica.agent);
        self.note_replica(old.replica);
    }

    /// Notes what a runner saw of a process that has not ended. It is the most frequent change, and no news to the runner:
    /// the container's set of placements stays the one that its session has looked at.
    pub(super) fn observe_placement(&mut self, old: &Placement, mut new: Placement) {
        new.version = self.revision;
        self.keep_storable(&mut new);
        self.index.restarts = self.index.restarts - u64::from(old.restarts) + u64::from(new.restarts);
        self.index.note_saves(&new);
        if old.save_failure().is_some() != new.save_failure().is_some() {
            self.note_written(new.replica);
            self.note_volume_save(
                &new,
                new.save_failure().is_none() && new.state == AgentState::Running,
            );
        }
        self.write_placement(Arc::new(new));
        self.touch_agent(old.replica.agent);
    }

    /// The spec that a placement runs.
    pub fn spec_of(&self, placement: &Placement) -> Option<&Arc<AgentSpec>> {
        self.agents
            .get(&placement.replica.agent)?
            .spec_of(placement.generation)
    }

    /// The spec whose resources and ports a placement holds, if it holds any.
    pub(crate) fn holding(&self, placement: &Placement) -> Option<Arc<AgentSpec>> {
        self.spec_of(placement)
            .filter(|_| placement.takes_room())
            .cloned()
    }

    /// The restarts of all replicas together.
    pub fn restarts(&self) -> u64 {
        self.index.restarts
    }

    /// A placement by id.
    pub fn placement(&self, id: PlacementId) -> Option<&Arc<Placement>> {
        self.placements.get(&id)
    }

    /// The placements of an agent, by ordinal.
    pub fn placements_of(&self, agent: AgentId) -> impl Iterator<Item = &Arc<Placement>> {
        self.index
            .of_agent(agent)
            .filter_map(|id| self.placements.get(id))
    }

    /// The placements of a replica: two while it is moved.
    pub(crate) fn placements_of_replica(&self, replica: ReplicaId) -> impl Iterator<Item = &Arc<Placement>> {
        of_replica(replica, &self.placements, &self.index.by_replica)
    }

    /// The placement under which a replica acts.
    pub fn active(&self, replica: ReplicaId) -> Option<&Arc<Placement>> {
        self.placements_of_replica(replica)
            .find(|placement| placement.role == PlacementRole::Active)
    }

    /// The placements in a container, by id.
    pub fn placements_in(&self, id: ContainerId) -> impl Iterator<Item = &Arc<Placement>> {
        let placed = self.index.placed.get(&id).into_iter();
        placed
            .flat_map(|placed| placed.placements.iter())
            .filter_map(|id| self.placements.get(id))
    }
}

/// The placements of a replica, by id.
pub(crate) fn of_replica<'a>(
    replica: ReplicaId,
    placements: &'a Placements,
    by_replica: &'a ByReplica,
) -> impl Iterator<Item = &'a Arc<Placement>> {
    let mut from = Some(0);
    let ids = std::iter::from_fn(move || {
        let (of, id) = by_replica.get_next(&(replica, PlacementId(from?)))?;
        from = id.0.checked_add(1);
        (*of == replica).then_some(id)
    });
    ids.filter_map(|id| placements.get(id))
}

pub(super) fn leaving(known: &Placement, reason: &str) -> Placement {
    Placement {
        state: AgentState::Stopping,
        reason: reason.to_owned(),
        details: StatusDetails::default(),
        leaving: true,
        ..known.clone()
    }
}

impl Index {
    fn of_agent(&self, agent: AgentId) -> impl Iterator<Item = &PlacementId> {
        let at = |ordinal, id| (ReplicaId { agent, ordinal }, PlacementId(id));
        self.by_replica
            .range(at(0, 0)..=at(u32::MAX, u64::MAX))
            .map(|(_, id)| id)
    }

    fn is_placed(&self, agent: AgentId) -> bool {
        let first = (ReplicaId { agent, ordinal: 0 }, PlacementId(0));
        let next = self.by_replica.get_next(&first);
        next.is_some_and(|(replica, _)| replica.agent == agent)
    }

    pub(crate) fn note_placement(&mut self, placement: &Placement, holding: Option<&AgentSpec>) {
        if placement.displaced.is_some() && !placement.leaving {
            self.displaced.insert(placement.id);
        }
        self.note_saves(placement);
        self.restarts += u64::from(placement.restarts);
        self.placed_agents += usize::from(!self.is_placed(placement.replica.agent));
        self.by_replica.insert((placement.replica, placement.id));
        let placed = self.placed.entry(placement.container).or_default();
        placed.placements.insert(placement.id);
        placed.ended += usize::from(placement.is_terminal());
        placed.staying += usize::from(placement.role == PlacementRole::Active && !placement.leaving);
        if let Some(spec) = holding {
            placed.used = placed.used.plus(spec.resources);
            self.shared_memory
                .reserve(placement.container, spec.resources.memory_bytes);
            placed.ports.extend(spec.ports.iter().copied());
        }
        self.draining
            .refresh(placement.container, self.placed.get(&placement.container));
    }

    pub(super) fn forget_placement(&mut self, placement: &Placement, holding: Option<&AgentSpec>) {
        if placement.displaced.is_some() {
            self.displaced.remove(&placement.id);
        }
        self.forget_saves(placement);
        self.restarts -= u64::from(placement.restarts);
        self.by_replica.remove(&(placement.replica, placement.id));
        self.placed_agents -= usize::from(!self.is_placed(placement.replica.agent));
        let Some(placed) = self.placed.get_mut(&placement.container) else {
            return;
        };
        placed.placements.remove(&placement.id);
        placed.ended -= usize::from(placement.is_terminal());
        placed.staying -= usize::from(placement.role == PlacementRole::Active && !placement.leaving);
        if let Some(spec) = holding {
            placed.used = placed.used.minus(spec.resources);
            self.shared_memory
                .release(placement.container, spec.resources.memory_bytes);
            for port in &spec.ports {
                placed.ports.remove(port);
            }
        }
        if placed.placements.is_empty() {
            self.placed.remove(&placement.container);
        }
        self.draining
            .refresh(placement.container, self.placed.get(&placement.container));
    }
}
