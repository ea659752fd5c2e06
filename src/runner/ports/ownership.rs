//! Decides whether a listener belongs to a replica.
//!
//! Another program may have the replica's port, such as a service of the machine. It must neither pass the replica's health check
//! nor get its callers.

use super::sockets::{self, Socket};
use crate::model::AgentSpec;

/// What identifies the listeners of one process.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ownership {
    /// The user that they have, unless the program may change its user.
    pub user: Option<u32>,
    /// The inodes of the listeners that had its ports before it started. They matter if others have the same user.
    pub earlier: Vec<u32>,
    /// The ports on which no other listener may be used.
    pub ports: Vec<u16>,
}

impl Ownership {
    /// The ports to which the runner connects for a spec, with the `$PORT` that it has chosen.
    pub(crate) fn ports_of(spec: &AgentSpec, chosen: Option<u16>) -> Vec<u16> {
        let checked = spec
            .health
            .as_ref()
            .map(|check| check.port)
            .filter(|port| *port != 0);
        spec.ports.iter().copied().chain(chosen).chain(checked).collect()
    }

    /// Finds [`Self::earlier`] for a process that is about to start.
    pub(crate) fn listeners_on(ports: &[u16]) -> Vec<u32> {
        ports
            .iter()
            .flat_map(|port| sockets::listeners(*port))
            .map(|one| one.inode)
            .collect()
    }

    pub(crate) fn owns(&self, socket: &Socket) -> bool {
        self.user.is_none_or(|user| user == socket.user) && !self.earlier.contains(&socket.inode)
    }
}
