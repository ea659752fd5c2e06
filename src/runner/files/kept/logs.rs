//! Remembers which of the files that the default `*.log` matches are really logs.
//!
//! The name is only a guess, so such a file is data until an inspection of the processes has followed a write to it. It stays data for
//! good once an inspection finds it mapped, or open for both reading and writing, or once a save finds it overwritten.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Beyond this many names, all are forgotten, and count as data again.
const MAX_NAMES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogUse {
    Log,
    Data,
}

#[derive(Default)]
pub(crate) struct LogUses(Mutex<HashMap<PathBuf, LogUse>>);

impl LogUses {
    fn lock(&self) -> MutexGuard<'_, HashMap<PathBuf, LogUse>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, path: &Path) -> Option<LogUse> {
        self.lock().get(path).copied()
    }

    pub(crate) fn set(&self, path: &Path, found: LogUse) {
        let mut all = self.lock();
        if all.len() >= MAX_NAMES && !all.contains_key(path) {
            all.clear();
        }
        all.insert(path.into(), found);
    }
}
