//! A bounded table of server processes, by the session or the caller that each belongs to.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{lock, server::Server};

pub(super) const MAX_PROCESSES: usize = 16;

/// A process without a request or an open stream is stopped after this time.
const IDLE: Duration = Duration::from_secs(1800);

struct Entry {
    server: Arc<Server>,
    used: Instant,
}

impl Entry {
    /// Returns for how long it has had no client. A process that has exited has been idle forever.
    fn idle_time(&mut self) -> Duration {
        if lock(&self.server.routes).has_clients() {
            self.used = Instant::now();
        }
        if self.server.is_running() {
            self.used.elapsed()
        } else {
            Duration::MAX
        }
    }
}

#[derive(Default)]
pub(super) struct Processes(HashMap<String, Entry>);

impl Processes {
    /// Returns a process that is still running, and counts it as used.
    pub fn get(&mut self, owner: &str) -> Option<Arc<Server>> {
        let entry = self.0.get_mut(owner).filter(|one| one.server.is_running())?;
        entry.used = Instant::now();
        Some(entry.server.clone())
    }

    /// Returns whether there is room for another process, after stopping one that has been idle for `replaceable` if necessary.
    pub fn make_room(&mut self, replaceable: Duration) -> bool {
        if self.0.len() < MAX_PROCESSES {
            return true;
        }
        let entries = self.0.iter_mut();
        let idlest = entries
            .map(|(owner, entry)| (entry.idle_time(), owner.clone()))
            .max();
        idlest.is_some_and(|(idle, owner)| idle >= replaceable && self.remove(&owner).is_some())
    }

    pub fn insert(&mut self, owner: String, server: Arc<Server>) {
        let used = Instant::now();
        self.0.insert(owner, Entry { server, used });
    }

    pub fn remove(&mut self, owner: &str) -> Option<Arc<Server>> {
        self.0.remove(owner).map(|entry| entry.server)
    }

    pub fn expire(&mut self) {
        self.0.retain(|_, entry| entry.idle_time() < IDLE);
    }
}
