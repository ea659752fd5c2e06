//! Tracks which other managers this one can reach.
//!
//! A manager becomes reachable when it accepts a connection or answers a ping, and unreachable when a ping fails. Connections count
//! because pings are periodic: a manager that has just started or joined can serve requests before its first ping.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::model::ManagerId;

#[derive(Debug, Default)]
pub(super) struct Reachability(Mutex<BTreeSet<ManagerId>>);

impl Reachability {
    pub fn set(&self, manager: ManagerId, is_reachable: bool) {
        match is_reachable {
            true => self.lock().insert(manager),
            false => self.lock().remove(&manager),
        };
    }

    pub fn contains(&self, manager: ManagerId) -> bool {
        self.lock().contains(&manager)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<ManagerId>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
