//! What can go wrong between a request and the log. Unknown is not failed.

use crate::{
    ManagerId, Revision,
    hub::{HubError, HubErrorKind},
};

/// Bytes of one proposal at most. Entries travel together in one frame: were they larger, followers could not be
/// sent what was committed.
pub const MAX_PROPOSAL_BYTES: usize = 500 << 10;

/// Why a proposal has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// It certainly had no effect: no leader took it in time.
    #[error("no leader accepted the request: {0}; nothing was changed, try again")]
    NotTaken(String),
    /// It was handed to a leader and its fate is not known: it may take effect, now or later.
    #[error(
        "the request was submitted, but its outcome is unknown: {0}; check whether it took effect before you try \
         again, or repeat it with the same Idempotency-Key"
    )]
    Unknown(String),
    /// Too many proposals wait already. It had no effect.
    #[error("too many pending requests on this manager; nothing was changed, try again")]
    Overloaded,
    /// This manager is stopping. It had no effect.
    #[error("this manager is stopping; nothing was changed, try another manager")]
    Stopping,
    /// It came with a later version than all managers speak. It had no effect.
    #[error(
        "this request requires cluster version {since}, but the cluster is at version {version}; nothing was \
         changed: upgrade all managers, then run `quorate cluster finalize`"
    )]
    NotFinalized {
        /// The version it came with.
        since: u16,
        /// The cluster version.
        version: u16,
    },
    /// The managers have no room for it. It had no effect.
    #[error("{0}; nothing was changed")]
    NoRoom(String),
    /// It can't be replicated. It had no effect.
    #[error(
        "the change is {bytes} bytes, over the Raft log's limit of {MAX_PROPOSAL_BYTES}; nothing was changed, \
         reduce its size"
    )]
    TooLarge {
        /// What it takes.
        bytes: usize,
    },
}

/// Why a read has no state to show.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed by a quorum was reached in time.
    #[error("no quorum confirmed a leader: {0}; try again, or read with ?consistency=stale")]
    NoQuorum(String),
    /// This manager has not applied the wanted revision in time.
    #[error(
        "this manager has applied revision {applied} and has not reached revision {wanted} yet; try again"
    )]
    Behind {
        /// What was asked for.
        wanted: Revision,
        /// What there is.
        applied: Revision,
    },
    /// Too many reads wait already.
    #[error("too many pending requests on this manager; try again")]
    Overloaded,
    /// This manager is stopping.
    #[error("this manager is stopping; try another manager")]
    Stopping,
}

/// Why a change of the managers was not made.
#[derive(Debug, Clone, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum MembershipError {
    /// There is no such manager.
    #[error("there is no manager {0}")]
    Unknown(ManagerId),
    /// The change would leave the cluster without a working quorum.
    #[error("{0}")]
    QuorumAtRisk(String),
    /// Another change is under way; one at a time.
    #[error("another membership change is in progress; try again when it has finished")]
    InProgress,
    /// There is no leader, or it did not answer; whether the change was made can be seen in the status.
    #[error(
        "the leader did not confirm the change: {0}; check `quorate cluster managers` before you try again"
    )]
    Unconfirmed(String),
    /// No leader took it in time: nothing was changed.
    #[error("no leader accepted the change: {0}; nothing was changed, try again")]
    NotTaken(String),
    /// A state of the cluster is in the way, and the text says which. Nothing was changed.
    #[error("{0}")]
    Conflict(String),
    /// The request makes no sense for this manager, and the text says why.
    #[error("{0}")]
    Invalid(String),
}

impl From<ReadError> for HubError {
    fn from(error: ReadError) -> Self {
        HubErrorKind::Unavailable.because(match error {
            // Its own words offer a stale read, which the hub has not.
            ReadError::NoQuorum(why) => format!("no quorum confirmed a leader: {why}; try again"),
            other => other.to_string(),
        })
    }
}
