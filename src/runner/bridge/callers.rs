//! The processes that serve stateless requests. No two callers share one.
//!
//! Anonymous callers cannot be told apart, so each of their requests gets a process that ends with it.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use super::{
    lock,
    processes::{MAX_PROCESSES, Processes},
    replies::{INVALID_REQUEST, Rejection},
    server::Server,
};
use crate::http::StatusCode;

/// When there is no room, a new caller's process replaces one that has been idle for at least this time. It is shorter than for a
/// session, because a stateless client continues with a new process.
const REPLACEABLE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Callers {
    named: Mutex<Processes>,
    /// They have a limit of their own, so that they cannot displace the others.
    anonymous: Mutex<Vec<Weak<Server>>>,
}

impl Callers {
    /// Returns the process for a request, which is started if necessary.
    pub fn server(
        &self,
        caller: Option<&str>,
        start: impl FnOnce() -> Result<Arc<Server>, Rejection>,
    ) -> Result<Arc<Server>, Rejection> {
        let Some(caller) = caller else {
            let mut running = lock(&self.anonymous);
            running.retain(|server| server.strong_count() > 0);
            if running.len() >= MAX_PROCESSES {
                return Err(full());
            }
            return start().inspect(|server| running.push(Arc::downgrade(server)));
        };
        let mut processes = lock(&self.named);
        if let Some(server) = processes.get(caller) {
            return Ok(server);
        }
        if !processes.make_room(REPLACEABLE) {
            return Err(full());
        }
        start().inspect(|server| processes.insert(caller.to_owned(), server.clone()))
    }

    /// Stops the process that a client's probe has started, only to find that the server needs sessions.
    pub fn end_if_useless(&self, caller: Option<&str>) {
        let Some(caller) = caller else { return };
        let mut processes = lock(&self.named);
        let server = processes.get(caller);
        if server.is_some_and(|server| lock(&server.routes).is_useless()) {
            processes.remove(caller);
        }
    }

    pub fn expire(&self) {
        lock(&self.named).expire();
    }
}

fn full() -> Rejection {
    let why =
        format!("this replica is serving {MAX_PROCESSES} other callers: try again later, or add replicas");
    Rejection::new(StatusCode::SERVICE_UNAVAILABLE, INVALID_REQUEST, why)
}
