//! What must hold of every state, after any commands in any order.

use super::{MAX_CANDIDATES, MAX_FINDINGS, MAX_SCANS_UNDER_WAY, State, agents::placement::of_replica};
use crate::model::{Agent, Container, ContainerState, Desired, Placement, PlacementRole};

/// An invariant that does not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the state at revision {revision} breaks an invariant: {what}")]
pub struct Violation {
    revision: u64,
    what: String,
}

impl State {
    /// Checks everything; costs a walk over the whole state, so it is for tests and inspection.
    ///
    /// # Errors
    /// The first [`Violation`] found.
    pub fn check(&self) -> Result<(), Violation> {
        let holds = |condition: bool, what: &dyn Fn() -> String| {
            if condition {
                Ok(())
            } else {
                Err(Violation {
                    revision: self.revision,
                    what: what(),
                })
            }
        };
        holds(self.index == self.compute_index(), &|| {
            "an index differs from its table".into()
        })?;
        let (by_key, by_age) = self.answers.len();
        holds(by_key == by_age, &|| {
            format!("{by_key} answers by key, {by_age} by age")
        })?;
        holds(self.config_bytes == self.config_bytes_counted(), &|| {
            "the bytes of configs are miscounted".into()
        })?;
        self.agents
            .values()
            .try_for_each(|agent| self.check_agent(agent))?;
        self.placements
            .values()
            .try_for_each(|placement| self.check_placement(placement))?;
        let mut strangers = self
            .runner_pins
            .keys()
            .filter(|id| !self.containers.contains_key(*id));
        holds(strangers.next().is_none(), &|| {
            "a runner's key is known, and its container is not".into()
        })?;
        let kept = |key| self.authority.cas.iter().any(|ca| ca.fingerprint == key);
        holds(
            self.secrets
                .values()
                .chain(self.system_secrets())
                .all(|secret| kept(secret.sealed.key)),
            &|| "a secret is sealed with a key that is gone".into(),
        )?;
        holds(self.certificates_have_keys(), &|| {
            "a certificate has lost its private key".into()
        })?;
        let breaker = &self.breaker;
        let begun = breaker.open.as_ref().map_or(breaker.settled, |open| open.since);
        let ordered = breaker.settled.max(begun) <= breaker.version && breaker.version <= self.revision;
        holds(ordered, &|| {
            format!("the breaker is from the future: {breaker:?}")
        })?;
        holds(
            self.audit.is_sound(self.revision) && self.refusals.is_sound(self.revision),
            &|| "the audit is out of order or out of its bounds".into(),
        )?;
        holds(self.events.are_sound(self.revision), &|| {
            "events are out of order or out of their bounds".into()
        })?;
        holds(
            self.checkpoints
                .keys()
                .chain(self.chunks.keys().map(|(replica, _)| replica))
                .chain(self.directories.keys())
                .all(|id| self.agents.contains_key(&id.agent)),
            &|| "a checkpoint has outlived its agent".into(),
        )?;
        holds(self.saves_are_sound(), &|| {
            "a save has no chain, or a chain no save".into()
        })?;
        holds(self.inline_deltas_are_sound(), &|| {
            "an inline delta is missing, or has outlived its chains".into()
        })?;
        let has_checkpoint = |(id, version): (&crate::model::ReplicaId, &u64)| {
            self.checkpoints(*id).iter().any(|one| one.version == *version)
        };
        holds(
            self.restore_points.keys().all(|id| self.agents.contains_key(id))
                && self.restores.iter().all(has_checkpoint),
            &|| "a restore point has outlived its agent, or a restore its checkpoint".into(),
        )?;
        self.hub_violation().map_or(Ok(()), |what| self.violated(what))?;
        self.emergency_violation()
            .map_or(Ok(()), |what| self.violated(what))?;
        self.namespace_violation()
            .map_or(Ok(()), |what| self.violated(what.into()))?;
        self.check_discovery()?;
        self.containers.values().try_for_each(|c| self.check_container(c))
    }

    fn check_agent(&self, agent: &Agent) -> Result<(), Violation> {
        let name = &agent.spec.name;
        let epochs = agent.replicas.iter().map(|replica| replica.epoch).max();
        let what = if agent.version > self.revision {
            "is from the future"
        } else if epochs.is_none_or(|last| last > agent.version) {
            "has no replica, or one with an epoch after its version"
        } else if agent.replicas.len() < agent.spec.replicas as usize {
            "lacks replicas"
        } else if agent
            .rollout
            .as_ref()
            .is_some_and(|rollout| agent.spec_of(rollout.from).is_none())
        {
            "has lost the spec from before its roll-out"
        } else if !self.due_to_wake(agent.id).is_empty() {
            "sleeps although its load needs it"
        } else if agent.generation == 0 {
            "has no generation"
        } else if agent.desired == Desired::Removed && self.placements_of(agent.id).next().is_none() {
            "was to be forgotten"
        } else {
            return Ok(());
        };
        self.violated(format!("agent {name} {what}: {agent:?}"))
    }

    fn check_placement(&self, placement: &Placement) -> Result<(), Violation> {
        let id = placement.replica;
        let Some(agent) = self.agents.get(&id.agent) else {
            return self.violated(format!("a placement of no agent: {placement:?}"));
        };
        let Some(replica) = agent.replica(id.ordinal) else {
            return self.violated(format!("a placement of no replica: {placement:?}"));
        };
        let host = self.containers.get(&placement.container);
        let theirs = of_replica(id, &self.placements, &self.index.by_replica);
        let acting = theirs.filter(|other| other.role == PlacementRole::Active).count();
        let epoch = match placement.role {
            PlacementRole::Active => placement.epoch > 0 && placement.epoch == replica.epoch,
            PlacementRole::Incoming | PlacementRole::Outgoing => placement.epoch < replica.epoch,
        };
        let what = if placement.id >= self.next_placement {
            "has an id that was not given yet"
        } else if host.is_none_or(|host| host.boot == 0 || host.fenced) {
            "is in a container that is absent, fenced or without a runner"
        } else if acting > 1 {
            "is not the only active one of its replica"
        } else if placement.role != PlacementRole::Active
            && !placement.leaving
            && !self.index.moving.contains_key(&id)
        {
            "was left behind by a migration"
        } else if placement.role == PlacementRole::Outgoing
            && self.spec_of(placement).is_some_and(|spec| !spec.may_overlap())
        {
            "is exclusive, and may act beside its successor"
        } else if !epoch {
            "is not of its role's epoch"
        } else if placement.version > agent.version || placement.epoch > placement.version {
            "has a version before its epoch, or after its agent's"
        } else if agent.spec_of(placement.generation).is_none() {
            "is of no generation of its agent"
        } else if placement.state.is_unplaced() {
            "is in a state of replicas without one"
        } else if id.ordinal > agent.spec.replicas && !placement.leaving {
            "stays although its agent was scaled down"
        } else if replica.asleep && !placement.leaving {
            "stays although its replica is asleep"
        } else {
            return Ok(());
        };
        self.violated(format!("a placement {what}: {placement:?} of {agent:?}"))
    }

    fn violated(&self, what: String) -> Result<(), Violation> {
        let revision = self.revision;
        Err(Violation { revision, what })
    }

    fn check_discovery(&self) -> Result<(), Violation> {
        let under_way = self
            .scans
            .values()
            .filter(|scan| !scan.state.is_terminal())
            .count();
        let bounded = under_way <= MAX_SCANS_UNDER_WAY
            && self.findings.len() <= MAX_FINDINGS
            && self.candidates() <= MAX_CANDIDATES;
        let sound = self.scans.values().all(|scan| {
            let over = scan.state.is_terminal();
            scan.count.done <= scan.plan.total()
                && scan.version <= self.revision
                && over == scan.ended_at.is_some()
                && (scan.seen.is_empty() || !over)
        });
        if bounded && sound {
            return Ok(());
        }
        Err(Violation {
            revision: self.revision,
            what: format!("scans are out of their bounds: {:?}", self.scans),
        })
    }

    fn check_container(&self, container: &Container) -> Result<(), Violation> {
        let name = &container.name;
        let violated = |what: String| {
            Err(Violation {
                revision: self.revision,
                what,
            })
        };
        if let Some(place) = &container.engine {
            if !self.engines.contains_key(&place.engine) {
                return violated(format!("container {name} is on an unknown engine"));
            }
            if container.engine_container.as_ref() != Some(&place.container) {
                return violated(format!("container {name} has two ids on its engine"));
            }
        }
        let may_be_fenced = matches!(container.state, ContainerState::Lost | ContainerState::Stopped);
        if container.fenced && !may_be_fenced {
            return violated(format!("container {name} is fenced and {:?}", container.state));
        }
        if container.state == ContainerState::Stopped && (!container.fenced || container.boot != 0) {
            return violated(format!("container {name} is stopped and may act"));
        }
        let newcomer = matches!(
            container.state,
            ContainerState::Candidate | ContainerState::Registered
        );
        if newcomer && container.boot != 0 {
            return violated(format!("container {name} has a runner that never connected"));
        }
        let (started, connected) = (container.started, container.connected);
        let ordered = started <= connected && connected <= container.version;
        let silent = container.boot == 0;
        if silent != (started == 0) || silent != (connected == 0) || !ordered {
            return violated(format!(
                "container {name} does not know when its runner connected"
            ));
        }
        if silent != container.manager.is_none() {
            return violated(format!(
                "container {name} does not know with which manager its runner connected"
            ));
        }
        let starts = &container.starts;
        let held = (starts.last, starts.number) == (container.boot, started) || container.is_imported();
        let may_act = !silent && !container.fenced;
        if !(silent || held) || starts.rival.is_some() && !may_act || starts.ended > container.version {
            return violated(format!(
                "container {name} does not know which start of its runner counts"
            ));
        }
        let waits = matches!(container.state, ContainerState::Suspect | ContainerState::Lost);
        let known = container.silent_since != 0;
        if known != (waits && container.boot != 0) || container.silent_since > container.version {
            return violated(format!(
                "container {name} does not know since when it is not ready"
            ));
        }
        if let Some(found) = &container.assessment
            && (found.number == 0 || (**found).clone().bounded().0 != **found)
        {
            return violated(format!("container {name} keeps an assessment beyond all bounds"));
        }
        let found = container.fingerprint.is_some();
        if found && container.state != ContainerState::Candidate || container.invited.is_some() && !found {
            return violated(format!(
                "{name} is no candidate of a scan and has what belongs to one"
            ));
        }
        let brought = container.adoption.as_ref();
        if container.state == ContainerState::Ready && brought.is_some_and(|it| it.token.is_some()) {
            return violated(format!("{name} has a runner and a token for another one"));
        }
        if container.state == ContainerState::Candidate && container.enrolled {
            return violated(format!("{name} has a certificate and is called a candidate"));
        }
        Ok(())
    }
}
