//! What engines tell of their containers.
//!
//! News is older than the entry that carries it: a container that was dead when the engine looked
//! may have been started again since. A report of death therefore names the revision that was
//! applied before the engine looked (`as_of`), and only ends a start of the runner that had connected
//! by then: that process was alive before and its container dead after, so it is dead for certain.
//!
//! Only an engine's answer about the very container is such a report. That a list does not show it running ends
//! nothing that has a runner, unless that one is fenced: whether it is alive its heartbeats tell.

use std::sync::Arc;

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{Outcome, Rejection},
    containers::container::vacant,
    model::{
        Container, ContainerState, EngineId, EngineRef, ObjectKind, ObservedContainer, ObservedState,
        Revision,
    },
};

impl State {
    /// Whether what an engine tells would change anything: most of a resync does not, and then
    /// nothing needs to be written.
    pub fn observation_matters(&self, engine: EngineId, as_of: Revision, one: &ObservedContainer) -> bool {
        let mut trial = self.clone();
        trial.observe_one(engine, as_of, one);
        !trial.containers.ptr_eq(&self.containers)
    }

    pub(crate) fn observe(
        &mut self,
        engine: EngineId,
        as_of: Revision,
        found: &[ObservedContainer],
    ) -> Decision {
        if !self.engines.contains_key(&engine) {
            return Err(Rejection::NotFound {
                kind: ObjectKind::Engine,
                name: engine.to_string(),
            });
        }
        for one in found {
            self.observe_one(engine, as_of, one);
        }
        Ok(Outcome::Done)
    }

    fn observe_one(&mut self, engine: EngineId, as_of: Revision, one: &ObservedContainer) {
        let report = self.with_trusted_labels(engine, one);
        let one = &*report;
        let known = self.index.engine_containers.get(&one.container);
        match known.and_then(|id| self.containers.get(id)).cloned() {
            Some(known) if !self.may_report_on(engine, &known) => {}
            Some(known) => self.observe_known(known, engine, as_of, one),
            None if matches!(one.state, ObservedState::Dead | ObservedState::NotRunning) => {}
            None if self.is_strange_to_pools(engine, one) => {}
            None => self.observe_new(engine, one),
        }
    }

    fn observe_known(
        &mut self,
        known: Arc<Container>,
        engine: EngineId,
        as_of: Revision,
        one: &ObservedContainer,
    ) {
        // The same engine may be watched twice, and another one may lie: the first to tell is believed.
        if known.engine.as_ref().is_some_and(|place| place.engine != engine) {
            return;
        }
        let unproven = one.state == ObservedState::NotRunning && !planted!(AbsenceTakenAsProof);
        if unproven && known.boot != 0 && !known.fenced {
            return;
        }
        let mut met = (*known).clone();
        take_word(&mut met, engine, one);
        met.name = self.name_on_engine(engine, one, Some(&known)).unwrap_or(met.name);
        let known = if met == *known {
            known
        } else {
            self.replace_container(&known, met)
        };
        match one.state {
            ObservedState::Dead | ObservedState::NotRunning if known.started <= as_of => {
                let end = if one.in_order {
                    ContainerState::Stopped
                } else {
                    ContainerState::Lost
                };
                self.bury(
                    &known,
                    end,
                    &format!("its engine reports it {}", bounded(&one.detail)),
                );
            }
            ObservedState::Paused if known.state == ContainerState::Ready => {
                self.set_container(
                    &known,
                    ContainerState::Suspect,
                    false,
                    "its engine reports it paused",
                );
            }
            ObservedState::Dead
            | ObservedState::NotRunning
            | ObservedState::Paused
            | ObservedState::Running => {}
        }
    }

    fn observe_new(&mut self, engine: EngineId, one: &ObservedContainer) {
        let named = self.index.container_names.get(&one.name);
        let named = named.and_then(|id| self.containers.get(id)).cloned();
        if let Some(old) = named.filter(|old| awaits(old, engine) && self.may_report_on(engine, old)) {
            let reason = "found on its engine; its runner has not joined yet";
            let mut again = vacant(&old, ContainerState::Registered, reason);
            again.adoption = None;
            again.leave_engine();
            take_word(&mut again, engine, one);
            self.replace_container(&old, again);
            return;
        }
        // Both ids can only meet by chance; the next resync brings another one. Over the bound, the rest of
        // what the engine tells still counts, deaths above all.
        if self.containers.contains_key(&one.id) || self.room_for_container().is_err() {
            return;
        }
        let Some(name) = self.name_on_engine(engine, one, None) else {
            return;
        };
        let reason = "found on an engine; its runner has not joined yet";
        let mut container = self.blank_container(one.id, name, ContainerState::Candidate, reason);
        take_word(&mut container, engine, one);
        self.inherit_from_worker(engine, &mut container);
        self.insert_container(container);
    }

    /// After an engine was removed: its candidates go, its containers no longer belong to it.
    pub(super) fn forget_candidates(&mut self, engine: EngineId) {
        let of_engine = |c: &&Arc<Container>| c.engine.as_ref().is_some_and(|e| e.engine == engine);
        let members: Vec<_> = self.containers.values().filter(of_engine).cloned().collect();
        for known in members {
            if known.state == ContainerState::Candidate {
                self.drop_container(&known);
            } else {
                let mut left = (*known).clone();
                left.leave_engine();
                self.replace_container(&known, left);
            }
        }
    }
}

/// Whether a container found under a record's name is the one the record waits for: an operator
/// registered the name for whoever comes, or the container that had it is proven dead. One that only fell silent
/// may have been renamed, and come back; and one of another engine may be started again there.
fn awaits(old: &Container, engine: EngineId) -> bool {
    let here = old.engine.as_ref().is_none_or(|place| place.engine == engine);
    is_promised(old) || old.fenced && old.boot == 0 && here
}

/// Whether an operator registered it for whoever comes under its name, and nobody has.
pub(crate) fn is_promised(known: &Container) -> bool {
    known.state == ContainerState::Registered && !known.enrolled && known.engine_container.is_none()
}

/// Takes an engine's word for what it alone can tell, in place of what it told before. Networks and health stay
/// where this news says nothing of them.
fn take_word(container: &mut Container, engine: EngineId, one: &ObservedContainer) {
    container.engine = Some(EngineRef {
        engine,
        container: one.container.clone(),
    });
    container.engine_container = Some(one.container.clone());
    container.engine_name = Some(one.name.clone());
    container.image = Some(bounded(&one.image));
    if let Some(networks) = &one.networks {
        container.networks = networks.clone();
    }
    container.health = one.health.unwrap_or(container.health);
    container.labels.engine = one.labels.clone();
    container.labels.left_out = one.labels_left_out;
}
