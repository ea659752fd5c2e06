//! Topics that are kept in a stream of NATS JetStream, and not in the log. A message there is known by its **sequence**.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{FIRST_TRANSIENT, Message};

/// Messages in streams have numbers from here to twice this: eight bits for the stream, and the sequence.
pub const FIRST_IN_NATS: u64 = 2 * FIRST_TRANSIENT;

/// The sequences of a stream are below this.
pub const SEQUENCES: u64 = 1 << 44;

/// What is added to a sequence of this stream to give a message's number. The configuration refuses two streams with the same.
pub fn first_number_of(stream: &str) -> u64 {
    FIRST_IN_NATS + u64::from(crc32fast::hash(stream.as_bytes()) & 0xff) * SEQUENCES
}

/// What a manager has found in a part of a stream for one mailbox.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NatsReading {
    /// The stream's name.
    pub stream: SmolStr,
    /// The first sequence of that part.
    pub from: u64,
    /// The first sequence behind it.
    pub to: u64,
    /// The sequences of the mailbox's messages in it, ascending. Those that are settled may be left out.
    pub found: Vec<u64>,
    /// Those of them that have expired or have no attempt left. They come whole, since dead letters are kept in the state.
    pub dead: Vec<Arc<Message>>,
    /// How many the receiver takes at most. With zero only dead letters are made.
    pub max: u32,
    /// As [`Fetch::after`](super::Fetch::after).
    pub after: Option<u64>,
}
