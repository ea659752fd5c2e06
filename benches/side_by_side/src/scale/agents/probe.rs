//! How fast the API answers while something else goes on.
//!
//! One client of each manager writes a config and reads it linearizably, at a slow pace. It waits for each answer, so a
//! stall counts once and not for each call that it would have held up: the slowest call says more of it than the p99.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use crate::{
    cluster::{Client, MEMBERS, Target},
    quorate::{Quorate, QuorateClient},
    scale::times::Times,
};

/// Between two writes of one client.
const PACE: Duration = Duration::from_millis(20);

/// After so long a call has failed.
const ANSWER: Duration = Duration::from_secs(10);

/// How long the calls took. Those that failed are among them.
#[derive(Debug, Clone, Serialize)]
pub struct Latency {
    pub writes: Option<Times>,
    pub reads: Option<Times>,
    pub failed: usize,
}

#[derive(Debug, Default)]
struct Calls {
    writes: Vec<Duration>,
    reads: Vec<Duration>,
    failed: usize,
}

/// The clients at work. Dropping it ends them.
pub struct Probe {
    clients: JoinSet<Calls>,
    over: Arc<AtomicBool>,
}

impl Probe {
    /// Connects and begins.
    ///
    /// # Errors
    /// A manager takes no connection.
    pub async fn start(target: &Quorate) -> Result<Self> {
        let (mut clients, over) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        for member in 0..MEMBERS {
            let client = target.connect(member, 1).await?.pop().context("no client")?;
            clients.spawn(call(client, member, over.clone()));
        }
        Ok(Self { clients, over })
    }

    /// Ends once the calls that are under way are answered.
    ///
    /// # Errors
    /// A client panicked.
    pub async fn stop(mut self) -> Result<Latency> {
        self.over.store(true, Ordering::Relaxed);
        let mut all = Calls::default();
        while let Some(ended) = self.clients.join_next().await {
            let calls = ended.context("a client panicked")?;
            all.writes.extend(calls.writes);
            all.reads.extend(calls.reads);
            all.failed += calls.failed;
        }
        Ok(Latency {
            writes: Times::of(all.writes),
            reads: Times::of(all.reads),
            failed: all.failed,
        })
    }
}

async fn call(mut client: QuorateClient, key: usize, over: Arc<AtomicBool>) -> Calls {
    let mut calls = Calls::default();
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !over.load(Ordering::Relaxed) {
        pace.tick().await;
        calls.failed += usize::from(!timed(client.put(key), &mut calls.writes).await);
        calls.failed += usize::from(!timed(client.read(key), &mut calls.reads).await);
    }
    calls
}

/// Adds how long a call took, and gives whether it worked.
async fn timed(call: impl Future<Output = Result<()>>, times: &mut Vec<Duration>) -> bool {
    let began = Instant::now();
    let answer = timeout(ANSWER, call).await;
    times.push(began.elapsed());
    matches!(answer, Ok(Ok(())))
}
