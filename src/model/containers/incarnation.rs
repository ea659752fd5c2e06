//! Runner incarnations, which let the cluster tell a restarted runner from a copy of one.
//!
//! An incarnation is one runner process. A runner is identified by its key, and the directory that holds the key can be
//! copied: with a volume, by `docker commit`, or in a machine image. The cluster therefore numbers each incarnation that it
//! admits. The runner stores the number in its directory, and the next incarnation must present it. After a copy, only one of
//! the two directories goes on to hold the latest number.

use serde::{Deserialize, Serialize};

use crate::{Container, Revision, encoding::named::named};

/// The proof that a runner process succeeds the previous one. The runner presents it with each session request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IncarnationClaim {
    /// The latest incarnation number in the runner's directory: its own once it has been admitted, otherwise its
    /// predecessor's. Zero if there is none.
    #[serde(default)]
    pub after: Revision,
    /// A random value, persisted before it is first presented and reused by each process until one has stored its number.
    /// It identifies the successor of a process that was admitted but exited before it learned its number.
    #[serde(default)]
    pub claim: u64,
    /// Identifies the lock that the process holds on its directory; zero if unknown. If two processes on one machine present
    /// the same lock, the first has exited.
    #[serde(default)]
    pub lock: u64,
    /// The number of sessions that this process has requested, starting at 1.
    #[serde(default)]
    pub session: u64,
}

named!(IncarnationClaim, omit & ["after", "claim", "lock", "session"]);

/// The cluster's record of the last admitted runner process of a container. The record outlives the process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IncarnationRecord {
    /// The boot id of the last admitted process; zero before the first.
    #[serde(default)]
    pub last: u64,
    /// The incarnation number of that process: the revision at which it was admitted.
    #[serde(default)]
    pub number: Revision,
    /// The claim that the process presented for its latest session.
    #[serde(default)]
    pub shown: IncarnationClaim,
    /// The revision at which the process was proven unable to act; zero until then. Session requests from before this
    /// revision are stale.
    #[serde(default)]
    pub ended: Revision,
    /// A process that is waiting to take over while the admitted one may still be running.
    pub rival: Option<PendingIncarnation>,
    /// The boot id of the last process that was rejected for a duplicate key.
    #[serde(default)]
    pub refused: u64,
}

named!(
    IncarnationRecord,
    omit & ["last", "number", "shown", "ended", "rival", "refused"]
);

/// A runner process that must wait until its predecessor is proven to have stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PendingIncarnation {
    /// The boot id of the process.
    pub boot: u64,
    /// The host that the process connects from.
    #[serde(default)]
    pub from: String,
}

named!(PendingIncarnation, omit & ["from"]);

impl Container {
    /// Whether its runner joined under release `0d13ebb` and has not connected since. That release recorded neither
    /// keys nor starts, so the first runner with a valid certificate for this container is admitted, and its key pinned.
    pub fn is_imported(&self) -> bool {
        self.enrolled && self.joined_with.is_none() && self.starts.last == 0
    }
}
