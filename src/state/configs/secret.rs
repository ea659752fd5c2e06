//! Secrets: put, delete, seal again. The state never holds one in the clear.

use std::{ops::Bound, sync::Arc};

use crate::{
    Decision, State,
    cluster::quota::{MAX_SECRETS, Shared, room, secret_size},
    command::{Outcome, Precondition, Rejection, SecretCommand},
    model::{InputKey, Name, ObjectKind, Sealed, Secret},
};

impl State {
    pub(crate) fn decide_secret(&mut self, command: &SecretCommand) -> Decision {
        match command {
            SecretCommand::Put {
                name,
                sealed,
                condition,
            } => self.put_secret(name, sealed, condition),
            SecretCommand::Delete { name, condition } => self.delete_secret(name, condition),
            SecretCommand::Reseal {
                name,
                version,
                sealed,
            } => {
                let known = self.known_secret(name)?;
                if known.version != *version && !planted!(ResealUndoesPut) {
                    let current = Some(known.version);
                    return Err(Rejection::Condition { current });
                }
                let sealed = self.readable(sealed)?;
                self.store_secret(Secret {
                    sealed,
                    ..(*known).clone()
                });
                Ok(Outcome::Done)
            }
        }
    }

    fn put_secret(&mut self, name: &Name, sealed: &Sealed, condition: &Precondition) -> Decision {
        let version = self.secrets.get(name).map(|known| known.version);
        condition.check(version)?;
        if version.is_none() {
            room(self.secrets.len(), MAX_SECRETS, ObjectKind::Secret)?;
            self.check_share(name, Shared::Secrets, 1)?;
        }
        // The proposer sends the stored ciphertext again if the value is the same.
        let same = self
            .secrets
            .get(name)
            .filter(|old| self.is_v2() && old.sealed == *sealed);
        let secret = Secret {
            sealed: self.readable(sealed)?,
            name: name.clone(),
            version: self.revision,
            updated_at: self.now,
            unchanged_since: same.map(|old| old.unchanged_since.unwrap_or(old.version)),
        };
        if self.is_v4() {
            let before = self.secrets.get(name).map_or(0, |old| secret_size(old));
            self.check_blob_quota(name, before, secret_size(&secret))?;
        }
        self.store_secret(secret);
        self.input_changed(&InputKey::Secret(name.clone()));
        Ok(Outcome::Done)
    }

    fn store_secret(&mut self, secret: Secret) {
        let secret = Arc::new(secret);
        let old = self.secrets.insert(secret.name.clone(), secret.clone());
        self.count_secret(&secret.name, old.as_deref(), Some(&secret));
    }

    fn delete_secret(&mut self, name: &Name, condition: &Precondition) -> Decision {
        condition.check(Some(self.known_secret(name)?.version))?;
        if let Some(agent) = self.readers(&InputKey::Secret(name.clone())).next() {
            return Err(Rejection::Busy(format!(
                "agent `{}` uses secret `{name}`: update or delete the agent first",
                agent.spec.name
            )));
        }
        let old = self.secrets.remove(name);
        self.count_secret(name, old.as_deref(), None);
        Ok(Outcome::Done)
    }

    fn known_secret(&self, name: &Name) -> Result<Arc<Secret>, Rejection> {
        self.secrets
            .get(name)
            .cloned()
            .ok_or_else(|| Rejection::NotFound {
                kind: ObjectKind::Secret,
                name: name.to_string(),
            })
    }

    /// Refuses what was sealed with a key that was dropped while the command was on its way.
    pub(crate) fn readable(&self, sealed: &Sealed) -> Result<Sealed, Rejection> {
        let kept = self.authority.cas.iter().any(|ca| ca.fingerprint == sealed.key);
        let replaced = || Rejection::Busy("the cluster's keys were just rotated: try again".into());
        kept.then(|| sealed.clone()).ok_or_else(replaced)
    }

    /// A secret by name.
    pub fn secret(&self, name: &str) -> Option<&Arc<Secret>> {
        self.secrets.get(name)
    }

    /// Secrets by name, from after `after` on.
    pub fn secrets<'a>(&'a self, after: Option<&Name>) -> impl Iterator<Item = &'a Arc<Secret>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(name.clone()));
        self.secrets
            .range((from, Bound::Unbounded))
            .map(|(_, secret)| secret)
    }

    /// Whether a secret is sealed with the cluster's latest key.
    pub fn has_latest_key(&self, secret: &Secret) -> bool {
        self.authority
            .cas
            .last()
            .is_some_and(|ca| ca.fingerprint == secret.sealed.key)
    }

    /// Whether a secret needs the keys that are kept with this CA.
    pub(crate) fn seals_secrets(&self, ca: [u8; 32]) -> bool {
        let mut all = self.secrets.values().chain(self.system_secrets());
        !planted!(SealingKeyDropped) && all.any(|secret| secret.sealed.key == ca)
    }
}
