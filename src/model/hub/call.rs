//! What is asked of the hub, and what it answers. A runner passes its agents' calls on in these frames.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{
    Address, Commit, CommitResult, Key, MAX_BATCH, MAX_PAYLOAD_BYTES, MAX_SUBSCRIPTIONS, MAX_TTL_SECONDS,
    Message, OutgoingMessage, OwnerSnapshot, PartialOutput, TopicPattern, is_transient,
};
use crate::{AgentId, ContainerId, Name, PlacementId, Revision, TokenId, primitives::text::sanitize};

/// The largest [`HubFrame`], and the largest answer to one, in bytes.
pub const MAX_HUB_FRAME_BYTES: usize = MAX_PAYLOAD_BYTES + (4 << 20);

/// The longest that one call waits at a manager. Who wants to wait for longer calls again.
pub const MAX_HUB_WAIT: Duration = Duration::from_secs(60);

/// Identifies one process of a placement. The runner adds it to each call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessIdentity {
    /// The placement that the process belongs to.
    pub placement: PlacementId,
    /// The epoch that the process acts under.
    pub epoch: Revision,
    /// The start time, by the runner's clock. A later process of the placement has a greater value.
    pub started: u64,
}

/// The authenticated caller of the hub. No field is supplied by the caller itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubCaller {
    /// A process of an agent.
    Replica {
        /// The process, as identified by its runner.
        stamp: ProcessIdentity,
        /// The runner's container, from its certificate.
        container: ContainerId,
        /// The runner's boot id, from its session.
        boot: u64,
    },
    /// A client with an API token.
    Operator {
        /// The token.
        token: TokenId,
        /// The inbox that the client reads, and that its receipts go to.
        inbox: Option<Name>,
    },
    /// The gateway, which delivers a webhook or a request for a key to this agent.
    Webhook(AgentId),
}

/// How a receiver settles the messages that were delivered to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Disposition {
    /// The messages were processed.
    Ack,
    /// The attempt failed. The messages are redelivered after a delay, and no message overtakes them in the meantime.
    Nack {
        /// The delay before redelivery.
        delay_seconds: u32,
        /// Whether the failure is permanent, so that the messages become dead letters immediately.
        dead: bool,
        /// The reason, which a dead letter shows.
        reason: SmolStr,
    },
    /// The messages are still being processed. Restarts their mailbox's acknowledgement timeout for them.
    Extend,
}

/// What a receiver asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// The messages that it is done with. They are acknowledged first.
    pub ack: Vec<u64>,
    /// How many it takes at most.
    pub max: u32,
    /// The cursor of the last answer that has reached it. What it was handed later was lost on the way, and is handed out again.
    pub after: Option<u64>,
}

/// A call of the hub. Each may be made again with the same effect, unless it sends a transient message. Variants are only added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubCall {
    /// Sends messages in their order, up to the first one that is refused.
    Send(Vec<OutgoingMessage>),
    /// Sends a request, and waits for so long for the first reply.
    Request(Box<OutgoingMessage>, Duration),
    /// Takes messages, and waits for so long for the first one.
    Receive(Fetch, Duration),
    /// Settles messages by their numbers.
    Settle(Vec<u64>, Disposition),
    /// Changes the subscriptions of the caller's agent. With nothing to change it reads them.
    Subscribe {
        /// What it subscribes to.
        add: Vec<TopicPattern>,
        /// What it does not subscribe to any more.
        remove: Vec<TopicPattern>,
    },
    /// Applies a commit.
    Commit(Box<Commit>),
    /// Reads the state and the timers of a key, or of the calling replica.
    ReadState(Option<Key>),
    /// Sends partial output to the caller of a request that the process holds.
    Output(PartialOutput),
}

impl HubCall {
    /// Checks its bounds, and cleans its texts. A reply becomes as transient as its request.
    ///
    /// # Errors
    /// `Invalid`, `TooLarge` and `Quota`.
    pub fn check(&mut self) -> Result<(), HubError> {
        let rule = |holds: bool, why: &str| {
            holds
                .then_some(())
                .ok_or_else(|| HubErrorKind::Invalid.because(why))
        };
        let given = |numbers: &[u64]| {
            let fit = numbers.iter().all(|number| i64::try_from(*number).is_ok());
            rule(fit, "a message number or cursor must not exceed 2^63 - 1")
        };
        let few = |numbers: &[u64]| {
            given(numbers)?;
            rule(
                numbers.len() <= MAX_BATCH,
                "one call can settle at most 1000 messages",
            )
        };
        if let Some(wait) = self.wait_mut() {
            *wait = MAX_HUB_WAIT.min(*wait);
        }
        match self {
            Self::Send(posts) => {
                rule(
                    (1..=MAX_BATCH).contains(&posts.len()),
                    "one call must send 1 to 1000 messages",
                )?;
                posts.iter_mut().try_for_each(|post| {
                    if let Address::Reply(request) = post.to {
                        post.transient = is_transient(request);
                    }
                    post.check()
                })
            }
            Self::Request(post, _) => {
                rule(
                    !matches!(post.to, Address::Reply(_)),
                    "a reply cannot be sent as a request: send it as a plain message",
                )?;
                post.check()
            }
            Self::Receive(fetch, _) => {
                rule(
                    (1..=MAX_BATCH).contains(&(fetch.max as usize)),
                    "`max` must be 1 to 1000",
                )?;
                given(fetch.after.as_slice())?;
                few(&fetch.ack)
            }
            Self::Settle(
                numbers,
                Disposition::Nack {
                    delay_seconds,
                    reason,
                    ..
                },
            ) => {
                *reason = sanitize(reason, 200).into();
                rule(
                    *delay_seconds <= MAX_TTL_SECONDS,
                    "`delay_seconds` must be at most 2592000 (30 days)",
                )?;
                few(numbers)
            }
            Self::Settle(numbers, _) => few(numbers),
            Self::Subscribe { add, remove } if add.len() + remove.len() > MAX_SUBSCRIPTIONS => {
                Err(HubErrorKind::Quota.because(format!(
                    "a mailbox can have {MAX_SUBSCRIPTIONS} subscriptions at most: use wildcards"
                )))
            }
            Self::Commit(commit) => commit.check(),
            Self::Output(output) => output.check(),
            Self::Subscribe { .. } | Self::ReadState(_) => Ok(()),
        }
    }

    /// How long it waits, if it is a call that does.
    pub fn wait_mut(&mut self) -> Option<&mut Duration> {
        match self {
            Self::Request(_, wait) | Self::Receive(_, wait) => Some(wait),
            Self::Send(_)
            | Self::Settle(..)
            | Self::Subscribe { .. }
            | Self::Commit(_)
            | Self::Output(_)
            | Self::ReadState(_) => None,
        }
    }

    /// Whether it sends a transient message. Nothing tells a repeat of one from the first.
    pub fn has_transient(&self) -> bool {
        match self {
            Self::Send(posts) => posts.iter().any(|post| post.transient),
            Self::Request(post, _) => post.transient,
            Self::Receive(..)
            | Self::Settle(..)
            | Self::Subscribe { .. }
            | Self::Commit(_)
            | Self::Output(_)
            | Self::ReadState(_) => false,
        }
    }
}

/// The acknowledgement of a sent message. A durable message has been written to disk on a quorum of managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Accepted)]
pub struct SendAck {
    /// The message's id, as supplied by the sender or generated.
    #[schema(value_type = String)]
    pub id: SmolStr,
    /// The number that the cluster assigned to the message.
    pub number: u64,
    /// The number of mailboxes that accepted the message.
    pub recipients: u32,
    /// The number of mailboxes that rejected the message because they were full. This can be nonzero only for a request with
    /// several recipients, or for a broadcast that reaches other namespaces.
    pub refused: u32,
    /// Whether a message with this id was already accepted. If so, this is the response to the original message.
    pub repeated: bool,
}

/// A message as one receiver gets it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The message.
    pub message: Arc<Message>,
    /// How often it was handed out, this time included.
    pub deliveries: u32,
    /// How many attempts have failed before.
    pub attempts: u32,
}

impl Delivery {
    /// Of a message that is handed out for the first time.
    pub fn first(message: Arc<Message>) -> Self {
        Self {
            message,
            deliveries: 1,
            attempts: 0,
        }
    }
}

/// The result of sending a batch of messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendResult {
    /// The acknowledgements of the accepted prefix of the batch.
    pub accepted: Vec<SendAck>,
    /// The error of the first rejected message. Later messages were not attempted.
    pub refusal: Option<HubError>,
}

/// The result of a [`Fetch`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchResult {
    /// The messages, in processing order.
    pub deliveries: Vec<Delivery>,
    /// The value for the next [`Fetch::after`], if any of the messages is durable.
    pub cursor: Option<u64>,
    /// The acknowledged message numbers that the caller does not hold.
    pub unknown: Vec<u64>,
}

/// The hub's response to a call. Variants may only be appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubResponse {
    /// The response to [`HubCall::Send`].
    Sent(SendResult),
    /// The response to [`HubCall::Request`]: the reply, or `None` if none arrived in time.
    Replied(Option<Delivery>),
    /// The response to [`HubCall::Receive`] and [`HubCall::Settle`].
    Fetched(FetchResult),
    /// The response to [`HubCall::Subscribe`]: all subscriptions of the agent.
    Subscribed(Vec<TopicPattern>),
    /// The response to [`HubCall::Commit`].
    Committed(CommitResult),
    /// The response to [`HubCall::ReadState`].
    State(Box<OwnerSnapshot>),
}

/// Why the hub did not do what was asked. Variants are only added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubErrorKind {
    /// The call is outside a rule.
    Invalid,
    /// The payload is over its bound.
    TooLarge,
    /// The caller is not the active process of its replica.
    Fenced,
    /// The caller's policy does not allow it.
    Forbidden,
    /// Nothing has that address.
    NotFound,
    /// The receiver is stopped, or does not run.
    NotListening,
    /// The mailbox holds as much as it may, or all of them do.
    MailboxFull,
    /// There are as many subscriptions or recipients as there may be.
    Quota,
    /// It was not done this time. The same call may work later.
    Unavailable,
    /// It may have been done.
    Unknown,
    /// The state does not have the version that the commit expects.
    VersionMismatch,
    /// The commit acknowledges a message that the calling process does not hold.
    NotHeld,
    /// The receiver rejected the request.
    Rejected,
    /// The request used up its attempts, or was removed from its mailbox.
    Failed,
    /// The caller cancelled the request.
    Cancelled,
    /// The request can no longer be cancelled.
    Finished,
    /// The sender has used the message's id for another message. Runners never get this.
    IdReused,
}

impl HubErrorKind {
    /// An error of this kind, with words that say what to do.
    pub fn because(self, detail: impl Into<String>) -> HubError {
        HubError {
            kind: self,
            detail: detail.into(),
        }
    }

    /// Whether the same call is worth making again at once.
    pub fn passes(self) -> bool {
        matches!(self, Self::Unavailable | Self::Unknown)
    }
}

/// Why the hub did not do what was asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct HubError {
    /// What programs go by.
    pub kind: HubErrorKind,
    /// What is wrong, and what to do.
    pub detail: String,
}

/// What a runner says on its stream to the hub. The manager says `(u64, Result<HubAnswer, HubError>)`. Variants are only added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HubFrame {
    /// A call of a process, under a number that its answer has, too.
    Call(u64, ProcessIdentity, HubCall),
    /// Nobody waits for the answer with this number any more.
    Cancel(u64),
    /// The local API of this process was called with a token that is not its own.
    ForeignToken(ProcessIdentity),
}
