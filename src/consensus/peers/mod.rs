//! Connections between managers, and the requests that managers send each other over them.
//!
//! Each connection has one purpose, its [`ConnectionKind`], so that a snapshot or a large batch never delays a heartbeat. A connection
//! starts with a hello message that identifies the calling manager, its data directory, the target manager and the supported
//! protocol versions. Both sides reject a manager whose incarnation (the identity of its data directory) differs from the one in
//! the membership: its data was wiped, including its earlier votes and acknowledgements.
//!
//! This module does not interpret the traffic. Other modules register their handlers with [`Peers`]:
//!
//! - A [`PeerRequest`] has a numeric id, a request type and a response type. Its handler is registered with [`Peers::answer`].
//!   A manager sends it to one other manager with [`Peers::ask`], to several with [`Peers::ask_each`], or to all others with
//!   [`Peers::ask_others`]. Many requests share a connection, and each response is sent as soon as it is ready.
//! - A connection can also be used as a raw byte stream, with [`Peers::take`] on one side and [`Peers::connect`] on the other.
//!
//! Outgoing streams come from a [`Dial`], and incoming ones are passed to [`Peers::serve`]. They are TLS over TCP in
//! production, and can be any transport in a simulation. The membership comes from [`Members`], which consensus implements.

#[cfg(test)]
mod golden_tests;
mod hello;
mod link;
mod links;
mod reachability;
mod request;
mod serve;
mod services;
#[cfg(test)]
mod tests;
mod transit;

use std::{collections::BTreeMap, fmt::Debug, io, sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf},
    time::Instant,
};

pub use self::{
    hello::ConnectionKind,
    link::Link,
    request::{PeerRequest, PeerResponses, QuestionId, RequestError},
};
use self::{hello::Dialer, links::Links, request::Ping, services::Services};
use crate::{
    model::{ManagerId, Member, PeerInfo, ShutOut, Versions},
    wire::{FramedReader, FramedWriter, WireError},
};

#[cfg(feature = "fuzzing")]
pub use self::{
    hello::{Hello, Welcome},
    request::{RequestFrame, ResponseFrame},
};

/// The largest frame between managers, in bytes: a batch of entries, each with a config of up to 256 KiB.
pub const MAX_FRAME_BYTES: usize = 64 << 20;

/// Any two-way byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A stream whose other end is known.
pub type BoxedStream = Box<dyn Stream>;

/// Opens authenticated streams to other managers.
pub trait Dial: Debug + Send + Sync + 'static {
    /// Connects to the peer address of a manager. At the other end has to be `who`, or where that is `None` any manager
    /// that lives there.
    fn dial(&self, address: String, who: Option<ManagerId>) -> BoxFuture<'static, io::Result<BoxedStream>>;

    /// Whether an error of such a connection says that the other side lets this manager in under no circumstances.
    fn shut_out(&self, error: &io::Error) -> Option<ShutOut> {
        let _ = error;
        None
    }
}

/// A manager's status in the local copy of the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipStatus {
    /// There is no membership yet.
    Unformed,
    /// The manager is a member, with this data directory.
    Member {
        /// The random number that identifies its data directory.
        incarnation: u64,
    },
    /// The membership does not include the manager. It either joined more recently than this manager knows, or never joined.
    Stranger,
    /// The manager was a member and has been removed.
    Removed,
}

/// Who the managers are, as far as is known here.
pub trait Members: Send + Sync + 'static {
    /// What the membership says of one.
    fn standing(&self, id: ManagerId) -> MembershipStatus;
    /// Whether it is a member, as far as others say where that is not certain here.
    fn is_vouched_for(&self, id: ManagerId) -> BoxFuture<'_, bool>;
    /// All of them but this one.
    fn others(&self) -> BTreeMap<ManagerId, Member>;
    /// The cluster version: there is nothing to say to a manager that speaks only older ones.
    fn cluster_version(&self) -> u16;
    /// Called when a manager's control connection to this one has ended.
    fn disconnected(&self, _id: ManagerId) {}
}

/// This manager's identity on every connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalNode {
    /// The manager's id.
    pub id: ManagerId,
    /// The random number that identifies its data directory.
    pub incarnation: u64,
}

/// A connection on which both sides speak in frames.
pub struct Channel {
    /// What comes in.
    pub reader: FramedReader<ReadHalf<BoxedStream>>,
    /// What goes out.
    pub writer: FramedWriter<WriteHalf<BoxedStream>>,
}

impl From<BoxedStream> for Channel {
    fn from(stream: BoxedStream) -> Self {
        let (read, write) = tokio::io::split(stream);
        Self {
            reader: FramedReader::new(read, MAX_FRAME_BYTES),
            writer: FramedWriter::new(write, MAX_FRAME_BYTES),
        }
    }
}

/// The ways to all other managers, and what this one answers them. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

struct Shared {
    dialer: Dialer,
    services: Services,
    /// The ways for what can't wait, kept open.
    control: Links,
    /// The ways for all other questions, made when there is one.
    forward: Links,
    /// For questions with little time.
    aside: Links,
    blobs: Links,
    blob_parts: Links,
    hub: Links,
    began: Instant,
}

impl Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers")
            .field("me", &self.shared.dialer.me)
            .finish_non_exhaustive()
    }
}

impl Peers {
    /// No connection is made before there is something to say.
    pub fn new(dial: Arc<dyn Dial>, me: LocalNode) -> Self {
        let dialer = Dialer::new(dial, me);
        Self {
            shared: Arc::new(Shared {
                control: Links::new(dialer.clone(), ConnectionKind::CONTROL),
                forward: Links::new(dialer.clone(), ConnectionKind::FORWARD),
                aside: Links::new(dialer.clone(), ConnectionKind::FORWARD),
                blobs: Links::new(dialer.clone(), ConnectionKind::BLOBS),
                blob_parts: Links::new(dialer.clone(), ConnectionKind::BLOB_PARTS),
                hub: Links::new(dialer.clone(), ConnectionKind::HUB),
                dialer,
                services: Services::default(),
                began: Instant::now(),
            }),
        }
    }

    /// This manager.
    pub fn me(&self) -> LocalNode {
        self.shared.dialer.me
    }

    /// Says who knows the managers. Until then, and after that one is gone, there are none.
    pub fn set_members<T: Members>(&self, members: &Arc<T>) {
        self.shared.dialer.set_members(members);
    }

    fn members(&self) -> Option<Arc<dyn Members>> {
        self.shared.dialer.members()
    }

    /// All other managers, as the membership here has them.
    pub fn others(&self) -> BTreeMap<ManagerId, Member> {
        self.members().map(|members| members.others()).unwrap_or_default()
    }

    /// The way to `target` for what can't wait, as long as it is the same manager at the same address.
    pub fn control(&self, target: ManagerId, member: &Member) -> Arc<Link> {
        self.shared.control.to(target, member)
    }

    /// A connection of its own for questions to `target`.
    pub fn link(&self, lane: ConnectionKind, target: ManagerId, member: Member) -> Link {
        Link::new(self.shared.dialer.clone(), lane, target, member)
    }

    /// Connects to `target`, which must have the data directory that the membership holds.
    ///
    /// # Errors
    /// When it can't be reached, refuses, or is another one.
    pub async fn connect(
        &self,
        lane: ConnectionKind,
        target: ManagerId,
        member: &Member,
    ) -> io::Result<BoxedStream> {
        let expected = Some(member.incarnation);
        let dialer = &self.shared.dialer;
        let opened = dialer.open(lane, target, &member.info, expected).await?;
        Ok(opened.0)
    }

    /// The incarnation of whoever lives at the address of `target`.
    ///
    /// # Errors
    /// When nobody answers there.
    pub async fn incarnation_at(&self, target: ManagerId, info: &PeerInfo) -> io::Result<u64> {
        let opened = self
            .shared
            .dialer
            .open(ConnectionKind::JOIN, target, info, None)
            .await?;
        Ok(opened.1)
    }

    /// Whether an error of a connection says that the other manager lets this one in under no circumstances.
    pub fn shut_out(&self, error: &io::Error) -> Option<ShutOut> {
        self.shared.dialer.dial.shut_out(error)
    }

    /// Asks one other manager.
    ///
    /// # Errors
    /// [`RequestError`]: a manager that is not a member is not asked.
    pub async fn ask<Q: PeerRequest>(
        &self,
        target: ManagerId,
        question: &Q,
        limit: Duration,
    ) -> Result<Q::Answer, RequestError> {
        self.ask_over(&self.shared.forward, target, question, limit).await
    }

    /// As [`Self::ask`], over a connection of its own. A question that is far too late ends its connection, and one with little
    /// time must not take the runners' heartbeats along.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn ask_aside<Q: PeerRequest>(
        &self,
        target: ManagerId,
        question: &Q,
        limit: Duration,
    ) -> Result<Q::Answer, RequestError> {
        self.ask_over(&self.shared.aside, target, question, limit).await
    }

    /// As [`Self::ask`], on [`ConnectionKind::BLOBS`], [`ConnectionKind::BLOB_PARTS`] or [`ConnectionKind::HUB`].
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn ask_on<Q: PeerRequest>(
        &self,
        lane: ConnectionKind,
        target: ManagerId,
        question: &Q,
        limit: Duration,
    ) -> Result<Q::Answer, RequestError> {
        let links = match lane {
            ConnectionKind::BLOBS => &self.shared.blobs,
            ConnectionKind::BLOB_PARTS => &self.shared.blob_parts,
            ConnectionKind::HUB => &self.shared.hub,
            _ => &self.shared.forward,
        };
        self.ask_over(links, target, question, limit).await
    }

    async fn ask_over<Q: PeerRequest>(
        &self,
        links: &Links,
        target: ManagerId,
        question: &Q,
        limit: Duration,
    ) -> Result<Q::Answer, RequestError> {
        let others = self.others();
        let Some(member) = others.get(&target) else {
            return Err(RequestError::NotSent(format!(
                "manager {target} is not one of the other members of this cluster"
            )));
        };
        links.keep_only(|id| others.contains_key(id));
        links.to(target, member).ask(question, limit).await
    }

    /// Asks all other managers at once, each with the same time.
    pub async fn ask_others<Q: PeerRequest + Sync>(
        &self,
        question: &Q,
        limit: Duration,
    ) -> PeerResponses<Q::Answer> {
        self.ask_each(self.others().into_keys(), question, limit).await
    }

    /// Asks some other managers at once, each with the same time.
    pub async fn ask_each<Q: PeerRequest + Sync>(
        &self,
        targets: impl IntoIterator<Item = ManagerId>,
        question: &Q,
        limit: Duration,
    ) -> PeerResponses<Q::Answer> {
        let asked = targets.into_iter().map(async |id| {
            let answer = self.ask(id, question, limit).await;
            (id, answer)
        });
        let mut answers = PeerResponses::default();
        for (id, answer) in join_all(asked).await {
            match answer {
                Ok(answer) => drop(answers.answered.insert(id, answer)),
                Err(error) => {
                    tracing::debug!(manager = id, %error, "a manager did not respond");
                    answers.unanswered.push(id);
                }
            }
        }
        answers
    }

    /// Answers a question of other managers that comes on `lane`, for as long as `owner` lives.
    ///
    /// An error is a refusal: it says that nothing was done, and why.
    pub fn answer<Q, T, F>(
        &self,
        lane: ConnectionKind,
        owner: &Arc<T>,
        answer: impl Fn(Arc<T>, ManagerId, Q) -> F + Send + Sync + 'static,
    ) where
        Q: PeerRequest,
        T: Send + Sync + 'static,
        F: Future<Output = Result<Q::Answer, String>> + Send + 'static,
    {
        self.shared.services.answer(lane, owner, answer);
    }

    /// Takes over the connections of other managers on `lane`, for as long as `owner` lives.
    pub fn take<T, F>(
        &self,
        lane: ConnectionKind,
        owner: &Arc<T>,
        take: impl Fn(Arc<T>, ManagerId, BoxedStream) -> F + Send + Sync + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        self.shared.services.take(lane, owner, take);
    }

    /// How long the last look took at each other manager that answered it.
    pub fn round_trips(&self) -> BTreeMap<ManagerId, Option<Duration>> {
        let trips = self.shared.control.round_trips();
        let others = self.others().into_keys();
        others.map(|id| (id, trips.get(&id).copied())).collect()
    }

    /// The number of other managers that are reachable, and the number of all other managers.
    pub fn reached(&self) -> (usize, usize) {
        let (others, reachable) = (self.others(), &self.shared.dialer.reachable);
        let reached = others.keys().filter(|id| reachable.contains(**id));
        (reached.count(), others.len())
    }

    /// The last version that each other manager speaks, as it said a moment ago.
    pub fn versions(&self) -> BTreeMap<ManagerId, u16> {
        self.shared.control.versions()
    }

    /// Asks all other managers what they speak.
    pub async fn ask_versions(&self, limit: Duration) -> PeerResponses<Versions> {
        self.ask_others(&Ping, limit).await
    }

    /// Keeps the ways open that can't wait to be made, for ever.
    pub async fn keep_open(&self) {
        self.shared.control.keep_open(|| self.others()).await;
    }
}

/// As an error of a stream.
pub fn io_error(error: WireError) -> io::Error {
    match error {
        WireError::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other),
    }
}
