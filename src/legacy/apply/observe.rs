//! Observations of engines, as `0d13ebb` applied them.

use std::sync::Arc;

use super::{
    Decision, State,
    container::vacant,
    quota::{MAX_CONTAINERS, bounded},
};
use crate::{
    command::{Kind, Outcome, Rejection},
    model::{Container, ContainerState, EngineId, EngineRef, Found, Labels, Name, ObservedState, Revision},
};
const DIGITS: usize = 8;

impl State {
    pub(super) fn observe(&mut self, engine: EngineId, as_of: Revision, found: &[Found]) -> Decision {
        if !self.engines.contains_key(&engine) {
            return Err(Rejection::NotFound {
                kind: Kind::Engine,
                name: engine.to_string(),
            });
        }
        for one in found {
            self.observe_one(engine, as_of, one);
        }
        Ok(Outcome::Done)
    }

    fn observe_one(&mut self, engine: EngineId, as_of: Revision, one: &Found) {
        let known = self.index.engine_containers.get(&one.container);
        match known.and_then(|id| self.containers.get(id)).cloned() {
            Some(known) => self.observe_known(known, engine, as_of, one),
            None if one.state == ObservedState::Dead => {}
            None => self.observe_new(engine, one),
        }
    }

    fn observe_known(&mut self, known: Arc<Container>, engine: EngineId, as_of: Revision, one: &Found) {
        if known.engine.as_ref().is_some_and(|place| place.engine != engine) {
            return;
        }
        let mut met = (*known).clone();
        met.engine = Some(EngineRef {
            engine,
            container: one.container.clone(),
        });
        met.image = Some(bounded(&one.image));
        met.labels = Labels::merged(&one.labels, &known.labels);
        if let Some(networks) = &one.networks {
            met.networks = networks.clone();
        }
        met.health = one.health.unwrap_or(met.health);
        let known = if met == *known {
            known
        } else {
            self.replace_container(&known, met)
        };
        match one.state {
            ObservedState::Dead if known.started <= as_of => {
                self.bury(&known, &format!("its engine reports it {}", bounded(&one.detail)));
            }
            ObservedState::Paused if known.state == ContainerState::Ready => {
                self.set_container(
                    &known,
                    ContainerState::Suspect,
                    false,
                    "its engine reports it paused",
                );
            }
            _ => {}
        }
    }

    fn observe_new(&mut self, engine: EngineId, one: &Found) {
        let place = EngineRef {
            engine,
            container: one.container.clone(),
        };
        let named = self
            .index
            .container_names
            .get(&one.name)
            .and_then(|id| self.containers.get(id))
            .cloned();
        if let Some(old) = named.as_ref().filter(|old| awaits(old)) {
            let reason = "found on its engine; its runner has not joined yet";
            let labels = if old.fenced {
                Labels::merged(&old.labels, &one.labels)
            } else {
                Labels::merged(&one.labels, &old.labels)
            };
            let again = Container {
                engine: Some(place),
                engine_container: Some(one.container.clone()),
                image: Some(bounded(&one.image)),
                networks: one.networks.clone().unwrap_or_default(),
                health: one.health.unwrap_or_default(),
                adoption: None,
                labels,
                ..vacant(old, ContainerState::Registered, reason)
            };
            self.replace_container(old, again);
            return;
        }
        let name = if named.is_some() {
            distinct(&one.name, &one.container, DIGITS).unwrap_or_else(|| one.name.clone())
        } else {
            one.name.clone()
        };
        let taken = self.containers.contains_key(&one.id) || self.index.container_names.contains_key(&name);
        if taken || self.containers.len() >= MAX_CONTAINERS {
            return;
        }
        let reason = "found on an engine; its runner has not joined yet";
        let mut container = self.blank_container(one.id, name, ContainerState::Candidate, reason);
        container.engine = Some(place);
        container.engine_container = Some(one.container.clone());
        container.image = Some(bounded(&one.image));
        container.networks = one.networks.clone().unwrap_or_default();
        container.health = one.health.unwrap_or_default();
        container.labels = one.labels.clone();
        self.insert_container(container);
    }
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
fn awaits(old: &Container) -> bool {
    let promised = old.state == ContainerState::Registered && !old.enrolled && old.engine_container.is_none();
    promised || old.fenced
}
pub(super) fn distinct(name: &Name, theirs: &str, digits: usize) -> Option<Name> {
    let tail = theirs.chars().filter(char::is_ascii_hexdigit).take(digits);
    let tail = tail.collect::<String>().to_ascii_lowercase();
    let head: String = name.chars().take(58_usize.saturating_sub(digits)).collect();
    format!("{head}-{tail}").parse().ok()
}
