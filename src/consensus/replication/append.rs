//! The append lane: entries flow one way, acknowledgements the other, in order and pipelined.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::OptionFuture,
    stream::{self, BoxStream},
};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::terms::check_log;
use crate::{
    cluster::{finalize, status::Halt},
    core::Core,
    model::{ManagerId, Member},
    peers::{BoxedStream, Channel, ConnectionKind, Peers, io_error},
    types::{LogId, TypeConfig},
};

/// A peer that takes nothing for this long is gone.
const STUCK: Duration = Duration::from_secs(5);

/// A connection on which nothing arrives for this long is closed: its other end is gone.
const IDLE: Duration = Duration::from_secs(600);

/// How often a manager whose disk has fallen behind looks whether it may take more.
const UNTIL_WRITTEN: Duration = Duration::from_millis(10);

/// Requests that may be under way; the sender pauses above that.
const IN_FLIGHT: usize = 64;

/// The longest delay of an answer that acknowledges no new entry. Each commit causes such an answer, and the leader does not
/// wait for it, so it is usually written together with the next one.
const DELAYED_ACK: Duration = Duration::from_millis(20);

type Answer = StreamAppendResult<TypeConfig>;
type Results = BoxStream<'static, io::Result<Answer>>;

/// Where a lane's streams get their connections from.
#[derive(Clone)]
pub(crate) struct AppendLane {
    peers: Peers,
    target: ManagerId,
    member: Member,
    /// A connection on which everything that was asked is answered. Raft ends a stream whenever it has caught up and begins the next one soon after: a connection that
    /// the one before left clean serves it too, for a handshake costs more than a small append.
    idle: Arc<Mutex<Option<Channel>>>,
}

impl std::fmt::Debug for AppendLane {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AppendLane")
            .field("peers", &self.peers)
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

impl AppendLane {
    pub fn new(peers: Peers, target: ManagerId, member: Member) -> Self {
        Self {
            peers,
            target,
            member,
            idle: Arc::default(),
        }
    }

    /// Sends what `input` yields and yields the answers, in order. A connection serves one stream at a
    /// time, and the next one only if nothing of this one is left on it: a stream that broke off leaves
    /// answers behind that belong to nobody.
    ///
    /// An answer is due within `due` of its request.
    pub async fn stream<S>(&self, mut input: S, due: Duration) -> io::Result<Results>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        // The pause after a failure is made by the input before it yields. Who dials first makes none, and dials
        // a manager that is away as fast as it can be refused.
        let Some(first) = input.next().await else {
            return Ok(stream::empty().boxed());
        };
        let channel = match self.take_idle() {
            Some(idle) => idle,
            None => self
                .peers
                .connect(ConnectionKind::APPEND, self.target, &self.member)
                .await?
                .into(),
        };
        let pipeline = Box::new(Pipeline {
            input: Some(stream::iter([first]).chain(input).boxed()),
            channel,
            write_deadline: None,
            unanswered: 0,
            answer_deadline: Instant::now(),
            due,
            idle: self.idle.clone(),
        });
        Ok(stream::unfold(Some(pipeline), |pipeline| async move {
            let mut pipeline = pipeline?;
            let Some(answer) = pipeline.next().await.transpose() else {
                let Pipeline { channel, idle, .. } = *pipeline;
                *lock(&idle) = Some(channel);
                return None;
            };
            // Anything but a plain success ends the stream: what is behind it is void.
            let go_on = matches!(answer, Ok(Ok(_)));
            Some((answer, go_on.then_some(pipeline)))
        })
        .boxed())
    }

    /// The connection that the last stream left, unless the other side has ended it or says more than
    /// it was asked.
    fn take_idle(&self) -> Option<Channel> {
        let mut idle = lock(&self.idle).take()?;
        let silent = idle.reader.read::<Answer>().now_or_never().is_none();
        silent.then_some(idle)
    }
}

/// Every critical section is a single operation, so a panic leaves nothing half done.
fn lock(idle: &Mutex<Option<Channel>>) -> std::sync::MutexGuard<'_, Option<Channel>> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes requests and reads their answers. Both happen in the task that polls it, which saves a task switch for each request.
struct Pipeline {
    /// `None` after the last request.
    input: Option<BoxStream<'static, AppendEntriesRequest<TypeConfig>>>,
    channel: Channel,
    /// Set while a request is being written.
    write_deadline: Option<Instant>,
    /// The requests that are written and not answered.
    unanswered: usize,
    /// The deadline of the next answer.
    answer_deadline: Instant,
    due: Duration,
    idle: Arc<Mutex<Option<Channel>>>,
}

impl Pipeline {
    /// The next answer, or `None` once all requests are answered.
    async fn next(&mut self) -> io::Result<Option<Answer>> {
        let Channel { reader, writer } = &mut self.channel;
        loop {
            let (is_writing, is_waiting) = (self.write_deadline.is_some(), self.unanswered > 0);
            let deadline = is_waiting.then_some(self.answer_deadline);
            let deadline = deadline.into_iter().chain(self.write_deadline).min();
            if deadline.is_none() && self.input.is_none() {
                return Ok(None);
            }
            let input = self
                .input
                .as_mut()
                .filter(|_| !is_writing && self.unanswered < IN_FLIGHT);
            tokio::select! {
                biased;
                written = writer.flush(), if is_writing => {
                    written.map_err(io_error)?;
                    if !is_waiting {
                        self.answer_deadline = Instant::now() + self.due;
                    }
                    self.write_deadline = None;
                    self.unanswered += 1;
                }
                answer = reader.read::<Answer>(), if is_waiting => {
                    let answer = answer.map_err(io_error)?.ok_or(io::ErrorKind::UnexpectedEof)?;
                    self.unanswered -= 1;
                    self.answer_deadline = Instant::now() + self.due;
                    return Ok(Some(answer));
                }
                Some(request) = OptionFuture::from(input.map(StreamExt::next)) => match request {
                    Some(request) => {
                        writer.push(&request).map_err(io_error)?;
                        self.write_deadline = Some(Instant::now() + STUCK);
                    }
                    None => self.input = None,
                },
                Some(()) = OptionFuture::from(deadline.map(sleep_until)) => return Err(io::ErrorKind::TimedOut.into()),
            }
        }
    }
}

/// The places in the log that a request names.
pub(crate) fn places(request: &AppendEntriesRequest<TypeConfig>) -> impl Iterator<Item = Option<&LogId>> {
    let entries = request.entries.iter().map(|entry| Some(&entry.log_id));
    entries.chain([request.prev_log_id.as_ref(), request.leader_commit.as_ref()])
}

/// The other side: feeds entries to raft, in order, and sends its answers back, in order.
pub(crate) async fn serve(core: Arc<Core>, stream: BoxedStream) {
    let Channel { reader, mut writer } = stream.into();
    let hears = core.clone();
    let input = stream::unfold(reader, move |mut reader| {
        let hears = hears.clone();
        async move {
            // What a slow disk has not written yet is in memory. The leader pauses meanwhile.
            while hears.log.is_full() {
                sleep(UNTIL_WRITTEN).await;
            }
            match timeout(IDLE, reader.read::<AppendEntriesRequest<TypeConfig>>()).await {
                Ok(Ok(Some(request))) => {
                    let checked = hears.terms.check(&request.vote);
                    if let Err(why) = checked.and_then(|()| check_log(&request.vote, places(&request))) {
                        tracing::warn!(%why, "received an invalid replication request from a manager; closing the connection");
                        return None;
                    }
                    hears.heard_of(&request.vote, request.leader_commit);
                    // Not even into the log: what comes behind it may have fields that this program would lose.
                    let mut entries = request.entries.iter();
                    if let Some(why) = entries.find_map(|entry| finalize::beyond(&entry.payload)) {
                        (hears.fatal)(Halt::Version(why.to_string()));
                        return None;
                    }
                    // The leader tries again, and finds out when there is room.
                    hears.rooms.takes_entries().then_some((request, reader))
                }
                Ok(Err(error)) => {
                    if error.is_violation() {
                        tracing::warn!(%error, "a manager violated the peer protocol; closing the connection");
                    }
                    None
                }
                _ => None,
            }
        }
    });
    let mut answers = std::pin::pin!(core.raft.stream_append(input));
    let (mut acknowledged, mut delay) = (None, std::pin::pin!(sleep(Duration::ZERO)));
    loop {
        tokio::select! {
            biased;
            answer = answers.next() => {
                let Some(Ok(answer)) = answer else { return };
                let answer: Answer = answer.map_err(Into::into);
                if writer.push(&answer).is_err() {
                    return;
                }
                if answer.is_ok_and(|last| acknowledged.replace(last) == Some(last)) {
                    // The timer is not moved for each answer, because setting it may wake another thread.
                    let now = Instant::now();
                    if delay.deadline() <= now {
                        delay.as_mut().reset(now + DELAYED_ACK);
                    }
                    continue;
                }
            }
            () = &mut delay, if writer.pending() > 0 => {}
        }
        // A peer that takes nothing is given up.
        if !matches!(timeout(STUCK, writer.flush()).await, Ok(Ok(()))) {
            return;
        }
    }
}
