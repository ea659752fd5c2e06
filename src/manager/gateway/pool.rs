//! Keeps connections to replicas for reuse.
//!
//! A connection takes new requests only during its first second. The runner does not parse HTTP, and counts each open connection as
//! a call in flight. The short life lets it see when a replica is idle. It is also shorter than
//! the keep-alive timeout of common servers, so a request does not race with their closing of the connection.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{sync::Notify, time::Instant};

use super::{access::CredentialId, limits::lock};
use crate::{
    http::proxy::Upstream,
    model::{Placement, PlacementId, Revision},
    state::State,
};

const REUSE_FOR: Duration = Duration::from_secs(1);

/// A process, and the credential whose revocation or expiry cuts the connection off.
pub(super) type PoolKey = (PlacementId, Revision, Option<CredentialId>);

/// A connection, and when it was opened.
pub(super) type Pooled = (Upstream, Instant);

#[derive(Debug, Default)]
pub(super) struct Pool {
    idle: Mutex<HashMap<PoolKey, Vec<Pooled>>>,
    filled: Notify,
}

impl Pool {
    /// Takes the connection that was used last, so that surplus ones expire.
    pub fn take(&self, key: PoolKey) -> Option<Pooled> {
        let mut idle = lock(&self.idle);
        let connections = idle.get_mut(&key)?;
        let is_usable = |(upstream, opened): &Pooled| upstream.is_ready() && opened.elapsed() < REUSE_FOR;
        let found = connections.iter().rposition(is_usable)?;
        Some(connections.remove(found))
    }

    pub fn put(&self, key: PoolKey, connection: Pooled) {
        if connection.1.elapsed() < REUSE_FOR {
            lock(&self.idle).entry(key).or_default().push(connection);
            self.filled.notify_one();
        }
    }

    /// Closes the idle connections to a process that has no room for another one. Returns whether there were any.
    pub fn close_idle(&self, placement: PlacementId) -> bool {
        let closed: Vec<_> = lock(&self.idle).extract_if(|key, _| key.0 == placement).collect();
        closed.iter().any(|(_, connections)| !connections.is_empty())
    }

    /// Waits until there may be something to sweep.
    pub async fn has_idle(&self) {
        if lock(&self.idle).is_empty() {
            self.filled.notified().await;
        }
    }

    /// Closes the connections that are too old for reuse, and those to processes that are to stop: their runners wait for that.
    pub fn sweep(&self, state: &State) {
        lock(&self.idle).retain(|(placement, epoch, _), connections| {
            connections.retain(|(_, opened)| opened.elapsed() < REUSE_FOR);
            let goes_on = |one: &Arc<Placement>| one.epoch == *epoch && state.shall_run(one);
            !connections.is_empty() && state.placement(*placement).is_some_and(goes_on)
        });
    }
}
