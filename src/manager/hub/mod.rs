//! A manager's part of the hub (the message broker). It serves operators, and the agents whose runners are connected to it.
//!
//! Durable messages go through the Raft log into mailboxes (the recipients' queues). Transient messages bypass the log: managers
//! relay them in memory. A session is a runner's connection to a manager.
//!
//! ```text
//!  call ──durable────> batch ──log entry──> state ──changed mailboxes──> waiters ──> receive: a second log entry takes messages
//!    └────transient──> relay ──> the manager with the receiver's session ──> its queue ──┘
//!                        └─────> managers with watchers
//! ```
//!
//! Guarantees:
//!
//! - All decisions about durable messages are made by the replicated state. If a manager crashes, only its pending calls are
//!   lost, and each can be retried on any other manager.
//! - Hub traffic cannot flood the Raft log. A manager has at most one entry each of sends, receives and commits in flight, of
//!   limited size, and batches later calls into the next entry. A control plane command therefore waits behind only a few entries.
//! - Messages are taken from a mailbox only for a call that is waiting for them.
//!
//! Sessions and the API authenticate callers. The mailbox rules are in `state/hub`.

mod batch;
pub(crate) mod followers;
mod jetstream;
mod keys;
mod ops;
mod packing;
mod payload;
mod receive;
mod relay;
mod send;
pub mod traffic;
mod transient;
mod waiters;
pub(crate) mod wake;
mod watchers;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{MissedTickBehavior, interval};

use self::{
    batch::Batcher,
    followers::Followers,
    payload::{LOAD_TIMEOUT, Payloads},
    relay::Relays,
    traffic::Traffic,
    transient::Transients,
    waiters::Waiters,
    watchers::Watchers,
};
pub use self::{
    jetstream::{NatsLogin, NatsSettings, NatsStreams},
    watchers::Watcher,
};
use crate::{
    blobs::Blobs,
    consensus::Consensus,
    model::{
        EventId, ObjectKind, Subject, Tables,
        hub::{Delivery, HubCall, HubCaller, HubError, HubErrorKind, HubResponse},
    },
    peers::Peers,
    state::State,
};

/// Between two looks at what ends by time here: transient messages, and what other managers know of watchers.
const TIDY: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug)]
pub struct Hub {
    consensus: Consensus,
    sends: Batcher,
    /// Apart from sends, so that receivers make room while senders wait or are refused.
    receives: Batcher,
    /// Apart from both, because commits make room in mailboxes but are refused when a manager is short of space.
    commits: Batcher,
    blobs: Arc<Blobs>,
    payloads: Payloads,
    waiters: Waiters,
    followers: Followers,
    transients: Transients,
    relays: Relays,
    watchers: Watchers,
    traffic: Traffic,
    streams: NatsStreams,
}

impl Hub {
    /// Answers other managers from here on. Calls wait until [`Self::run`] runs.
    pub fn start(consensus: Consensus, peers: Peers, blobs: Arc<Blobs>, streams: NatsStreams) -> Arc<Self> {
        let hub = Arc::new(Self {
            consensus,
            sends: Batcher::gathering(),
            receives: Batcher::default(),
            commits: Batcher::default(),
            blobs: blobs.clone(),
            payloads: Payloads::new(blobs),
            waiters: Waiters::default(),
            followers: Followers::default(),
            transients: Transients::default(),
            relays: Relays::new(peers),
            watchers: Watchers::default(),
            traffic: Traffic::default(),
            streams,
        });
        hub.answer_peers();
        hub
    }

    /// Proposes batches and wakes those who wait, for ever.
    pub async fn run(self: Arc<Self>) {
        let (sends, receives) = (
            self.sends.run(&self.consensus),
            self.receives.run(&self.consensus),
        );
        tokio::join!(
            sends,
            receives,
            self.commits.run(&self.consensus),
            Box::pin(self.pack_states()),
            self.wake(),
            self.tell_events(),
            self.tidy(),
            self.streams.run(&self.consensus)
        );
    }

    /// Serves one call. It may be dropped at any point; what it has proposed takes effect all the same.
    ///
    /// # Errors
    /// [`HubError`]. Only `Unknown` may have had an effect, and a receive may have acknowledged before it fails.
    pub async fn call(&self, caller: &HubCaller, call: HubCall) -> Result<HubResponse, HubError> {
        self.call_with_permit(caller, call, Box::new(())).await
    }

    /// Like [`Self::call`]. `permit` accounts for the memory of the call. A request drops it together with its payload once it is
    /// accepted, and does not hold it while it waits for the reply.
    pub async fn call_with_permit(
        &self,
        caller: &HubCaller,
        mut call: HubCall,
        permit: Box<dyn Send>,
    ) -> Result<HubResponse, HubError> {
        call.check()?;
        match call {
            HubCall::Send(posts) => self.send(caller, posts).await.map(HubResponse::Sent),
            HubCall::Request(post, wait) => self
                .request(caller, *post, wait, permit)
                .await
                .map(HubResponse::Replied),
            HubCall::Receive(fetch, wait) => {
                self.receive(caller, fetch, wait).await.map(HubResponse::Fetched)
            }
            HubCall::Settle(numbers, verdict) => {
                self.settle(caller, numbers, verdict).await.map(HubResponse::from)
            }
            HubCall::Commit(commit) => self.commit(caller, commit).await.map(HubResponse::Committed),
            HubCall::Output(output) => {
                self.send_output(caller, output).await?;
                Ok(HubResponse::Sent(Default::default()))
            }
            HubCall::ReadState(key) => {
                let snapshot = Box::pin(self.read_state(caller, key.as_ref())).await?;
                Ok(HubResponse::State(Box::new(snapshot)))
            }
            HubCall::Subscribe { add, remove } if add.is_empty() && remove.is_empty() => {
                let state = self.consensus.read().await?;
                Ok(HubResponse::Subscribed(
                    state.subscriptions_of(&state.resolve_caller(caller)?),
                ))
            }
            HubCall::Subscribe { add, remove } => {
                let (topics, _) = self
                    .receives
                    .submit(caller, ops::Subscribe { add, remove })
                    .await?;
                Ok(HubResponse::Subscribed(topics))
            }
        }
    }

    /// Looks at the state as it is here. A refusal is not believed before a linearizable read has repeated it.
    ///
    /// # Errors
    /// Those of `look`; `Unavailable` without a quorum.
    pub async fn look<T>(&self, look: impl Fn(&State) -> Result<T, HubError>) -> Result<T, HubError> {
        let here = look(&self.consensus.objects());
        match here {
            Ok(found) => Ok(found),
            Err(_) => look(&*self.consensus.read().await?),
        }
    }

    /// Puts the payload back into a message that has a blob in its place.
    ///
    /// # Errors
    /// `NotFound` if the payload is lost, and `Unavailable` if it cannot be read now.
    pub async fn load_payload(&self, delivery: &mut Delivery) -> Result<(), HubError> {
        Ok(self.payloads.load(delivery, LOAD_TIMEOUT).await?)
    }

    async fn wake(&self) {
        let mut changes = self.consensus.watch(Tables::of(&[ObjectKind::Message]));
        let mut seen = State::default();
        loop {
            let state = Arc::clone(&self.consensus.objects());
            self.waiters.wake(state.changed_mailboxes(&seen));
            self.followers.wake(&state, &seen);
            // All of it would keep what other tables have let go, for as long as no message comes.
            seen = state.only_mailboxes();
            drop(state);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Shows the events of the cluster to watchers. Subscribers have them from the state.
    async fn tell_events(&self) {
        let mut changes = self.consensus.watch(Tables::of(&Subject::KINDS));
        let mut told = EventId::end_of(self.consensus.objects().revision());
        while changes.changed().await.is_ok() {
            let state = self.consensus.objects();
            if !self.watchers.is_empty() {
                let events = state.events(Some(told)).unwrap_or_default();
                events.iter().for_each(|event| self.watchers.show_event(event));
            }
            self.count_events(&state, told);
            told = EventId::end_of(state.revision());
        }
    }

    async fn tidy(&self) {
        let mut ticks = interval(TIDY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.transients.drop_old();
            if !self.watchers.is_empty() {
                self.relays.announce_watchers().await;
            }
        }
    }
}

fn misunderstood() -> HubError {
    HubErrorKind::Unknown.because("the Raft log returned an unexpected response")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics while one is held.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
