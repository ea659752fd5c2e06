//! One runner: joins once, and then holds a session for as long as it is told to, as a real one does.

use std::{collections::VecDeque, sync::Arc};

use quorate_model::{
    ContainerId, IncarnationClaim, Revision,
    session::{Assignment, FromManager, FromRunner, Hello, LIST_PART, PROTOCOL},
};
use quorate_runner::pace::{PATIENCE, SAMPLE, Tour, next_heartbeat};
use quorate_security::{self as security, JoinToken, KeyRequest, Leaf, Trust};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{
    container::{hello, name_of, sample},
    fleet::{Board, SharedRecord},
    ledger::Ledger,
    meter::Meter,
    placements::Placements,
    session::{Failure, Link},
};

/// Heartbeats that wait for their acknowledgement; more than come within any patience.
const MAX_WAITING: usize = 64;

/// What a runner has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunnerMode {
    /// Hold a session. Another number than before: close it, and begin at any manager.
    Live(u32),
    /// Keep the connection, and say and take nothing, like a container that is frozen.
    Silent,
    /// Close the connection and stay away, like a container that was killed. To live afterwards is another start.
    Gone,
}

/// Where all runners may go, and what they show there.
#[derive(Debug)]
pub struct ManagerAccess {
    /// The managers' session addresses, by member.
    pub managers: Vec<String>,
    pub token: JoinToken,
    pub trust: Trust,
    pub meter: Arc<Meter>,
    pub ledger: Ledger,
}

/// A runner that has joined.
pub struct Runner {
    access: Arc<ManagerAccess>,
    number: usize,
    name: String,
    /// Whether its container is one of those that are silenced.
    chosen: bool,
    container: ContainerId,
    tls: Arc<rustls::ClientConfig>,
    tour: Tour,
    /// Changes with each start.
    boot: u64,
    /// What tells this start from others.
    start: IncarnationClaim,
    seq: u64,
    applied: Revision,
    placements: Placements,
    /// The next sample; runners that started together do not measure together.
    sample_at: Instant,
}

/// Why a session is over.
enum Over {
    Failed(Failure),
    /// The order is another one.
    Told,
}

impl From<Failure> for Over {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Runner {
    /// Makes a key, asks for a certificate by the join token, and goes on asking, as a real runner does, until it is
    /// refused for good or has failed `tries` times.
    ///
    /// # Errors
    /// The last [`Failure`].
    pub async fn join(
        access: Arc<ManagerAccess>,
        number: usize,
        chosen: bool,
        tries: u32,
    ) -> Result<Self, Failure> {
        let name = name_of(number);
        let mut tour = Tour::new(access.managers.clone());
        let mut tried = 0;
        let (container, leaf) = loop {
            let began = Instant::now();
            let failure = match enroll(&access, tour.current(), &name).await {
                Ok(joined) => break joined,
                Err(failure) => failure,
            };
            tried += 1;
            if tried >= tries || matches!(failure, Failure::Refused { retry: false, .. }) {
                return Err(failure);
            }
            sleep(tour.failed(began.elapsed()).unwrap_or_default()).await;
        };
        Ok(Self {
            tour: Tour::new(access.managers.clone()),
            tls: security::session_client(&access.trust, Some(&leaf))?,
            access,
            number,
            name,
            chosen,
            container,
            boot: rand::random_range(1..=u64::MAX),
            start: IncarnationClaim {
                lock: rand::random_range(1..=u64::MAX),
                ..IncarnationClaim::default()
            },
            seq: 0,
            applied: 0,
            placements: Placements::default(),
            sample_at: Instant::now() + SAMPLE.mul_f64(rand::random_range(0.0..1.0)),
        })
    }

    /// Its container's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Does what it is told until it is aborted. The first session is opened when `gate` has room.
    pub async fn live(
        mut self,
        mut orders: watch::Receiver<RunnerMode>,
        board: Arc<Board>,
        gate: Arc<Semaphore>,
    ) {
        let slot = board.slot(self.name.clone());
        let mut gate = Some(gate);
        loop {
            let order = *orders.borrow_and_update();
            if let RunnerMode::Live(_) = order {
                let began = Instant::now();
                let over = self.session(order, &mut orders, &slot, &mut gate).await;
                slot.over();
                if let Over::Failed(failure) = over {
                    board.failed(&failure);
                    let pause = self.tour.failed(began.elapsed()).unwrap_or_default();
                    // An order ends the pause; whoever gives orders lives longer than this.
                    let _ = tokio::time::timeout(pause, orders.changed()).await;
                    if orders.borrow().eq(&order) {
                        continue;
                    }
                }
            } else if orders.changed().await.is_err() {
                return;
            }
            self.tour = Tour::new(self.access.managers.clone());
            if order == RunnerMode::Gone {
                self.boot = rand::random_range(1..=u64::MAX);
                self.start.session = 0;
                self.placements = Placements::default();
            }
        }
    }

    async fn session(
        &mut self,
        order: RunnerMode,
        orders: &mut watch::Receiver<RunnerMode>,
        slot: &SharedRecord,
        gate: &mut Option<Arc<Semaphore>>,
    ) -> Over {
        let opened = async {
            let room = match gate {
                Some(gate) => gate.acquire().await.ok(),
                None => None,
            };
            let link = self.open(slot).await;
            drop(room);
            link
        };
        let mut link = match opened.await {
            Ok(link) => link,
            Err(failure) => return failure.into(),
        };
        *gate = None;
        loop {
            match self.serve(&mut link, orders, slot).await {
                Over::Told if *orders.borrow_and_update() == RunnerMode::Silent => {
                    // Neither reads nor writes: the other side finds out by itself.
                    if orders.changed().await.is_err() {
                        return Over::Told;
                    }
                    // A container that thaws goes on with the session it had.
                    if *orders.borrow() != order {
                        return Over::Told;
                    }
                }
                over => return over,
            }
        }
    }

    async fn open(&mut self, slot: &SharedRecord) -> Result<Link, Failure> {
        let mut link = Link::open_hedged(&mut self.tour, &self.tls, &self.access.meter).await?;
        self.start.session += 1;
        let mut reports = self.placements.begin_session();
        let others = reports.split_off(reports.len().min(LIST_PART));
        let hello = Hello {
            start: self.start,
            placements: reports,
            ..hello(&self.name, self.boot, self.chosen)?
        };
        link.send(&FromRunner::Hello {
            protocol: PROTOCOL,
            hello,
        })
        .await?;
        match link.answer().await? {
            FromManager::Welcome {
                container,
                managers,
                start,
                ..
            } if container == self.container => {
                self.start.after = start;
                self.tour.learn(managers);
                self.tour.opened();
            }
            other => return Err(Failure::Unexpected(format!("{other:?} in place of a welcome"))),
        }
        link.report(others).await?;
        let here = self.tour.current();
        slot.opened(self.access.managers.iter().position(|manager| manager == here));
        Ok(link)
    }

    /// Until the session breaks, no heartbeat is counted for too long, or there is another order.
    async fn serve(
        &mut self,
        link: &mut Link,
        orders: &mut watch::Receiver<RunnerMode>,
        slot: &SharedRecord,
    ) -> Over {
        let mut waiting: VecDeque<(u64, Instant)> = VecDeque::new();
        let mut counted = Instant::now();
        let mut beat_at = Instant::now();
        loop {
            let sent = tokio::select! {
                _ = orders.changed() => return Over::Told,
                () = sleep_until(beat_at) => {
                    beat_at = Instant::now() + next_heartbeat();
                    self.beat(link, &mut waiting).await
                }
                () = sleep_until(self.sample_at) => {
                    self.sample_at = Instant::now() + SAMPLE;
                    link.send(&FromRunner::Sample(sample())).await
                }
                frame = link.next() => match frame {
                    Ok(FromManager::HeartbeatAck { seq }) => {
                        if let Some(sent) = acknowledged(&mut waiting, seq, &self.access.meter) {
                            counted = Instant::now();
                            slot.counted(sent);
                        }
                        Ok(())
                    }
                    Ok(frame) => {
                        if matches!(frame, FromManager::Desired { last: true, .. }) {
                            slot.listed();
                        }
                        self.take(frame, link).await
                    }
                    Err(failure) => Err(failure),
                },
                () = sleep_until(counted + PATIENCE) => Err(Failure::Slow("slow to count a heartbeat")),
            };
            if let Err(failure) = sent {
                return failure.into();
            }
        }
    }

    /// Takes a frame that is no acknowledgement, and answers it.
    async fn take(&mut self, frame: FromManager, link: &mut Link) -> Result<(), Failure> {
        match frame {
            FromManager::Echo { number } => link.send(&FromRunner::Echo { number }).await,
            FromManager::Spec {
                agent, generation, ..
            } => {
                self.placements.spec(agent, generation);
                Ok(())
            }
            FromManager::Desired {
                revision,
                placements,
                last,
            } => self.take_part(revision, placements, last, link).await,
            FromManager::DesiredChanges { revision, changes } => {
                let list = self.placements.changed(changes);
                self.take_part(revision, list, true, link).await
            }
            FromManager::Lease { .. }
            | FromManager::RenewCertificate
            | FromManager::Checkpoint { .. }
            | FromManager::Prefetch { .. }
            | FromManager::Managers { .. }
            | FromManager::Prefer { .. } => Ok(()),
            other => Err(Failure::Unexpected(format!("{other:?}"))),
        }
    }

    async fn take_part(
        &mut self,
        revision: Revision,
        part: Vec<Assignment>,
        last: bool,
        link: &mut Link,
    ) -> Result<(), Failure> {
        let Some(news) = self.placements.part(revision, part, last)? else {
            return Ok(());
        };
        self.applied = revision;
        self.access.ledger.note(self.number, &news);
        link.report(news).await
    }

    async fn beat(&mut self, link: &mut Link, waiting: &mut VecDeque<(u64, Instant)>) -> Result<(), Failure> {
        self.seq += 1;
        // A lease counts from before the sending.
        waiting.push_back((self.seq, Instant::now()));
        if waiting.len() > MAX_WAITING {
            waiting.pop_front();
        }
        self.access.meter.heartbeat();
        let (seq, applied) = (self.seq, self.applied);
        link.send(&FromRunner::Heartbeat { seq, applied }).await
    }
}

/// When the last of the heartbeats that this acknowledges was sent.
fn acknowledged(waiting: &mut VecDeque<(u64, Instant)>, seq: u64, meter: &Meter) -> Option<Instant> {
    let count = waiting.iter().take_while(|(waits, _)| *waits <= seq).count();
    meter.acknowledged(count);
    waiting.drain(..count).next_back().map(|(_, sent)| sent)
}

async fn enroll(access: &ManagerAccess, address: &str, name: &str) -> Result<(ContainerId, Leaf), Failure> {
    let request = KeyRequest::generate()?;
    let tls = security::pinned_client(access.token.ca())?;
    let mut link = Link::open(address, tls, &access.meter).await?;
    let enroll = FromRunner::Enroll {
        protocol: PROTOCOL,
        token: access.token.to_string(),
        csr: request.csr_pem,
        hello: hello(name, 1, false)?,
    };
    link.send(&enroll).await?;
    match link.answer().await? {
        FromManager::Certificate { container, chain } => {
            Ok((container, Leaf::from_pem(&chain, &request.key_pem)?))
        }
        other => Err(Failure::Unexpected(format!(
            "{other:?} in place of a certificate"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn an_acknowledgement_counts_for_all_heartbeats_up_to_it() {
        let (meter, now) = (Meter::default(), Instant::now());
        let mut waiting: VecDeque<_> = (1..=4).map(|seq| (seq, now + Duration::from_secs(seq))).collect();
        assert_eq!(
            acknowledged(&mut waiting, 3, &meter),
            Some(now + Duration::from_secs(3))
        );
        assert_eq!(acknowledged(&mut waiting, 3, &meter), None);
        assert_eq!((waiting.len(), meter.read().acknowledged), (1, 3));
    }
}
