//! Messages: what a sender says of one, and what the hub adds when it accepts it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{Address, Key, MailboxId, TimerFiring, VersionedState, is_default};
use crate::{AgentId, Blob, BlobId, ReplicaId, Timestamp, TokenId, encoding::named::named};

/// A larger payload is kept as a blob, and no transient message has one.
pub const MAX_INLINE_BYTES: usize = 64 << 10;
/// The largest payload, in bytes.
pub const MAX_PAYLOAD_BYTES: usize = 8 << 20;
/// The messages of one call at most, sent or received.
pub const MAX_BATCH: usize = 1000;
/// The longest time to live, and the longest delay, in seconds: 30 days.
pub const MAX_TTL_SECONDS: u32 = 30 * 24 * 3600;
/// The time to live of a message that names none, in seconds: 7 days.
pub const DEFAULT_TTL_SECONDS: u32 = 7 * 24 * 3600;

/// What a letter takes in memory besides its texts, about.
const LETTER_BYTES: usize = 512;

/// Transient messages have random numbers from here to twice this. Durable ones are counted from 1. All are exact in JavaScript.
pub const FIRST_TRANSIENT: u64 = 1 << 51;

/// Whether a number is that of a transient message.
pub fn is_transient(number: u64) -> bool {
    (FIRST_TRANSIENT..2 * FIRST_TRANSIENT).contains(&number)
}

/// Who has sent a message, as the cluster knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Sender {
    /// The cluster itself: an event or a receipt.
    Cluster,
    /// A replica, in whichever container.
    Replica(ReplicaId),
    /// Whoever holds this API token.
    Operator(TokenId),
    /// The callers of this agent's webhook or keys, through the gateway.
    Webhook(AgentId),
}

/// The priority of a message, which determines the order of delivery within a mailbox.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessagePriority {
    /// The default.
    #[default]
    Normal,
    /// Delivered after all other messages.
    Low,
    /// Delivered before normal messages.
    High,
    /// Delivered before all other messages.
    Critical,
}

impl MessagePriority {
    /// Its place in the order of handing out, from zero.
    pub fn rank(self) -> u8 {
        match self {
            Self::Critical => 0,
            Self::High => 1,
            Self::Normal => 2,
            Self::Low => 3,
        }
    }
}

/// The kind of a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    /// A message that expects no reply.
    #[default]
    Message,
    /// A message whose sender is waiting for a reply.
    Request,
    /// The reply to a request.
    Reply,
    /// A notification to a sender about the outcome of a message.
    Receipt,
    /// A cluster event.
    Event,
    /// The firing of a timer.
    // Only in `MessageView`. It is stored as `Message`, which older runners can decode.
    Timer,
}

/// What the bytes of a payload are. A receiver gets them in the form in which they were sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PayloadForm {
    /// Any bytes.
    #[default]
    Bytes,
    /// UTF-8.
    Text,
    /// One JSON value, on one line.
    Json,
}

/// The part of a message that its sender supplies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct OutgoingMessage {
    /// The deduplication id. A second message from the same sender with this id is not delivered.
    pub id: SmolStr,
    /// The destination.
    pub to: Address,
    /// The kind of message, such as a request or a reply.
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: MessageKind,
    /// Whether the message bypasses the log and goes directly through the sessions, to be delivered at most once.
    #[serde(default, skip_serializing_if = "is_default")]
    pub transient: bool,
    /// The format of the payload.
    #[serde(default, skip_serializing_if = "is_default")]
    pub form: PayloadForm,
    /// The payload. Empty if it is stored in `blob`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub payload: Bytes,
    /// The payload, if it is too large for the log. Only a manager sets this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blob: Option<Blob>,
    /// Metadata from the sender.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<SmolStr, String>,
    /// The trace that the message belongs to, in the W3C Trace Context format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traceparent: Option<SmolStr>,
    /// Messages of a higher priority are delivered first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: MessagePriority,
    /// The sender's ordering key. Messages with different keys may be delivered out of order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<SmolStr>,
    /// How long the message may wait after it becomes due, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<u32>,
    /// The delay until the message becomes due, in seconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub delay_seconds: u32,
    /// Whether the sender gets receipts for the message.
    #[serde(default, skip_serializing_if = "is_default")]
    pub receipts: bool,
}

// A post is written many times on its way, so what is empty is skipped before it is written.
named!(OutgoingMessage, omit & []);

impl OutgoingMessage {
    /// A durable message of some bytes, with nothing else.
    pub fn new(id: impl Into<SmolStr>, to: Address, payload: impl Into<Bytes>) -> Self {
        Self {
            id: id.into(),
            to,
            kind: MessageKind::Message,
            transient: false,
            form: PayloadForm::Bytes,
            payload: payload.into(),
            blob: None,
            headers: BTreeMap::new(),
            traceparent: None,
            priority: MessagePriority::Normal,
            key: None,
            ttl_seconds: None,
            delay_seconds: 0,
            receipts: false,
        }
    }

    /// The size of the payload, wherever that is.
    pub fn payload_bytes(&self) -> u64 {
        self.blob.map_or(self.payload.len() as u64, |blob| blob.bytes)
    }

    /// How many bytes it takes in the log, about.
    pub fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len() + 4);
        let texts = [Some(&self.id), self.key.as_ref(), self.traceparent.as_ref()];
        let address = match &self.to {
            Address::Topic(topic) => topic.as_str().len(),
            Address::Key(name, key) => name.len() + key.as_str().len(),
            other => other.name().map_or(0, |name| name.len()),
        };
        64 + address
            + self.payload.len()
            + headers
                .chain(texts.into_iter().flatten().map(|text| text.len()))
                .sum::<usize>()
    }

    /// The same for those who only look on: a payload that is too large for the log is left out, but for its size.
    #[must_use]
    pub fn without_bulk(mut self) -> Self {
        if self.payload.len() > MAX_INLINE_BYTES {
            let bytes = std::mem::take(&mut self.payload).len() as u64;
            self.blob = Some(Blob {
                id: BlobId([0; 32]),
                bytes,
            });
        }
        self
    }

    /// What it takes of a mailbox, in bytes. Every version of this program must count the same.
    pub fn weight(&self) -> u64 {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| 64 + name.len() + value.len());
        (LETTER_BYTES + headers.sum::<usize>()) as u64 + self.payload_bytes()
    }
}

/// Identifies the messages of a mailbox that are delivered in order: those with the same sender, priority and ordering key, or
/// all messages to one key of a keyed agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderingKey(pub u64);

impl OrderingKey {
    /// By FNV-1a. Two series that meet become one, which keeps both in order.
    pub fn of(sender: Sender, post: &OutgoingMessage) -> Self {
        if let Some(key) = post.to.key() {
            return Self::of_key(key);
        }
        let (whose, which) = match sender {
            Sender::Cluster => (0, 0),
            Sender::Replica(replica) => (replica.agent.0, replica.ordinal),
            Sender::Operator(token) => (token.0, u32::MAX),
            Sender::Webhook(agent) => (agent.0, 0),
        };
        let bytes = whose.to_be_bytes().into_iter().chain(which.to_be_bytes());
        let bytes = bytes.chain(post.key.as_deref().unwrap_or_default().bytes());
        Self::hash(post.priority, bytes)
    }

    /// The series of all messages to a key, whoever sends them.
    pub fn of_key(key: &Key) -> Self {
        Self::hash(
            MessagePriority::Normal,
            [0xff].into_iter().chain(key.as_str().bytes()),
        )
    }

    /// The series of the firings of one timer of a replica.
    pub fn of_timer(name: &str) -> Self {
        Self::hash(MessagePriority::Normal, [0xfe].into_iter().chain(name.bytes()))
    }

    /// The series of a message that a key sends. It is the same whichever replica commits for the key.
    pub fn sent_by_key(agent: AgentId, key: &Key, post: &OutgoingMessage) -> Self {
        if let Some(receiver) = post.to.key() {
            return Self::of_key(receiver);
        }
        let sender = agent.0.to_be_bytes().into_iter().chain(key.as_str().bytes());
        let ordering = post.key.as_deref().unwrap_or_default().bytes();
        Self::hash(post.priority, sender.chain([0xff]).chain(ordering))
    }

    fn hash(priority: MessagePriority, bytes: impl Iterator<Item = u8>) -> Self {
        let hash = bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        Self((u64::from(priority.rank()) << 62) | (hash >> 2))
    }

    /// The rank of its priority.
    pub fn rank(self) -> u8 {
        (self.0 >> 62) as u8
    }
}

/// A message that the hub has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Message {
    /// The cluster's number for it.
    pub number: u64,
    /// Who has sent it.
    pub sender: Sender,
    /// That sender in words: `x/1`, `x@alice`, `operator:NAME` or `cluster`.
    pub from: SmolStr,
    /// Log time at which it was accepted.
    pub at: Timestamp,
    /// What it stays in order with.
    pub series: OrderingKey,
    /// Where its receipts go.
    pub receipts_to: Option<MailboxId>,
    /// What the sender has said.
    pub post: OutgoingMessage,
    /// The firing, if a timer sent the message.
    pub timer: Option<Box<TimerFiring>>,
    /// The state of the receiving key. It is set only in the copy that is delivered.
    pub state: Option<Box<VersionedState>>,
}

named!(Message, omit & ["receipts_to", "timer", "state"]);

impl Message {
    /// Stamps what a sender has said.
    pub fn new(number: u64, (sender, from): (Sender, SmolStr), at: Timestamp, post: OutgoingMessage) -> Self {
        Self {
            number,
            sender,
            from,
            at,
            series: OrderingKey::of(sender, &post),
            receipts_to: None,
            post,
            timer: None,
            state: None,
        }
    }

    /// One that the cluster itself sends.
    pub fn of_cluster(number: u64, at: Timestamp, post: OutgoingMessage) -> Self {
        Self::new(number, (Sender::Cluster, "cluster".into()), at, post)
    }
}
