//! Computes a manager's connection limits: the configured values, capped by the machine's open file and memory limits.
//!
//! Anyone who can reach a port can use up its connections. The limits therefore reserve the resources that the manager itself
//! needs: files for its log and snapshots, and connections to other managers, to engines and for scans.

use std::path::Path;

use super::NodeError;
use crate::{config::ManagerConfig, machine, session};

/// Fewer open files are not enough for a manager and anybody else.
const LEAST_FILES: u64 = 128;

/// What a connection takes in memory while nothing is asked on it, in bytes.
const CONNECTION_BYTES: u64 = 24 << 10;

/// Other managers' connections. Five managers need some dozens.
const PEERS: u64 = 256;

/// The maximum number of concurrent connections on each port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConnectionLimits {
    pub api: usize,
    pub sessions: usize,
    pub peers: usize,
    /// The most that the gateway can get. Its settings can change, so it may use fewer or none.
    pub gateway: usize,
}

impl ConnectionLimits {
    /// Raises the process's limit on open files as far as it may, and returns it.
    ///
    /// # Errors
    /// `OpenFiles` when it is not enough to begin with.
    pub fn open_files() -> Result<u64, NodeError> {
        let files = machine::raise_open_files().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the open file limit; assuming 1024");
            1024
        });
        if files < LEAST_FILES {
            return Err(NodeError::OpenFiles {
                limit: files,
                least: LEAST_FILES,
            });
        }
        Ok(files)
    }

    /// The configured limits, as far as this machine has room for them.
    pub fn find(config: &ManagerConfig, files: u64) -> Self {
        let callers = config
            .gateway
            .listen
            .as_ref()
            .map_or(0, |_| config.gateway.max_connections);
        let clients = config.api.max_connections;
        let memory = machine::memory_limit(Path::new("/"));
        let wanted = Self::of(clients, callers, u64::MAX, None);
        let bounds = Self::of(clients, callers, files, memory);
        if (bounds.api, bounds.sessions, bounds.peers) != (wanted.api, wanted.sessions, wanted.peers) {
            let Self {
                api,
                sessions,
                gateway,
                ..
            } = bounds;
            tracing::warn!(
                files,
                memory,
                api,
                sessions,
                gateway,
                "accepting fewer connections than configured, because of this process's open file or memory \
                 limit; to accept more, raise `ulimit -n` (LimitNOFILE= for a systemd service) or the container's \
                 memory limit"
            );
        }
        bounds
    }

    fn of(clients: u32, callers: u32, files: u64, memory: Option<u64>) -> Self {
        let own = (files / 4).clamp(LEAST_FILES / 2, 2048);
        let by_memory = memory.map_or(u64::MAX, |memory| memory / 2 / CONNECTION_BYTES);
        let others = files.saturating_sub(own).min(by_memory);
        // A WebSocket counts as a call and no longer as a connection, so the gateway can have twice its limit open.
        let gateway = match callers {
            // The cluster's settings can turn it on later.
            0 => (others / 32).max(2),
            _ => u64::from(callers).min((others / 6).max(2)),
        };
        let others = others.saturating_sub(2 * gateway);
        // Neither runners nor clients can take what is the others'.
        let api = u64::from(clients).min(others / 2).max(1);
        let sessions = (session::CONNECTIONS as u64).min(others - api.min(others)).max(1);
        let gateway = gateway + others.saturating_sub(api + sessions) / 2;
        let size = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        Self {
            api: size(api),
            sessions: size(sessions),
            peers: size(PEERS.min(own / 2)),
            gateway: size(gateway),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_a_manager_the_files_that_it_needs_itself() {
        let of = |files, memory| {
            let ConnectionLimits {
                api, sessions, peers, ..
            } = ConnectionLimits::of(8192, 0, files, memory);
            (api, sessions, peers)
        };
        assert_eq!(of(1 << 20, None), (8192, 20_000, 256));
        assert_eq!(of(4096, None), (1440, 1440, 256));
        assert_eq!(of(256, None), (90, 90, 32));
        assert_eq!(of(1 << 20, Some(96 << 20)), (960, 960, 256));
        let shared = ConnectionLimits::of(8192, 4096, 4096, None);
        assert_eq!((shared.api, shared.sessions, shared.gateway), (1024, 1024, 512));
        assert_eq!(of(32_768, None), (8192, 20_000, 256));
        let later = |files| ConnectionLimits::of(8192, 0, files, None).gateway;
        assert!(later(4096) == 96 && later(65_536) > 4096);
        for files in 1..5000 {
            let (api, sessions, _) = of(files, None);
            assert!(files < LEAST_FILES || api + sessions + 64 <= usize::try_from(files).unwrap());
        }
    }
}
