//! Starts of a runner, and how the cluster tells which one follows which.
//!
//! A runner is whoever has its key, and the key is in a directory that can be copied: with a volume, by `docker
//! commit`, in the image of a machine. So the cluster gives each start that it admits a number, which the runner keeps
//! in its directory, and the next start has to name it. Of two directories that once were one, only one has the
//! latest number from then on.

use serde::{Deserialize, Serialize};

use crate::model::{Container, Revision, encoding::named::named};

/// What a start of a runner shows with each session that it asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IncarnationClaim {
    /// The latest number that its directory holds: its own once it has one, before that the one of the start that it
    /// follows. Zero without any.
    #[serde(default)]
    pub after: Revision,
    /// Drawn by lot and kept in the directory before it is shown, and shown by each start until one has its number.
    /// So who follows a start that was admitted and ended before it knew is known all the same.
    #[serde(default)]
    pub claim: u64,
    /// Which lock it holds on its directory; zero where that can't be told. Of two starts on one machine with one
    /// lock the first has ended.
    #[serde(default)]
    pub lock: u64,
    /// Counts the sessions that this start has asked for, from 1.
    #[serde(default)]
    pub session: u64,
}

named!(IncarnationClaim, omit & ["after", "claim", "lock", "session"]);

/// The starts of a container's runner, as the cluster knows them. They outlive the runner's life.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IncarnationRecord {
    /// The last one that was admitted, by its random number; zero before the first.
    #[serde(default)]
    pub last: u64,
    /// Its number: the revision at which it was admitted.
    #[serde(default)]
    pub number: Revision,
    /// What it showed for its latest session.
    #[serde(default)]
    pub shown: IncarnationClaim,
    /// The revision at which it was proven unable to act; zero while it is not. What was asked for before tells
    /// nothing of now.
    #[serde(default)]
    pub ended: Revision,
    /// Who wants to follow it while it may still act.
    pub rival: Option<PendingIncarnation>,
    /// The last one that was refused because the key exists twice, by its random number.
    #[serde(default)]
    pub refused: u64,
}

named!(
    IncarnationRecord,
    omit & ["last", "number", "shown", "ended", "rival", "refused"]
);

/// A start that has to wait until the one before it is proven stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct PendingIncarnation {
    /// Its random number.
    pub boot: u64,
    /// Where it calls from.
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
