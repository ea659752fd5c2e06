//! What follows for agents when a config or secret changes that they name.

use std::sync::Arc;

use crate::{
    State,
    command::{Command, ConfigCommand, Outcome},
    model::{Agent, AgentId, AgentKind, AgentState, ChangePolicy, InputKey, Revision},
};

impl State {
    /// The agents whose specs name an input.
    pub fn readers<'a>(&'a self, key: &InputKey) -> impl Iterator<Item = &'a Arc<Agent>> + use<'a> {
        let all = (key.clone(), AgentId(0))..=(key.clone(), AgentId(u64::MAX));
        self.index
            .readers
            .range(all)
            .filter_map(|(_, id)| self.agents.get(id))
    }

    /// The revision at which an input got its value, if it exists.
    pub fn input_version(&self, key: &InputKey) -> Option<Revision> {
        match key {
            InputKey::Config(name) => self
                .config(name)
                .map(|config| config.unchanged_since.unwrap_or(config.version)),
            InputKey::Secret(name) => self
                .secret(name)
                .map(|secret| secret.unchanged_since.unwrap_or(secret.version)),
        }
    }

    /// Tells the readers of a config that was put. Most configs have none, and cost one look-up.
    pub(crate) fn config_changed(&mut self, command: &Command) {
        if let Command::Config(ConfigCommand::Put { name, .. }) = command
            && !self.index.readers.is_empty()
            && let key = InputKey::Config(name.clone())
            && self.readers(&key).next().is_some()
        {
            // Nothing in it is ever rejected.
            let _ = self.compare(command, |state| {
                state.input_changed(&key);
                Ok(Outcome::Done)
            });
        }
    }

    /// Gets a new value to the agents that name it. A put of the same value does nothing.
    pub(super) fn input_changed(&mut self, key: &InputKey) {
        if self.input_version(key) != Some(self.revision) {
            return;
        }
        for agent in self.readers(key).cloned().collect::<Vec<_>>() {
            // A new version of a placement makes its session look at what its runner has.
            for placement in self.placements_of(agent.id).cloned().collect::<Vec<_>>() {
                self.replace_placement(&placement, (*placement).clone());
            }
            // The value may be what it crashed of.
            self.revive(agent.id, |state| state == AgentState::CrashLoop);
            let mut inputs = agent.spec.inputs();
            let restarts =
                inputs.any(|(named, how)| named == *key && how.on_change() == ChangePolicy::Restart);
            // A job finishes with the values that it began with.
            if restarts && agent.spec.kind == AgentKind::Service {
                self.restart(agent.id, &format!("{key} has changed"));
            }
        }
    }
}
