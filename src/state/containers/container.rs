//! Registers and removes containers, and opens their sessions.

use std::{ops::Bound, sync::Arc};

use super::incarnations::{Admission, SessionRequest};
use crate::{
    Decision, Placed, State,
    cluster::quota::{bounded, engine_id},
    command::{ContainerCommand, Outcome, Precondition, Rejection},
    engines::{adopt, locate},
    model::{
        Capabilities, CapacityBounds, Container, ContainerId, ContainerLabels, ContainerState, HealthStatus,
        IncarnationRecord, Labels, Name, Networks, ObjectKind, RETURN_MEMORY, Resources, Timestamp,
    },
};

impl State {
    pub(crate) fn decide_container(&mut self, command: &ContainerCommand) -> Decision {
        match command {
            ContainerCommand::Enroll {
                id,
                token,
                name,
                engine_container,
            } => self.enroll(*id, *token, name, engine_id(engine_container.as_ref())),
            ContainerCommand::Register { id, name, labels } => {
                self.room_for_container()?;
                if self.index.container_names.contains_key(name) || self.containers.contains_key(id) {
                    return Err(Rejection::Exists {
                        kind: ObjectKind::Container,
                        name: name.to_string(),
                    });
                }
                let reason = "registered; its runner has not joined yet";
                let mut container =
                    self.blank_container(*id, name.clone(), ContainerState::Registered, reason);
                container.labels.operator = labels.clone();
                self.insert_container(container);
                Ok(Outcome::Enrolled(*id))
            }
            ContainerCommand::Connect { .. } => self.connect(command),
            ContainerCommand::Judge { .. } => self.judge(command),
            ContainerCommand::Leave { id, boot } => {
                let known = self.known_container(*id)?;
                if known.boot == 0 || known.boot != *boot {
                    return Err(Rejection::Busy(format!(
                        "this process is not the current runner of container {id}"
                    )));
                }
                self.bury(&known, ContainerState::Stopped, self.reasons().runner_shut_down());
                Ok(Outcome::Done)
            }
            ContainerCommand::Observe { engine, as_of, found } => self.observe(*engine, *as_of, found),
            ContainerCommand::Remove { id, condition } => self.remove_container(*id, condition),
            ContainerCommand::Cordon {
                id,
                reason,
                condition,
            } => self.cordon(*id, Some(reason), condition),
            ContainerCommand::Uncordon { id, condition } => self.cordon(*id, None, condition),
            ContainerCommand::Assess { id, boot, assessment } => self.assess(*id, *boot, assessment),
            ContainerCommand::Approve { .. } => self.approve(command),
            ContainerCommand::Adopt { .. } => self.adopt(command),
            ContainerCommand::Expose { id, boot, rival } => self.expose(*id, *boot, *rival),
            ContainerCommand::Label {
                id,
                labels,
                condition,
            } => self.label(*id, labels, condition),
            ContainerCommand::Forget { ids, after } => self.forget_stopped(ids, *after),
            ContainerCommand::Locate {
                id,
                boot,
                engine_container,
                answer,
            } => self.locate(*id, *boot, engine_container, answer),
            ContainerCommand::Limit { .. } => self.limit(command),
            ContainerCommand::CutOff { id, boot, reason } => self.cut_off(*id, *boot, reason),
            ContainerCommand::PinRunner { id, key, ca } => self.pin_runner(*id, *key, *ca),
            ContainerCommand::Quarantine { id } => self.quarantine(*id),
        }
    }

    fn connect(&mut self, command: &ContainerCommand) -> Decision {
        let ContainerCommand::Connect {
            id,
            boot,
            manager,
            address,
            engine_container,
            labels,
            capabilities,
            resources,
            start,
            as_of,
        } = command
        else {
            return Ok(Outcome::Done);
        };
        let known = self.known_container(*id)?;
        if *boot == 0 {
            return Err(Rejection::Refused(
                "the runner sent 0 as its boot id (the number that identifies each start of a runner); it must be nonzero".into(),
            ));
        }
        let asking = SessionRequest {
            boot: *boot,
            start,
            manager: *manager,
            address,
            as_of: *as_of,
        };
        match asking.admission(&known)? {
            Admission::Opens => {}
            Admission::Open => return Ok(Outcome::Done),
            Admission::Waits => return Ok(self.let_wait(&known, &asking)),
            Admission::Refused => return Ok(self.refuse_start(&known, &asking)),
        }
        let restarted = known.boot != *boot;
        let mut open = (*known).clone();
        open.state = ContainerState::Ready;
        open.reason = self.reasons().runner_connected().into();
        open.fenced = false;
        open.silent_since = 0;
        if restarted {
            open.boot = *boot;
            open.started = self.revision;
            open.assessment = None;
            open.cut_off = None;
            open.drain.take_if(|_| self.drain_ends_with_restart(&known));
        }
        open.starts = IncarnationRecord {
            last: *boot,
            number: open.started,
            shown: *start,
            refused: known.starts.refused,
            ..IncarnationRecord::default()
        };
        open.connected = self.revision;
        open.manager = Some(*manager);
        open.enrolled = true;
        open.fingerprint = None;
        if let Some(token) = open.invited.take() {
            self.join_tokens.remove(&token);
        }
        open.address = Some(bounded(address));
        // Another start may run elsewhere, in no container that it knows of. Of the first one it was found out when it joined.
        let moved = known.starts.last != 0 && known.starts.last != *boot;
        let theirs = engine_id(engine_container.as_ref());
        if moved || theirs.is_some() {
            locate::claim(&mut open, theirs, moved, self.reasons());
        }
        open.labels.runner = labels.without_own();
        open.capabilities = Capabilities {
            platform: bounded(&capabilities.platform),
            runner: bounded(&capabilities.runner),
        };
        open.resources = *resources;
        adopt::connected(&mut open, self.reasons());
        self.replace_container(&known, open);
        if restarted {
            self.note_runner_restart(*id);
            self.end_engine_drain(known.offered_engine);
        }
        Ok(Outcome::Done)
    }

    fn remove_container(&mut self, id: ContainerId, condition: &Precondition) -> Decision {
        let known = self.known_container(id)?;
        condition.check(Some(known.version))?;
        let agents = self.placed(id).map_or(0, |p| p.placements.len());
        if agents > 0 {
            return Err(Rejection::Busy(format!(
                "container `{}` still has {agents} agents: drain it first, or stop or delete them",
                known.name
            )));
        }
        let engine = self.engine_of_worker(id).cloned();
        if let Some(engine) = &engine {
            self.check_engine_is_idle(engine)?;
        }
        self.drop_container(&known);
        if let Some(engine) = &engine {
            self.remove_engine(engine);
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn blank_container(
        &self,
        id: ContainerId,
        name: Name,
        state: ContainerState,
        reason: &str,
    ) -> Container {
        Container {
            id,
            name,
            state,
            since: self.now,
            reason: reason.to_owned(),
            fenced: false,
            cordoned: None,
            drain: None,
            silent_since: 0,
            engine: None,
            engine_container: None,
            engine_claim: None,
            engine_name: None,
            address: None,
            fingerprint: None,
            invited: None,
            image: None,
            networks: Networks::default(),
            health: HealthStatus::Unchecked,
            labels: ContainerLabels::default(),
            capabilities: Capabilities::default(),
            resources: Resources::default(),
            bounds: CapacityBounds::default(),
            assessment: None,
            adoption: None,
            enrolled: false,
            boot: 0,
            started: 0,
            connected: 0,
            manager: None,
            starts: IncarnationRecord::default(),
            cloned: None,
            cut_off: None,
            joined_with: None,
            may_add_engine: false,
            offered_engine: None,
            version: self.revision,
            registered_at: self.now,
            outages: 0,
        }
    }

    pub(crate) fn known_container(&self, id: ContainerId) -> Result<Arc<Container>, Rejection> {
        self.containers
            .get(&id)
            .cloned()
            .ok_or_else(|| Rejection::NotFound {
                kind: ObjectKind::Container,
                name: id.to_string(),
            })
    }

    pub(crate) fn insert_container(&mut self, mut container: Container) -> Arc<Container> {
        container.version = self.revision;
        let before = self.containers.get(&container.id);
        if before.is_none_or(|before| before.state != container.state) {
            container.since = self.now;
        }
        if let Some(before) = before.filter(|_| self.is_v5()) {
            count_outage(before, &mut container, self.now);
        }
        self.index.note_container(&container);
        let container = Arc::new(container);
        self.containers.insert(container.id, container.clone());
        container
    }

    pub(crate) fn replace_container(&mut self, old: &Arc<Container>, new: Container) -> Arc<Container> {
        if new.fenced && !old.fenced && self.has_only_copy(old) {
            self.keep_pool_container(old);
        }
        self.index.forget_container(old);
        self.drop_adoption_token(old, new.adoption.as_ref());
        // The placements of a fenced container are about to end.
        if self.is_v3() && old.state != new.state && !new.fenced {
            self.note_responsiveness(new.id, new.state != ContainerState::Ready);
        }
        self.insert_container(new)
    }

    pub(crate) fn drop_container(&mut self, old: &Arc<Container>) {
        self.index.forget_container(old);
        // Without its record the token would be good for any name.
        if let Some(token) = old.invited {
            self.join_tokens.remove(&token);
        }
        self.drop_adoption_token(old, None);
        self.containers.remove(&old.id);
        self.runner_pins.remove(&old.id);
        self.tenants.remove(&old.id);
    }

    /// A container by id.
    pub fn container(&self, id: ContainerId) -> Option<&Arc<Container>> {
        self.containers.get(&id)
    }

    /// A container by name or id.
    pub fn find_container(&self, name_or_id: &str) -> Option<&Arc<Container>> {
        let id = match self.index.container_names.get(name_or_id) {
            Some(id) => *id,
            None => name_or_id.parse().ok()?,
        };
        self.containers.get(&id)
    }

    /// Containers by id, from after `after` on.
    pub fn containers(&self, after: Option<ContainerId>) -> impl Iterator<Item = &Arc<Container>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.containers
            .range((from, Bound::Unbounded))
            .map(|(_, container)| container)
    }

    /// The placements in a container, if there are any.
    pub fn placed(&self, id: ContainerId) -> Option<&Placed> {
        self.index.placed.get(&id)
    }
}

/// Counts a change of state by which a container loses its replicas.
fn count_outage(before: &Container, after: &mut Container, now: Timestamp) {
    use ContainerState::{Lost, Ready, Stopped, Suspect};
    if before.state == Ready && after.state != Ready && now.since(before.since) >= RETURN_MEMORY {
        after.outages = 0;
    }
    if matches!((before.state, after.state), (Ready | Suspect, Lost | Stopped)) {
        after.outages = after.outages.saturating_add(1);
    }
}

/// The record without a runner, in a state that waits for another one: nothing that the last one said, and
/// nothing of the token that it had joined with, is true of that.
pub(crate) fn vacant(known: &Container, state: ContainerState, reason: &str) -> Container {
    Container {
        state,
        reason: reason.to_owned(),
        fenced: false,
        boot: 0,
        started: 0,
        connected: 0,
        manager: None,
        silent_since: 0,
        engine_claim: None,
        address: None,
        labels: ContainerLabels {
            token: Labels::default(),
            runner: Labels::default(),
            ..known.labels.clone()
        },
        capabilities: Capabilities::default(),
        resources: Resources::default(),
        bounds: known.bounds.of_operator(),
        assessment: None,
        ..known.clone()
    }
}
