//! Configs: put, delete, read.

use std::{ops::Bound, sync::Arc};

use crate::{
    Decision, State,
    cluster::quota::{Shared, config_size},
    command::{ConfigCommand, Outcome, Precondition, Rejection},
    model::{Config, Name, ObjectKind},
};

impl State {
    pub(crate) fn decide_config(&mut self, command: &ConfigCommand) -> Decision {
        match command {
            ConfigCommand::Put {
                name,
                content_type,
                value,
                condition,
            } => {
                let old = self.configs.get(name).cloned();
                condition.check(old.as_ref().map(|c| c.version))?;
                let same = old.as_ref().filter(|old| self.is_v2() && old.value == *value);
                let config = Config {
                    name: name.clone(),
                    content_type: content_type.clone(),
                    value: value.clone(),
                    version: self.revision,
                    created: old.as_ref().map_or(self.revision, |c| c.created),
                    updated_at: self.now,
                    unchanged_since: same.map(|old| old.unchanged_since.unwrap_or(old.version)),
                };
                let (before, after) = (old.as_deref().map_or(0, config_size), config_size(&config));
                if self.is_v4() {
                    self.check_blob_quota(name, before, after)?;
                    self.check_share(name, Shared::ConfigBytes, after.saturating_sub(before))?;
                }
                self.config_bytes = self.config_bytes_after(before, after)?;
                self.count_config(name, old.as_deref(), Some(&config));
                self.configs.insert(name.clone(), Arc::new(config));
                Ok(Outcome::ConfigPut {
                    created: old.is_none(),
                })
            }
            ConfigCommand::Delete { name, condition } => self.delete_config(name, condition),
        }
    }

    fn delete_config(&mut self, name: &Name, condition: &Precondition) -> Decision {
        let old = self.configs.get(name).cloned();
        condition.check(old.as_ref().map(|c| c.version))?;
        let old = old.ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Config,
            name: name.to_string(),
        })?;
        self.config_bytes -= config_size(&old);
        self.count_config(name, Some(&old), None);
        self.configs.remove(name);
        Ok(Outcome::Done)
    }

    /// A config by name.
    pub fn config(&self, name: &str) -> Option<&Arc<Config>> {
        self.configs.get(name)
    }

    /// Configs by name, from after `after` on.
    pub fn configs(&self, after: Option<&Name>) -> impl Iterator<Item = &Arc<Config>> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(name.clone()));
        self.configs
            .range((from, Bound::Unbounded))
            .map(|(_, config)| config)
    }

    pub(crate) fn config_bytes_counted(&self) -> u64 {
        self.configs.values().map(|c| config_size(c)).sum()
    }
}
