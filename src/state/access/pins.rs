//! The pinned keys of managers and runners, and the readmission of runners whose certificates have expired.
//!
//! A known manager or runner is identified by its key, because anyone with the CA's key can make a certificate.

use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection},
    model::{
        Container, ContainerId, IncarnationClaim, KeyFingerprint, ManagerId, ManagerPin, READMIT_SETTING,
        RunnerPin,
    },
};

impl State {
    /// One that is told late must not bring a removed manager back, and no other one may take its key over.
    pub(crate) fn pin_manager(&mut self, id: ManagerId, key: KeyFingerprint) -> Decision {
        if self.manager_pin(id).retired {
            return Err(Rejection::Refused(format!("manager {id} was removed")));
        }
        let known = |pin: &ManagerPin| pin.key == Some(key);
        if let Some((other, _)) = self
            .manager_pins
            .iter()
            .find(|(other, pin)| **other != id && known(pin))
        {
            let why =
                format!("manager {id} has the same key as manager {other}: each manager needs its own key");
            return Err(Rejection::Refused(why));
        }
        let pin = ManagerPin {
            key: Some(key),
            retired: false,
        };
        self.manager_pins.insert(id, pin);
        Ok(Outcome::Done)
    }

    /// An id never has another key: who takes a record over gets another id.
    pub(crate) fn pin_runner(&mut self, id: ContainerId, key: KeyFingerprint, ca: [u8; 32]) -> Decision {
        let container = self.known_container(id)?;
        if self.runner_pins.get(&id).is_some_and(|known| known.key != key) {
            let why = format!(
                "container `{}` is registered with a different key",
                container.name
            );
            return Err(Rejection::Refused(why));
        }
        let pin = RunnerPin {
            key,
            ca,
            quarantined: false,
        };
        match self.runner_pins.insert(id, pin) {
            None => self.note_worker_for_backups(&container),
            // The quarantine predates the setting, or an older copy caused it. An operator's own cordon stays.
            Some(before)
                if before.quarantined
                    && self.readmits_by_key()
                    && container.cordoned.as_deref() == Some(self.reasons().runner_quarantined()) =>
            {
                return self.cordon(id, None, &Precondition::Any);
            }
            Some(_) => {}
        }
        Ok(Outcome::Done)
    }

    /// Whether runners with expired certificates may return without an operator.
    pub fn readmits_by_key(&self) -> bool {
        self.is_v4()
            && matches!(self.settings.values.get(READMIT_SETTING), Some(Some(value)) if value == "auto")
    }

    /// Whether a runner process is the last one that was admitted for a container, or directly succeeds it.
    pub fn is_latest_start(&self, container: &Container, boot: u64, start: &IncarnationClaim) -> bool {
        let starts = &container.starts;
        // The last process may have exited before it stored its number.
        let has_claim = start.claim != 0 && start.claim == starts.shown.claim;
        // A recovered cluster does not know the numbers that were assigned after its backup.
        let is_after_backup = (starts.number..self.recovered).contains(&start.after);
        let follows = starts.last == 0 || start.after == starts.number || has_claim || is_after_backup;
        boot != starts.refused && (boot == starts.last || follows)
    }

    /// Cordons the container of a runner whose certificate has expired, until an operator readmits it.
    pub(crate) fn quarantine(&mut self, id: ContainerId) -> Decision {
        let known = self.known_container(id)?;
        let Some(pin) = self.runner_pins.get(&id).copied() else {
            let why = format!("no key is registered for container `{}`", known.name);
            return Err(Rejection::Refused(why));
        };
        let quarantined = true;
        self.runner_pins.insert(id, RunnerPin { quarantined, ..pin });
        if known.cordoned.is_none() {
            let mut cordoned = (*known).clone();
            cordoned.cordoned = Some(self.reasons().runner_quarantined().into());
            self.replace_container(&known, cordoned);
        }
        Ok(Outcome::Done)
    }

    /// What tells this manager from whoever else comes under its id.
    pub fn manager_pin(&self, id: ManagerId) -> ManagerPin {
        self.manager_pins.get(&id).copied().unwrap_or_default()
    }

    /// What tells the runner of this container from others, once it has connected.
    pub fn runner_pin(&self, id: ContainerId) -> Option<RunnerPin> {
        self.runner_pins.get(&id).copied()
    }
}
