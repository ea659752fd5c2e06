//! Commands of the hub. A manager puts the calls of many parties into one entry, and each gets an answer of its own.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{KeyCommand, Stored};
use crate::{
    Name, PlacementId, Revision,
    hub::{
        Address, Commit, Disposition, Fetch, HubCaller, HubError, HubResponse, MailboxId, MailboxPolicy,
        NatsReading, OutgoingMessage, TopicPattern,
    },
};

/// A change of mailboxes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HubCommand {
    /// Calls of agents and operators, decided in their order.
    Batch(Vec<(HubCaller, HubOp)>),
    /// Lets log time pass, so that what is due happens: deadlines, delays and times to live end.
    Tick,
    /// Makes an inbox, or changes it.
    PutInbox {
        /// Its name.
        name: Name,
        /// What it subscribes to.
        subscribe: Vec<TopicPattern>,
        /// How it behaves.
        policy: MailboxPolicy,
    },
    /// Deletes an inbox. What waits in it becomes dead letters.
    DeleteInbox(Name),
    /// Sends dead letters again, by their numbers. Those that are not there are passed over.
    Resend(Vec<u64>),
    /// Removes dead letters, by their numbers. Those that are not there are passed over.
    Purge(Vec<u64>),
    /// Notes in the audit what a runner was refused.
    NoteRefusal {
        /// The placement that it spoke for.
        placement: PlacementId,
        /// What it was refused for.
        offence: DenialReason,
        /// What it wanted to reach.
        target: Option<SmolStr>,
    },
    /// Drops the messages of a replica, of an inbox, or of an agent and all its replicas.
    PurgeMailbox(Address),
    /// Changes states or timers.
    Keys(KeyCommand),
}

/// One hub operation in a batched log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HubOp {
    /// Sends durable messages in order, and stops at the first one that is rejected.
    Send {
        /// The messages.
        posts: Vec<OutgoingMessage>,
        /// Managers retain the messages' blobs until a `Collect` passes this revision. After that, the messages are rejected.
        stored: Revision,
    },
    /// Takes messages.
    Fetch(Fetch),
    /// Settles messages.
    Settle(Vec<u64>, Disposition),
    /// Changes the subscriptions of an agent.
    Subscribe {
        /// The patterns to subscribe to.
        add: Vec<TopicPattern>,
        /// The patterns to unsubscribe from.
        remove: Vec<TopicPattern>,
    },
    /// Gives mailboxes a position in a JetStream stream, unless they already have one.
    OpenPositions {
        /// The stream's name.
        stream: SmolStr,
        /// The mailboxes.
        mailboxes: Vec<MailboxId>,
        /// The first sequence number that may be addressed to these mailboxes.
        next: u64,
    },
    /// Takes messages that a manager has read from a stream, and turns the undeliverable ones into dead letters.
    TakeFromNats(NatsReading),
    /// Takes back messages that a manager omitted from a response because it could not read a payload.
    Withdraw {
        /// The cursor of that response.
        cursor: u64,
        /// Messages whose payload no manager has. They become dead letters.
        lost: Vec<u64>,
        /// Messages that are retried after a delay, in the order of the response.
        deferred: Vec<u64>,
    },
    /// Applies a commit completely or not at all.
    Commit {
        /// The commit.
        commit: Box<Commit>,
        /// The blobs of its large state and payloads.
        stored: Vec<Stored>,
    },
    /// Cancels the gateway's request with this message id.
    Cancel(SmolStr),
}

impl HubOp {
    /// How many bytes it takes in the log, about.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Send { posts, .. } => posts.iter().map(OutgoingMessage::bytes).sum(),
            // What has no form can't be proposed either.
            other => postcard::serialized_size(other).unwrap_or(usize::MAX / 2),
        }
    }
}

/// The result of a [`HubOp`]. `None` means that the log entry had reached its work limit, and nothing was changed. The same
/// limit can cause fewer messages to be accepted than were sent, without an error.
pub type HubOpResult = Option<Result<HubResponse, HubError>>;

/// The audited reason why a runner's call was denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DenialReason {
    /// The call named a placement in another container.
    ForgedSender,
    /// The call used a stale epoch.
    StaleEpoch,
    /// An agent's local API was called with the wrong token.
    ForeignToken,
    /// The agent's policy does not allow the target.
    OutsidePolicy,
}

impl DenialReason {
    /// Its name in the audit.
    pub fn operation(self) -> &'static str {
        match self {
            Self::ForgedSender => "hub.refused.forged_sender",
            Self::StaleEpoch => "hub.refused.stale_epoch",
            Self::ForeignToken => "hub.refused.foreign_token",
            Self::OutsidePolicy => "hub.refused.outside_policy",
        }
    }
}
