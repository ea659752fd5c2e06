//! Engines: add, remove, state.

use std::sync::Arc;

use crate::{
    Decision, State,
    cluster::quota::{MAX_ENGINES, bounded, room},
    command::{EngineCommand, Outcome, Rejection},
    model::{ContainerId, Engine, EngineId, EngineState, EngineUrl, ManagerId, Name, ObjectKind},
};

impl State {
    pub(crate) fn decide_engine(&mut self, command: &EngineCommand) -> Decision {
        match command {
            EngineCommand::Add { id, name, url } => self.add_engine(*id, name, url, None, None),
            EngineCommand::AddSocket {
                id,
                name,
                url,
                manager,
            } => self.add_engine(*id, name, url, Some(*manager), None),
            EngineCommand::Offer {
                id,
                runner,
                boot,
                url,
            } => self.offer_engine(*id, *runner, *boot, url),
            EngineCommand::Remove { id, condition } => {
                let engine = self.known_engine(*id)?;
                condition.check(Some(engine.version))?;
                if engine.runner.is_some() {
                    self.check_engine_is_idle(&engine)?;
                }
                self.remove_engine(&engine);
                Ok(Outcome::Done)
            }
            EngineCommand::SetState { id, state, reason } => {
                let engine = self.known_engine(*id)?;
                if engine.state == *state && engine.reason == *reason {
                    return Ok(Outcome::Done);
                }
                let changed = Engine {
                    state: *state,
                    reason: bounded(reason),
                    version: self.revision,
                    ..(*engine).clone()
                };
                self.engines.insert(*id, Arc::new(changed));
                Ok(Outcome::Done)
            }
            EngineCommand::Identify { id, own_id } => self.identify_engine(*id, own_id),
        }
    }

    pub(crate) fn remove_engine(&mut self, engine: &Engine) {
        if engine.runner.is_some() {
            self.release_worker_containers(engine.id);
            self.set_offered_engine(engine.runner, None);
        }
        self.index.engine_names.remove(&engine.name);
        self.engines.remove(&engine.id);
        self.forget_candidates(engine.id);
    }

    /// Adds an engine at `url`. A Unix socket is on the machine of `manager` or of `runner`.
    pub(super) fn add_engine(
        &mut self,
        id: EngineId,
        name: &Name,
        url: &EngineUrl,
        manager: Option<ManagerId>,
        runner: Option<ContainerId>,
    ) -> Decision {
        room(self.engines.len(), MAX_ENGINES, ObjectKind::Engine)?;
        let exists = |name: String| {
            Err(Rejection::Exists {
                kind: ObjectKind::Engine,
                name,
            })
        };
        if self.index.engine_names.contains_key(name) || self.engines.contains_key(&id) {
            return exists(name.to_string());
        }
        let there =
            |other: &&Arc<Engine>| (&other.url, other.manager, other.runner) == (url, manager, runner);
        if let Some(other) = self.engines.values().find(there) {
            return exists(format!("{} ({url})", other.name));
        }
        let engine = Engine {
            id,
            name: name.clone(),
            url: url.clone(),
            own_id: None,
            manager,
            runner,
            state: EngineState::Unknown,
            reason: "added; not reached yet".into(),
            version: self.revision,
            added_at: self.now,
        };
        self.index.engine_names.insert(name.clone(), id);
        self.engines.insert(id, Arc::new(engine));
        Ok(Outcome::EngineAdded(id))
    }

    /// The first to be met is the engine that is meant, for as long as its record lives.
    fn identify_engine(&mut self, id: EngineId, own_id: &str) -> Decision {
        let engine = self.known_engine(id)?;
        match &engine.own_id {
            Some(known) if known == own_id => Ok(Outcome::Done),
            Some(known) => Err(Rejection::Busy(format!(
                "engine `{}` was first seen with the id {known}, but now reports {own_id}",
                engine.name
            ))),
            None => {
                let met = Engine {
                    own_id: Some(bounded(own_id)),
                    version: self.revision,
                    ..(*engine).clone()
                };
                self.engines.insert(id, Arc::new(met));
                Ok(Outcome::Done)
            }
        }
    }

    fn known_engine(&self, id: EngineId) -> Result<Arc<Engine>, Rejection> {
        self.engines.get(&id).cloned().ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Engine,
            name: id.to_string(),
        })
    }

    /// An engine by id.
    pub fn engine(&self, id: EngineId) -> Option<&Arc<Engine>> {
        self.engines.get(&id)
    }

    /// An engine by name or id.
    pub fn find_engine(&self, name_or_id: &str) -> Option<&Arc<Engine>> {
        let id = match self.index.engine_names.get(name_or_id) {
            Some(id) => *id,
            None => name_or_id.parse().ok()?,
        };
        self.engines.get(&id)
    }

    /// All engines, by id.
    pub fn engines(&self) -> impl Iterator<Item = &Arc<Engine>> {
        self.engines.values()
    }
}
