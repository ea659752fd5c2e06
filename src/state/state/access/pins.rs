//! By which keys managers and runners are known.
//!
//! Whoever has a certificate of the cluster is let in by its key, once that is known: a certificate alone can be made by
//! whoever has got hold of the CA's key.

use crate::{
    command::{Outcome, Rejection},
    model::{ContainerId, KeyFingerprint, ManagerId, ManagerPin, RunnerPin},
    state::{Decision, State},
};

impl State {
    /// One that is told late must not bring a removed manager back, and no other one may take its key over.
    pub(in crate::state) fn pin_manager(&mut self, id: ManagerId, key: KeyFingerprint) -> Decision {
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
    pub(in crate::state) fn pin_runner(
        &mut self,
        id: ContainerId,
        key: KeyFingerprint,
        ca: [u8; 32],
    ) -> Decision {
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
        if self.runner_pins.insert(id, pin).is_none() {
            self.note_worker_for_backups(&container);
        }
        Ok(Outcome::Done)
    }

    /// A runner has come with a certificate that had ended: it waits until an operator takes the cordon away.
    pub(in crate::state) fn quarantine(&mut self, id: ContainerId) -> Decision {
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
