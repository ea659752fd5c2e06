//! The leader's real loops on a simulated manager, and the way of heartbeats to them.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, ThreadId},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_consensus::{
    Consensus, Leadership, ProposeError,
    peers::{ConnectionKind, Peers},
};
use quorate_control::{
    LivenessTable, StateHandle, agent_loops,
    liveness::{HeartbeatBatch, HeartbeatBatchAck},
};
use quorate_model::{
    Revision, Tables, Timestamp,
    command::{Command, ControllerKind, Reply},
};
use quorate_state::State;
use tokio::{runtime::Handle, sync::watch, task::JoinSet, time::Instant};

/// For a digest's way to the leader and back.
const ANSWER: Duration = Duration::from_millis(600);

/// What loops and sessions have of their manager.
#[derive(Clone)]
pub struct Manager {
    pub consensus: Consensus,
    peers: Peers,
    table: Arc<LivenessTable>,
    /// What its wall clock showed, and when.
    wall: (Timestamp, Instant),
}

impl Manager {
    /// From here on it counts digests, and runs the loops whenever it leads.
    pub fn start(consensus: Consensus, peers: Peers, wall: (Timestamp, Instant)) -> Arc<Self> {
        let table = Arc::default();
        let this = Arc::new(Self {
            consensus,
            peers,
            table,
            wall,
        });
        this.peers.answer(
            ConnectionKind::FORWARD,
            &this,
            |this, _, digest: HeartbeatBatch| async move {
                this.count(digest)
                    .await
                    .ok_or_else(|| "it does not lead".to_owned())
            },
        );
        tokio::spawn(Arc::clone(&this).lead());
        this
    }

    async fn lead(self: Arc<Self>) {
        let mut leadership = self.watch_leadership();
        loop {
            let led = *leadership.borrow_and_update();
            let loops = led.map(|led| agent_loops(&*self, &self.table, led.term));
            let _aborted_when_dropped: JoinSet<()> = loops.into_iter().flatten().map(in_place).collect();
            if leadership.wait_for(|now| *now != led).await.is_err() {
                return;
            }
        }
    }

    /// Has the leader count heartbeats, as `session::fan_in` does.
    pub async fn send(&self, digest: HeartbeatBatch) -> Option<HeartbeatBatchAck> {
        match self.consensus.leader()? {
            leader if leader == self.consensus.id() => self.count(digest).await,
            leader => self.peers.ask(leader, &digest, ANSWER).await.ok(),
        }
    }

    async fn count(&self, mut digest: HeartbeatBatch) -> Option<HeartbeatBatchAck> {
        (*self.watch_leadership().borrow())?;
        let mut strangers = digest.take_strangers(&self.state());
        self.table.count(&digest);
        let lease = self.state().liveness().windows.self_stop;
        self.consensus.confirm_leading().await.ok()?;
        strangers.extend(digest.take_strangers(&self.state()));
        Some(HeartbeatBatchAck { lease, strangers })
    }
}

/// The product's own, but for the wall clock.
impl StateHandle for Manager {
    async fn propose(&self, by: ControllerKind, command: Command) -> Result<Reply, ProposeError> {
        StateHandle::propose(&self.consensus, by, command).await
    }

    fn state(&self) -> Arc<State> {
        StateHandle::state(&self.consensus)
    }

    fn watch(&self, tables: Tables) -> watch::Receiver<Revision> {
        self.consensus.watch(tables)
    }

    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        self.consensus.watch_leadership()
    }

    fn session_addresses(&self) -> Vec<String> {
        self.consensus.session_addresses()
    }

    fn wall(&self) -> Timestamp {
        self.wall.0.after(self.wall.1.elapsed())
    }
}

/// Runs a loop as if it did in place what it hands to a thread. A thread ends when it likes, so nothing else may go on
/// meanwhile, and the scheduler must not hear of it.
async fn in_place(mut work: BoxFuture<'static, ()>) {
    let threads = Handle::current().metrics();
    poll_fn(|cx| {
        let woken = Arc::new(Woken {
            task: cx.waker().clone(),
            here: thread::current().id(),
            by_a_thread: AtomicBool::new(false),
        });
        let waker = Waker::from(woken.clone());
        loop {
            let polled = work.as_mut().poll(&mut Context::from_waker(&waker));
            assert!(polled.is_pending(), "a control loop ended");
            while is_busy(&threads) {
                thread::sleep(Duration::from_micros(20));
            }
            if !woken.by_a_thread.swap(false, Ordering::SeqCst) {
                return Poll::Pending;
            }
        }
    })
    .await
}

struct Woken {
    task: Waker,
    here: ThreadId,
    by_a_thread: AtomicBool,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        if thread::current().id() == self.here {
            self.task.wake_by_ref();
        } else {
            self.by_a_thread.store(true, Ordering::SeqCst);
        }
    }
}

/// Whether a blocking thread is at work.
#[cfg(not(clippy))]
fn is_busy(threads: &tokio::runtime::RuntimeMetrics) -> bool {
    threads.num_blocking_threads() > threads.num_idle_blocking_threads()
}

/// Those counts need `--cfg tokio_unstable`. `make lint` goes without it, so that it checks the dependencies only once.
#[cfg(clippy)]
fn is_busy(_: &tokio::runtime::RuntimeMetrics) -> bool {
    false
}
