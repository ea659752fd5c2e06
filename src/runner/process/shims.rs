//! The shims of one agent: its own, and those of the commands and health checks that run beside it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// A shared set of process ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shims(Arc<Mutex<BTreeSet<i32>>>);

/// Removes a shim from its set when it is dropped.
#[derive(Debug)]
pub(crate) struct Membership(Shims, i32);

impl Shims {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<i32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, shim: i32) -> Membership {
        self.lock().insert(shim);
        Membership(self.clone(), shim)
    }

    pub(crate) fn all(&self) -> Vec<i32> {
        self.lock().iter().copied().collect()
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}
