//! What the runner knows about the saves of one placement: the latest one, why the next one fails, and who waits for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::{
    agents::placement::DesiredPlacement,
    files::{store::marker::Marker, sync::Barrier},
    isolation::account::Account,
    model::{Checkpoint, Revision},
};

#[derive(Debug, Default)]
struct Known {
    /// The epoch and the checkpoint of the last order that was looked at.
    told: (Revision, Option<Checkpoint>),
    latest: Option<Checkpoint>,
    /// A save of formerly kept files without a checkpoint of the local API. To the program, it does not exist.
    hidden: Option<Checkpoint>,
    owner: Option<Account>,
    /// Why saves of the state directory cost more than usual.
    note: Option<String>,
}

/// Shared by everything that saves or restores a placement's files.
pub(crate) struct SaveStatus {
    orders: watch::Receiver<DesiredPlacement>,
    /// Whether this runner holds the connections to published ports.
    can_relay: bool,
    known: Mutex<Known>,
    /// Why the last save of the state directory failed.
    pub unsaved: watch::Sender<Option<String>>,
    barrier: Mutex<Arc<Barrier>>,
}

impl SaveStatus {
    pub(crate) fn new(orders: watch::Receiver<DesiredPlacement>, can_relay: bool) -> Self {
        let unsaved = watch::Sender::default();
        Self {
            orders,
            can_relay,
            known: Mutex::default(),
            barrier: Mutex::new(Barrier::new(unsaved.clone())),
            unsaved,
        }
    }

    /// The barrier of the current process, or of the last one.
    pub(crate) fn barrier(&self) -> Arc<Barrier> {
        self.barrier
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Replaces the barrier before the directory is prepared for another process.
    pub(crate) fn renew_barrier(&self) {
        let mut barrier = self.barrier.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *barrier, Barrier::new(self.unsaved.clone())).close();
    }

    /// What is known, with the latest order taken in. Within an epoch an order may be older than this runner's own writes.
    fn known(&self) -> MutexGuard<'_, Known> {
        let told = {
            let order = self.orders.borrow();
            (order.epoch, order.checkpoint)
        };
        // Nothing panics while it is held.
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let version = |one: Option<Checkpoint>| one.map(|one| one.version);
        if told != known.told && (told.0 != known.told.0 || version(told.1) > version(known.latest)) {
            known.latest = told.1;
        }
        known.told = told;
        known
    }

    /// The replica's latest checkpoint, as far as this runner knows.
    pub(crate) fn latest(&self) -> Option<Checkpoint> {
        self.known().latest
    }

    /// The latest checkpoint, as the program sees it.
    pub(crate) fn visible(&self) -> Option<Checkpoint> {
        let known = self.known();
        known.latest.filter(|_| known.latest != known.hidden)
    }

    pub(crate) fn set_latest(&self, latest: Option<Checkpoint>) {
        self.known().latest = latest;
    }

    pub(crate) fn owner(&self) -> Option<Account> {
        self.known().owner
    }

    pub(crate) fn set_owner(&self, owner: Option<Account>) {
        self.known().owner = owner;
    }

    /// The save that the program does not see as a checkpoint.
    pub(crate) fn hidden(&self) -> Option<Checkpoint> {
        self.known().hidden
    }

    pub(crate) fn hide(&self, save: Checkpoint) {
        self.known().hidden = Some(save);
    }

    /// Why saves cost more than usual or what they leave out, as a clause of the replica's reason.
    pub(crate) fn note(&self) -> Option<String> {
        self.known().note.clone()
    }

    pub(crate) fn set_note(&self, note: Option<String>) {
        if std::mem::replace(&mut self.known().note, note.clone()) != note {
            self.unsaved.send_modify(|_| {});
        }
    }

    /// Whether a directory can be used or saved: no reboot can have left it older than the latest checkpoint.
    pub(crate) fn is_intact(&self, marker: &Marker) -> bool {
        !marker.predates_boot() || (self.keeps_through_reboots() && marker.disk_has(self.latest()))
    }

    /// With `sync` the save is the safer copy: it has all that was delivered, while a power cut can tear a file that the program
    /// rewrites without `fsync`. Output then need not wait for the local disk either.
    pub(crate) fn keeps_through_reboots(&self) -> bool {
        !self.orders.borrow().spec.saves_all_acknowledged(self.can_relay)
    }
}
