//! Collects the heartbeats of all sessions into digests for the leader.
//!
//! Every half second, one digest carries the latest heartbeat of each session that has sent one since. So the
//! leader's cost grows with the number of managers, not of containers. A heartbeat that was not confirmed
//! stays for the next digest, unless a newer one has arrived or its session is over. One that is counted twice is
//! only counted later, which is safe while its runner lives.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{
    control::liveness::HeartbeatBatchAck, model::ContainerId, session::connection::registry::Handle,
    task::SpawnBoxed,
};

/// Between digests. A heartbeat after a quiet time goes at once.
const PERIOD: Duration = Duration::from_millis(500);

/// The same after [`Heartbeats::hurry`].
const URGENT_PERIOD: Duration = Duration::from_millis(100);

/// Digests under way at most. They are as many as are sent while one waits for its answer, so that none is held back.
const IN_FLIGHT: usize = 5;

/// What a digest holds of a session: container, start of its runner, latest heartbeat.
pub(in crate::session) type DigestEntry = (ContainerId, u64, u64);

/// A session's latest heartbeat that nobody confirmed yet.
#[derive(Debug, Clone)]
struct Beat {
    session: Arc<Handle>,
    seq: u64,
}

/// Heartbeats that wait for the next digest.
#[derive(Debug, Default)]
pub(in crate::session) struct Heartbeats {
    waiting: Mutex<HashMap<ContainerId, Beat>>,
    arrived: Notify,
    is_urgent: AtomicBool,
    hurried: Notify,
}

impl Heartbeats {
    /// A session sent a heartbeat.
    pub(in crate::session) fn beat(&self, session: &Arc<Handle>, seq: u64) {
        let mut waiting = self.lock();
        let beat = Beat {
            session: session.clone(),
            seq,
        };
        match waiting.get_mut(&session.container) {
            Some(known) if Arc::ptr_eq(&known.session, session) => known.seq = known.seq.max(seq),
            _ => {
                waiting.insert(session.container, beat);
            }
        }
        drop(waiting);
        self.arrived.notify_one();
    }

    /// Sends the next digest early, for a runner that has spent part of its lease on reconnecting.
    pub(in crate::session) fn hurry(&self) {
        if !self.is_urgent.swap(true, Ordering::Relaxed) {
            self.hurried.notify_one();
        }
    }

    /// Sends digests for ever. `send` gives the leader's word on one that was counted and confirmed.
    pub(in crate::session) async fn run<F>(&self, send: impl Fn(Vec<DigestEntry>) -> F)
    where
        F: Future<Output = Option<HeartbeatBatchAck>> + Send + 'static,
    {
        let mut under_way = JoinSet::new();
        let mut last: Option<Instant> = None;
        loop {
            let ready = !self.lock().is_empty();
            // A leader that has yet to answer gets no additional digests.
            let is_urgent = self.is_urgent.load(Ordering::Relaxed) && under_way.is_empty();
            let period = if is_urgent { URGENT_PERIOD } else { PERIOD };
            let next = last.map_or_else(Instant::now, |last| last + period);
            tokio::select! {
                () = self.hurried.notified() => {}
                () = self.arrived.notified(), if !ready => {}
                () = sleep_until(next), if ready && under_way.len() < IN_FLIGHT => {
                    last = Some(Instant::now());
                    self.is_urgent.store(false, Ordering::Relaxed);
                    let beats = mem::take(&mut *self.lock());
                    let heartbeats = beats.values().map(|b| (b.session.container, b.session.boot, b.seq));
                    let sent = send(heartbeats.collect());
                    under_way.spawn_boxed(async move { (sent.await, beats) });
                }
                Some(ended) = under_way.join_next() => {
                    // A task that was lost takes its heartbeats along; the next second brings others.
                    if let Ok((lease, beats)) = ended {
                        self.settle(lease, beats);
                    }
                }
            }
        }
    }

    fn settle(&self, counted: Option<HeartbeatBatchAck>, mut beats: HashMap<ContainerId, Beat>) {
        if let Some(HeartbeatBatchAck { lease, strangers }) = counted {
            // Their next heartbeat is looked at anew.
            strangers.iter().for_each(|id| drop(beats.remove(id)));
            beats
                .into_values()
                .for_each(|beat| beat.session.acknowledge(beat.seq, lease));
            return;
        }
        let mut waiting = self.lock();
        for (container, beat) in beats {
            let over = beat.session.is_replaced() || beat.session.counted() >= beat.seq;
            if !over {
                // What came meanwhile is newer.
                waiting.entry(container).or_insert(beat);
            }
        }
        drop(waiting);
        self.arrived.notify_one();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<ContainerId, Beat>> {
        // Nothing panics while it is held.
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        sync::{mpsc, oneshot},
        time::{advance, timeout},
    };

    use super::*;
    use crate::session::connection::registry::SessionRegistry;

    type Sent = (Vec<DigestEntry>, oneshot::Sender<bool>);

    /// Starts a collector. Its digests come out here, each with a channel for its answer.
    fn start() -> (Arc<Heartbeats>, mpsc::UnboundedReceiver<Sent>) {
        let heartbeats = Arc::new(Heartbeats::default());
        let (sender, digests) = mpsc::unbounded_channel();
        let running = heartbeats.clone();
        tokio::spawn(async move {
            let send = move |heartbeats| {
                let (answer, wait) = oneshot::channel();
                sender.send((heartbeats, answer)).unwrap();
                async move {
                    wait.await.unwrap_or(false).then_some(HeartbeatBatchAck {
                        lease: Duration::from_secs(8),
                        strangers: Vec::new(),
                    })
                }
            };
            running.run(send).await;
        });
        (heartbeats, digests)
    }

    fn session(n: u64) -> Arc<Handle> {
        Arc::new(Handle::new(ContainerId(n), 10 + n))
    }

    async fn acknowledged(session: &Handle, seq: u64) {
        while session.counted() != seq {
            session.woken().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_heartbeat_goes_at_once_and_the_next_ones_together() {
        let (heartbeats, mut digests) = start();
        let (one, two) = (session(1), session(2));
        let began = Instant::now();
        heartbeats.beat(&one, 1);
        let (sent, answer) = digests.recv().await.unwrap();
        assert_eq!(
            (sent, began.elapsed()),
            (vec![(one.container, 11, 1)], Duration::ZERO)
        );
        heartbeats.beat(&one, 2);
        heartbeats.beat(&two, 7);
        heartbeats.beat(&one, 3);
        answer.send(true).unwrap();
        acknowledged(&one, 1).await;
        assert_eq!(began.elapsed(), Duration::ZERO, "an answer waits for no digest");

        let (mut sent, answer) = digests.recv().await.unwrap();
        sent.sort_unstable();
        assert_eq!(sent, [(one.container, 11, 3), (two.container, 12, 7)]);
        assert_eq!(began.elapsed(), PERIOD);
        heartbeats.beat(&one, 4);
        answer.send(true).unwrap();
        acknowledged(&one, 3).await;
        acknowledged(&two, 7).await;
    }

    #[tokio::test(start_paused = true)]
    async fn what_nobody_confirmed_is_sent_again_unless_a_newer_one_came() {
        let (heartbeats, mut digests) = start();
        let (one, two) = (session(1), session(2));
        heartbeats.beat(&one, 1);
        let (_, answer) = digests.recv().await.unwrap();
        heartbeats.beat(&two, 1);
        answer.send(false).unwrap();
        let (sent, answer) = digests.recv().await.unwrap();
        assert_eq!(sent.len(), 2, "{sent:?}");
        heartbeats.beat(&one, 2);
        answer.send(false).unwrap();
        let (mut sent, _answer) = digests.recv().await.unwrap();
        sent.sort_unstable();
        assert_eq!(sent, [(one.container, 11, 2), (two.container, 12, 1)]);
        assert_eq!((one.counted(), two.counted()), (0, 0));
    }

    /// A manager that had been cut off told of it much later, and a runner that was dead and fenced was ready again.
    #[tokio::test(start_paused = true)]
    async fn the_last_heartbeat_of_a_session_that_is_over_is_not_sent_again() {
        let (heartbeats, mut digests) = start();
        let (roster, one) = (SessionRegistry::default(), session(1));
        let place = roster.enter(one.clone());
        heartbeats.beat(&one, 1);
        let (_, answer) = digests.recv().await.unwrap();
        answer.send(false).unwrap();
        let (_, answer) = digests.recv().await.unwrap();
        drop(place);
        answer.send(false).unwrap();
        assert!(timeout(PERIOD * 4, digests.recv()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn digests_that_hang_hold_up_others_only_when_they_are_many() {
        let (heartbeats, mut digests) = start();
        let one = session(1);
        let mut hanging = Vec::new();
        for seq in 1..=IN_FLIGHT as u64 {
            heartbeats.beat(&one, seq);
            hanging.push(digests.recv().await.unwrap().1);
        }
        heartbeats.beat(&one, 90);
        assert!(timeout(PERIOD * 4, digests.recv()).await.is_err());
        hanging.pop().unwrap().send(true).unwrap();
        assert_eq!(digests.recv().await.unwrap().0, [(one.container, 11, 90)]);
        // An older digest that fails later takes nothing back.
        drop(hanging);
        advance(PERIOD).await;
        assert_eq!(one.counted(), IN_FLIGHT as u64);
        heartbeats.beat(&one, 91);
        assert_eq!(digests.recv().await.unwrap().0, [(one.container, 11, 91)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_session_is_not_acknowledged_for_an_earlier_one() {
        let (heartbeats, mut digests) = start();
        let (first, second) = (session(1), session(1));
        heartbeats.beat(&first, 900);
        let (_, answer) = digests.recv().await.unwrap();
        heartbeats.beat(&second, 1);
        answer.send(true).unwrap();
        acknowledged(&first, 900).await;
        assert_eq!(second.counted(), 0);
        assert_eq!(digests.recv().await.unwrap().0, [(second.container, 11, 1)]);
        // Both in the time of one digest.
        let third = session(1);
        heartbeats.beat(&second, 700);
        heartbeats.beat(&third, 1);
        assert_eq!(digests.recv().await.unwrap().0, [(third.container, 11, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_urgent_digest_is_early_unless_the_leader_is_slow() {
        let (heartbeats, mut digests) = start();
        heartbeats.beat(&session(1), 1);
        digests.recv().await.unwrap().1.send(true).unwrap();
        let mut unanswered = Vec::new();
        for (container, period) in [(2, URGENT_PERIOD), (3, PERIOD)] {
            let began = Instant::now();
            heartbeats.beat(&session(container), 1);
            heartbeats.hurry();
            unanswered.push(digests.recv().await.unwrap());
            assert_eq!(began.elapsed(), period);
        }
    }
}
