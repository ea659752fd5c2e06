//! Topics of the hub (the message broker) that are stored in a NATS JetStream stream. `docs/reference/jetstream.md` describes them for users.
//!
//! ```text
//!  send:    a manager checks the message on a linearizable read, signs it with its recipients, and appends it to the stream
//!  receive: a manager reads the stream from the position of the mailbox (the recipient's queue), and records the sequence
//!           numbers of the messages in the replicated state, with one Raft log entry
//! ```
//!
//! Guarantees:
//!
//! - Nothing is sent to a stream until its configuration has been checked. Everything else keeps working while NATS is down.
//! - A message is delivered only if a manager of this cluster signed it, and only to the mailboxes that this manager listed.
//! - A payload enters the Raft log only as a dead letter (an undeliverable message).
//! - Quorate creates no NATS consumers. A consumer would deliver later messages while earlier ones are lost with a failed manager,
//!   and it knows nothing of epochs (the fencing tokens of replicas). Stream positions, the receiver that holds each message and
//!   delivery attempts are in the replicated state instead, so acknowledging a message does not need NATS.

mod check;
mod connection;
mod envelope;
mod nats;
mod receive;
mod send;

use std::{fmt, path::PathBuf, sync::Mutex};

use futures::future::join_all;
use smol_str::SmolStr;
use zeroize::Zeroizing;

use self::{connection::NatsConnection, envelope::Signer, nats::KnownEnds};
use crate::{
    consensus::Consensus,
    model::hub::{Address, HubError, HubErrorKind, OutgoingMessage, TopicPattern},
};

/// A user of NATS, and the password.
pub type NatsLogin = (String, Zeroizing<String>);

/// Where some topics are kept.
pub struct NatsSettings {
    /// Which topics.
    pub pattern: TopicPattern,
    /// The servers.
    pub urls: Vec<String>,
    /// The stream's name.
    pub name: SmolStr,
    /// In the stream's account.
    pub login: Option<NatsLogin>,
    /// In the system account.
    pub system_login: NatsLogin,
    /// Whom to believe that it is NATS, in place of whom this machine believes.
    pub ca_file: Option<PathBuf>,
}

/// One stream, as this manager knows it.
pub(super) struct NatsStream {
    settings: NatsSettings,
    signer: Signer,
    /// In the stream's account.
    connection: NatsConnection,
    /// What the last check has found.
    fitness: Mutex<Result<(), HubError>>,
    ends: tokio::sync::Mutex<Option<KnownEnds>>,
}

/// All streams of a manager. There are none by default.
#[derive(Default)]
pub struct NatsStreams(Vec<NatsStream>);

impl fmt::Debug for NatsStreams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|stream| &stream.settings.name))
            .finish()
    }
}

impl NatsStreams {
    /// `secret` is the same on all managers of the cluster, for ever.
    pub fn new(all: Vec<NatsSettings>, secret: &[u8; 32]) -> Self {
        let stream = |settings: NatsSettings| NatsStream {
            signer: Signer::new(secret, &settings.name),
            connection: NatsConnection::default(),
            fitness: Mutex::new(Err(settings.away("it has not been checked yet"))),
            ends: tokio::sync::Mutex::default(),
            settings,
        };
        Self(all.into_iter().map(stream).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Connects, and checks each stream again and again.
    pub(super) async fn run(&self, consensus: &Consensus) {
        join_all(self.0.iter().map(|stream| stream.keep_checked(consensus))).await;
    }

    /// The first of these durable ones that go the same way, and their stream unless that way is the log.
    pub(super) fn way_of<'a>(
        &self,
        posts: &'a [OutgoingMessage],
    ) -> (&'a [OutgoingMessage], Option<&NatsStream>) {
        let place = |post: &OutgoingMessage| match &post.to {
            Address::Topic(topic) => self
                .0
                .iter()
                .position(|stream| stream.settings.pattern.matches(topic)),
            _ => None,
        };
        let first = posts.first().and_then(place);
        let same = posts.iter().take_while(|post| place(post) == first).count();
        (&posts[..same], first.and_then(|at| self.0.get(at)))
    }
}

impl NatsSettings {
    /// Nothing was done, and it may work later.
    fn away(&self, why: impl fmt::Display) -> HubError {
        let Self { name, pattern, .. } = self;
        HubErrorKind::Unavailable.because(format!(
            "the stream `{name}` for topics `{pattern}` is unavailable: {why}"
        ))
    }

    /// It will not work before somebody changes NATS.
    fn unfit(&self, why: impl fmt::Display) -> HubError {
        let Self { name, pattern, .. } = self;
        HubErrorKind::NotListening.because(format!(
            "the stream `{name}` for topics `{pattern}` is rejected: {why}"
        ))
    }
}
