//! Commands of the hub. A manager puts the calls of many parties into one entry, and each gets an answer of its own.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::model::{
    Name, PlacementId, Revision,
    hub::{
        Address, Disposition, Fetch, HubCaller, HubError, HubResponse, MailboxId, MailboxPolicy, NatsReading,
        OutgoingMessage, TopicPattern,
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
}

/// One call in a batch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum HubOp {
    /// Sends durable messages in their order, up to the first one that is refused.
    Send {
        /// The messages.
        posts: Vec<OutgoingMessage>,
        /// Managers keep their blobs until a `Collect` has passed this revision, which then refuses them.
        stored: Revision,
    },
    /// Takes messages.
    Fetch(Fetch),
    /// Settles messages.
    Settle(Vec<u64>, Disposition),
    /// Changes the subscriptions of an agent.
    Subscribe {
        /// What it subscribes to.
        add: Vec<TopicPattern>,
        /// What it does not subscribe to any more.
        remove: Vec<TopicPattern>,
    },
    /// Gives mailboxes a position in a stream of JetStream, unless they have one.
    OpenPositions {
        /// The stream's name.
        stream: SmolStr,
        /// The mailboxes.
        mailboxes: Vec<MailboxId>,
        /// The first sequence that may be for them.
        next: u64,
    },
    /// Takes messages that a manager has found in a stream, and makes dead letters of those that are over.
    TakeFromNats(NatsReading),
    /// Takes back messages that a manager has left out of an answer because it could not read a payload.
    Withdraw {
        /// The cursor of that answer.
        cursor: u64,
        /// Messages whose payload no manager has. They become dead letters.
        lost: Vec<u64>,
        /// Messages that are retried after a delay, in the order of the answer.
        deferred: Vec<u64>,
    },
}

impl HubOp {
    /// How many bytes it takes in the log, about.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Send { posts, .. } => posts.iter().map(OutgoingMessage::bytes).sum(),
            // What has no form can't be proposed either.
            other => postcard::experimental::serialized_size(other).unwrap_or(usize::MAX / 2),
        }
    }
}

/// What came of an errand. It is `None` where the entry had done as much work as one may: nothing was changed. For the same reason
/// fewer messages may be accepted than were sent, without a refusal.
pub type HubOpResult = Option<Result<HubResponse, HubError>>;

/// What a runner is refused for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DenialReason {
    /// It spoke for a placement of another container.
    ForgedSender,
    /// It spoke under an epoch that is over.
    StaleEpoch,
    /// The local API of its agent was called with another token.
    ForeignToken,
    /// Its agent's policy does not allow the target.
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
