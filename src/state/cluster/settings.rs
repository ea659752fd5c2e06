//! The cluster's settings, and system secrets: sealed values of the managers, which agents and API clients cannot read.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection},
    model::{ClusterSettings, Name, Revision, SUSPENDED_SETTING, Sealed, Secret, SettingChange, Suspended},
};

impl State {
    pub(super) fn change_settings(
        &mut self,
        changes: &BTreeMap<Name, SettingChange>,
        condition: &Precondition,
    ) -> Decision {
        condition.check(Some(self.settings.version))?;
        for change in changes.values() {
            if let SettingChange::Secret(sealed) = change {
                self.readable(sealed)?;
            }
        }
        let mut values = self.settings.values.clone();
        for (key, change) in changes {
            if values.remove(key.as_str()) == Some(None) {
                self.remove_system_secret(key);
            }
            match change {
                SettingChange::Unset => {}
                SettingChange::Plain(text) => {
                    values.insert(key.to_string(), Some(text.clone()));
                }
                SettingChange::Secret(sealed) => {
                    self.put_system_secret(key, sealed)?;
                    values.insert(key.to_string(), None);
                }
            }
        }
        self.settings = Arc::new(ClusterSettings {
            values,
            version: self.revision,
        });
        Ok(Outcome::Done)
    }

    /// Stores a system secret. It is rejected, without any change, if its key was dropped after it was sealed.
    pub(crate) fn put_system_secret(&mut self, name: &Name, sealed: &Sealed) -> Result<(), Rejection> {
        let secret = Secret {
            sealed: self.readable(sealed)?,
            name: name.clone(),
            version: self.revision,
            updated_at: self.now,
            unchanged_since: None,
        };
        self.system_secrets.insert(name.clone(), Arc::new(secret));
        Ok(())
    }

    pub(crate) fn remove_system_secret(&mut self, name: &Name) {
        self.system_secrets.remove(name);
    }

    pub(super) fn reseal_system_secret(
        &mut self,
        name: &Name,
        version: Revision,
        sealed: &Sealed,
    ) -> Decision {
        let known = self.system_secrets.get(name);
        let Some(known) = known.filter(|known| known.version == version) else {
            let current = known.map(|known| known.version);
            return Err(Rejection::Condition { current });
        };
        let secret = Secret {
            sealed: self.readable(sealed)?,
            ..Secret::clone(known)
        };
        self.system_secrets.insert(name.clone(), Arc::new(secret));
        Ok(Outcome::Done)
    }

    /// Suspends all that it shares with its original, in a state that is being restored, and that no manager has loaded yet.
    pub fn suspend_at_restore(&mut self) {
        let words = Suspended::ALL.map(Suspended::word);
        let settings = Arc::make_mut(&mut self.settings);
        settings
            .values
            .insert(SUSPENDED_SETTING.to_owned(), Some(words.join(",")));
        settings.version = self.revision;
    }

    pub fn settings(&self) -> &Arc<ClusterSettings> {
        &self.settings
    }

    pub fn system_secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.system_secrets.get(name)
    }

    pub fn system_secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.system_secrets.values()
    }
}
