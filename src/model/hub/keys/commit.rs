//! The commit: state, acknowledgements, messages and timers that take effect together or not at all.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{Key, StateValue, Timer, TimerSpec, VersionedState, require, timer::check_timer_name};
use crate::{
    encoding::named::named,
    hub::{
        Address, HubError, HubErrorKind, MAX_BATCH, MAX_INLINE_BYTES, MAX_PAYLOAD_BYTES, MessageKind,
        OutgoingMessage, SendAck, is_transient,
    },
};

/// The maximum number of messages, of timers to set, and of timers to cancel in one commit.
pub const MAX_COMMIT_ITEMS: usize = 256;

/// The limit for the messages and timers of one commit, without the payloads that become blobs. With the state, it fits one entry.
const MAX_LOGGED_BYTES: usize = 320 << 10;

/// A change that one log entry applies completely or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default)]
pub struct Commit {
    /// The deduplication id. A second commit of the same replica with this id gets the first one's response.
    pub id: SmolStr,
    /// The key whose state and timers change. Without one, those of the calling replica change.
    pub key: Option<Key>,
    /// The version that the state must have.
    pub if_version: Option<u64>,
    /// The new state; `None` keeps the current one.
    pub state: Option<StateValue>,
    /// Whether the state and all timers are deleted.
    pub delete: bool,
    /// The messages to acknowledge. The calling process must hold each of them.
    pub ack: Vec<u64>,
    /// The messages to send.
    pub send: Vec<OutgoingMessage>,
    /// The timers to set or replace.
    pub set_timers: Vec<TimerSpec>,
    /// The timers to cancel. They are cancelled before others are set.
    pub cancel_timers: Vec<SmolStr>,
}

named!(
    Commit,
    omit & [
        "key",
        "if_version",
        "state",
        "delete",
        "ack",
        "send",
        "set_timers",
        "cancel_timers"
    ]
);

impl Commit {
    /// Validates everything that does not depend on the cluster's state, and drops acknowledgements of transient messages.
    ///
    /// # Errors
    /// `Invalid` or `TooLarge`.
    pub fn check(&mut self) -> Result<(), HubError> {
        require(
            (1..=128).contains(&self.id.len()) && self.id.bytes().all(|byte| byte.is_ascii_graphic()),
            "`id` must be 1 to 128 visible ASCII characters",
        )?;
        require(
            self.ack.len() <= MAX_BATCH,
            "a commit can acknowledge at most 1000 messages",
        )?;
        self.ack.retain(|number| !is_transient(*number));
        let counts = [self.send.len(), self.set_timers.len(), self.cancel_timers.len()];
        require(
            counts.iter().all(|count| *count <= MAX_COMMIT_ITEMS),
            "a commit can send 256 messages, set 256 timers and cancel 256 timers at most",
        )?;
        require(
            !self.delete || self.state.is_none() && self.set_timers.is_empty(),
            "a commit with `delete` cannot set `state` or timers",
        )?;
        let names: BTreeSet<_> = self.set_timers.iter().map(|timer| &timer.name).collect();
        require(
            names.len() == self.set_timers.len(),
            "a commit cannot set two timers with the same name",
        )?;
        self.state.as_ref().map_or(Ok(()), StateValue::check)?;
        self.set_timers.iter().try_for_each(TimerSpec::check)?;
        self.cancel_timers
            .iter()
            .try_for_each(|name| check_timer_name(name))?;
        self.send.iter().try_for_each(|post| self.check_message(post))?;
        self.check_size()
    }

    fn check_message(&self, post: &OutgoingMessage) -> Result<(), HubError> {
        let answers_transient = matches!(post.to, Address::Reply(request) if is_transient(request));
        require(
            !post.transient && !answers_transient && post.kind != MessageKind::Request,
            "a commit can send only durable messages and replies to durable requests: send others after the commit",
        )?;
        require(
            !(post.receipts && self.key.is_some()),
            "a key cannot ask for `receipts`: have the receiver send a message back",
        )?;
        post.check()
    }

    fn check_size(&self) -> Result<(), HubError> {
        let payloads = self.send.iter().map(|post| post.payload.len());
        let in_blobs: usize = payloads.filter(|bytes| *bytes > MAX_INLINE_BYTES).sum();
        let messages: usize = self.send.iter().map(OutgoingMessage::bytes).sum();
        let timers = postcard::serialized_size(&(&self.set_timers, &self.cancel_timers));
        let logged = timers.map_or(usize::MAX, |timers| timers + messages - in_blobs);
        if logged <= MAX_LOGGED_BYTES && in_blobs <= MAX_PAYLOAD_BYTES {
            return Ok(());
        }
        Err(HubErrorKind::TooLarge.because(
            "the commit is too large: its timers and messages are limited to 320 KiB, plus 8 MiB in payloads that are larger than 64 KiB",
        ))
    }

    /// The requests that the commit replies to.
    pub fn replied(&self) -> impl Iterator<Item = u64> {
        self.send.iter().filter_map(|post| match post.to {
            Address::Reply(request) => Some(request),
            _ => None,
        })
    }
}

/// The response to an accepted commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitResult {
    /// The commit's id.
    pub id: SmolStr,
    /// The state's version after the commit; 0 after `delete`.
    pub version: u64,
    /// Whether a commit with this id was accepted before.
    pub repeated: bool,
    /// The messages that were sent; empty for a repeated commit.
    pub sent: Vec<SendAck>,
}

/// The state and the timers of a key or a replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerSnapshot {
    /// The state.
    pub state: VersionedState,
    /// The timers, ordered by name.
    pub timers: Vec<(SmolStr, Timer)>,
}
