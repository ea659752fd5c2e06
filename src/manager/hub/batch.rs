//! Puts the errands of many callers into few entries, one entry at a time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};

use super::{lock, misunderstood};
use crate::{
    command::{Command, HubCommand, HubOp, HubOpResult, Outcome, Principal},
    consensus::{Consensus, DEADLINE, ProposeError},
    model::{
        AgentId, ContainerId, Revision, TokenId,
        hub::{
            HubCaller, HubError, HubErrorKind, HubResponse,
            request::{FromHubResponse, HubRequest},
        },
    },
};

/// An entry takes no further errand that would bring it over so many bytes. A command of the control plane waits behind it.
pub(super) const ENTRY_BYTES: usize = 128 << 10;

/// What may wait for an entry, in bytes.
const QUEUE_BYTES: usize = 32 << 20;
/// What of that one runner or one token may have.
const SOURCE_BYTES: usize = QUEUE_BYTES / 8;

/// What an errand counts beside its own bytes: its party, and the work that even the smallest one is.
const OP_BYTES: usize = 128;

/// With fewer concurrent callers than this, an entry is never delayed.
const GATHER_CALLERS: usize = 16;
/// An entry of this many bytes is never delayed, because its fixed cost is already a small share.
const GATHER_BYTES: usize = ENTRY_BYTES / 4;
/// The longest delay of an entry.
const GATHER_TIMEOUT: Duration = Duration::from_millis(2);

/// What came of an errand, and the revision of its entry.
type Answer = Result<(HubResponse, Revision), HubError>;

#[derive(Debug)]
struct Job {
    caller: HubCaller,
    op: HubOp,
    bytes: usize,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

impl Job {
    fn source(&self) -> Source {
        match self.caller {
            HubCaller::Replica { container, .. } => Source::Runner(container),
            HubCaller::Operator { token, .. } => Source::Operator(token),
            HubCaller::Webhook(agent) => Source::Webhook(agent),
        }
    }

    /// Letters that are taken for nobody would wait for their deadline.
    fn is_wanted(&self) -> bool {
        let only_takes = match &self.op {
            HubOp::Fetch(fetch) => fetch.ack.is_empty(),
            HubOp::TakeFromNats(reading) => reading.max > 0,
            _ => false,
        };
        !self.answer.is_closed() || !only_takes
    }

    fn answer(self, answer: Answer) {
        // Nobody waits any more: the effect stays.
        let _ = self.answer.send(answer);
    }
}

/// Whose errands wait behind each other: those of a runner, or those of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Runner(ContainerId),
    Operator(TokenId),
    Webhook(AgentId),
}

/// What waits. The sources take turns, so that one with much to say delays another by one errand only.
#[derive(Debug, Default)]
struct Queue {
    /// The jobs of each source, and their bytes.
    of: BTreeMap<Source, (VecDeque<Job>, usize)>,
    turns: VecDeque<Source>,
    bytes: usize,
    /// The number of further jobs that the next entry waits for.
    awaited: usize,
}

impl Queue {
    fn is_gathering(&self) -> bool {
        self.awaited > 0 && self.bytes < GATHER_BYTES
    }

    /// Sets the number of jobs to wait for, before `answered` callers get their responses. The next entry waits for only three
    /// quarters of all callers, so that a few slow ones do not delay it.
    fn expect_callers(&mut self, answered: usize) {
        let queued: usize = self.of.values().map(|(jobs, _)| jobs.len()).sum();
        let callers = answered + queued;
        self.awaited = if callers < GATHER_CALLERS {
            0
        } else {
            (callers * 3 / 4).saturating_sub(queued)
        };
    }

    fn has_room(&self, job: &Job) -> bool {
        let own = self.of.get(&job.source()).map_or(0, |(_, bytes)| *bytes);
        self.bytes + job.bytes <= QUEUE_BYTES && own + job.bytes <= SOURCE_BYTES
    }

    /// Puts a job behind those of its source, or back before all.
    fn push(&mut self, job: Job, is_back: bool) {
        let source = job.source();
        let (jobs, bytes) = self.of.entry(source).or_default();
        *bytes += job.bytes;
        self.bytes += job.bytes;
        if is_back {
            self.turns.retain(|other| *other != source);
            self.turns.push_front(source);
            return jobs.push_front(job);
        }
        self.turns.extend(jobs.is_empty().then_some(source));
        jobs.push_back(job);
    }

    fn pop(&mut self) -> Option<Job> {
        let source = self.turns.pop_front()?;
        let (jobs, bytes) = self.of.get_mut(&source)?;
        let job = jobs.pop_front()?;
        *bytes -= job.bytes;
        self.bytes -= job.bytes;
        match jobs.is_empty() {
            true => drop(self.of.remove(&source)),
            false => self.turns.push_back(source),
        }
        Some(job)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Batcher {
    queue: Mutex<Queue>,
    filled: Notify,
    gathers: bool,
}

fn busy() -> HubError {
    HubErrorKind::Unavailable
        .because("too many hub requests are waiting for the Raft log; nothing was done, try again")
}

impl Batcher {
    /// Creates a batcher that, under load, briefly waits for the callers of one entry to call again before it starts the next.
    ///
    /// Otherwise those callers always just miss the next entry. They split into groups that take turns, and each group costs a
    /// round of replication and disk syncs.
    pub(super) fn gathering() -> Self {
        Self {
            gathers: true,
            ..Self::default()
        }
    }

    /// Adds a request to the next log entry that has space for it. Returns the response and the revision of that entry.
    pub(super) async fn submit<R: HubRequest<HubOp>>(
        &self,
        caller: &HubCaller,
        request: R,
    ) -> Result<(R::Response, Revision), HubError> {
        let (response, revision) = self.run_op(caller, request.encode()).await?;
        Ok((R::Response::decode(response)?, revision))
    }

    async fn run_op(&self, caller: &HubCaller, op: HubOp) -> Answer {
        let (answer, answered) = oneshot::channel();
        let job = Job {
            caller: caller.clone(),
            bytes: op.bytes() + OP_BYTES,
            op,
            deadline: Instant::now() + DEADLINE,
            answer,
        };
        let is_gathering = {
            let mut queue = lock(&self.queue);
            if !queue.has_room(&job) {
                return Err(busy());
            }
            queue.push(job, false);
            queue.awaited = queue.awaited.saturating_sub(1);
            queue.is_gathering()
        };
        if !is_gathering {
            self.filled.notify_one();
        }
        let stopped = || HubErrorKind::Unknown.because("this manager stopped");
        answered.await.unwrap_or_else(|_| Err(stopped()))
    }

    pub(super) async fn run(&self, consensus: &Consensus) {
        loop {
            let jobs = self.next_batch();
            if jobs.is_empty() {
                self.filled.notified().await;
                continue;
            }
            let began = Instant::now();
            let ops = jobs.iter().map(|job| (job.caller.clone(), job.op.clone()));
            match propose(consensus, ops.collect()).await {
                Ok((answers, revision)) => self.hand_back(jobs, answers, revision),
                Err(error) => jobs.into_iter().for_each(|job| job.answer(Err(error.clone()))),
            }
            // Waiting longer than an entry takes would cost more time than it saves.
            self.gather(began.elapsed().min(GATHER_TIMEOUT)).await;
        }
    }

    fn is_gathering(&self) -> bool {
        lock(&self.queue).is_gathering()
    }

    /// Waits for the expected jobs, for at most `limit`.
    async fn gather(&self, limit: Duration) {
        let gathered = async {
            while self.is_gathering() {
                self.filled.notified().await;
            }
        };
        let _ = timeout(limit, gathered).await;
        // From here on, every new job must wake the batcher.
        lock(&self.queue).awaited = 0;
    }

    fn next_batch(&self) -> Vec<Job> {
        let (mut queue, now) = (lock(&self.queue), Instant::now());
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while let Some(job) = queue.pop() {
            if bytes > 0 && bytes + job.bytes > ENTRY_BYTES {
                queue.push(job, true);
                break;
            }
            if job.deadline <= now {
                job.answer(Err(busy()));
            } else if job.is_wanted() {
                bytes += job.bytes;
                jobs.push(job);
            }
        }
        jobs
    }

    /// Answers the callers. What the entry has not got to goes first with the next one. An errand that had the whole entry and
    /// is still unfinished goes last, or it would take the next entries too.
    fn hand_back(&self, jobs: Vec<Job>, answers: Vec<HubOpResult>, revision: Revision) {
        // An entry that reached its work limit was already full.
        if self.gathers && answers.iter().all(Option::is_some) {
            lock(&self.queue).expect_callers(jobs.len());
        }
        let (mut left, first_took_all) = (Vec::new(), matches!(answers.first(), Some(None)));
        for (job, answer) in jobs.into_iter().zip(answers) {
            match answer {
                Some(answer) => job.answer(answer.map(|answer| (answer, revision))),
                None => left.push(job),
            }
        }
        let mut queue = lock(&self.queue);
        for (place, job) in left.into_iter().enumerate().rev() {
            queue.push(job, place > 0 || !first_took_all);
        }
    }
}

async fn propose(
    consensus: &Consensus,
    ops: Vec<(HubCaller, HubOp)>,
) -> Result<(Vec<HubOpResult>, Revision), HubError> {
    let reply = consensus.propose(Principal::Manager, None, Command::Hub(HubCommand::Batch(ops)));
    let reply = reply.await.map_err(|error| match error {
        ProposeError::Unknown(why) => HubErrorKind::Unknown.because(format!(
            "the outcome is unknown: {why}; retry the request, using the same `id` for a message"
        )),
        other => HubErrorKind::Unavailable.because(other.to_string()),
    })?;
    match reply.result {
        Ok(Outcome::Errands(answers)) => Ok((answers, reply.revision)),
        _ => Err(misunderstood()),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::model::hub::{Address, Fetch, OutgoingMessage};

    #[tokio::test]
    async fn an_errand_that_takes_a_whole_entry_lets_the_others_go_first() {
        let batcher = Batcher::default();
        for token in [1, 2, 3].map(TokenId) {
            let (caller, ack) = (HubCaller::Operator { token, inbox: None }, vec![1]);
            let fetch = HubOp::Fetch(Fetch {
                ack,
                max: 1,
                after: None,
            });
            assert!(batcher.run_op(&caller, fetch).now_or_never().is_none());
        }
        batcher.hand_back(batcher.next_batch(), vec![None; 3], 1);
        let sources: Vec<_> = batcher.next_batch().iter().map(Job::source).collect();
        assert_eq!(sources, [2, 3, 1].map(|token| Source::Operator(TokenId(token))));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_busy_batcher_waits_for_its_callers_to_return() {
        let batcher = Batcher::gathering();
        let send = |calls: usize, bytes: usize| {
            let caller = HubCaller::Operator {
                token: TokenId(1),
                inbox: None,
            };
            for _ in 0..calls {
                let posts = vec![OutgoingMessage::new("1", Address::All, vec![0_u8; bytes])];
                let call = batcher.run_op(&caller, HubOp::Send { posts, stored: 0 });
                assert!(call.now_or_never().is_none());
            }
        };
        let finish_entry = || {
            let jobs = batcher.next_batch();
            let answers = vec![Some(Ok(HubResponse::Sent(Default::default()))); jobs.len()];
            batcher.hand_back(jobs, answers, 1);
        };
        send(GATHER_CALLERS - 1, 1);
        finish_entry();
        assert!(batcher.gather(GATHER_TIMEOUT).now_or_never().is_some());

        send(32, 1);
        finish_entry();
        let mut gathered = Box::pin(batcher.gather(GATHER_TIMEOUT));
        send(23, 1);
        assert!(gathered.as_mut().now_or_never().is_none());
        send(1, 1);
        assert!(gathered.now_or_never().is_some());

        // The wait also ends if no caller returns, or if the entry is large enough.
        finish_entry();
        batcher.gather(GATHER_TIMEOUT).await;
        assert!(!batcher.is_gathering());
        send(32, 1);
        finish_entry();
        send(1, GATHER_BYTES);
        assert!(!batcher.is_gathering());
    }

    /// A runner that sent and cancelled, again and again, could fill the queue of all.
    #[tokio::test]
    async fn one_source_neither_fills_the_queue_nor_keeps_another_waiting() {
        let batcher = Batcher::default();
        let send = |token| {
            let caller = HubCaller::Operator {
                token: TokenId(token),
                inbox: None,
            };
            let posts = vec![OutgoingMessage::new("1", Address::All, vec![0; 50 << 10])];
            batcher
                .run_op(&caller, HubOp::Send { posts, stored: 0 })
                .now_or_never()
        };
        let queued = (0..1000).take_while(|_| send(1).is_none()).count();
        assert!((70..=82).contains(&queued), "{queued}");
        assert!(send(2).is_none());
        let sources: Vec<_> = batcher.next_batch().iter().map(Job::source).collect();
        assert_eq!(sources, [1, 2].map(|token| Source::Operator(TokenId(token))));
    }
}
