//! The control loops, which run only on the leader.
//!
//! They schedule, replace and migrate agents, detect failed containers, remove the records of stopped containers, watch
//! engines, adopt the containers found there, scale pools and scan networks.
//!
//! Each loop starts when this manager becomes the leader and stops when it loses leadership. A loop takes no input: it reads the
//! state, decides and proposes commands, then waits for a signal or its next period, whichever comes first. It can be stopped
//! and restarted at any point. A failed proposal is not retried, because the next iteration decides again. Only adoption and
//! pools act on containers directly. The other loops change the desired state, and runners converge on it.

mod breaker;
mod earlier_fence;
mod expire;
pub mod liveness;
mod log_clock;
mod replica;
mod rollout;
mod schedule;

// What the simulation does without.
#[cfg(feature = "program")]
pub mod adopt;
#[cfg(feature = "program")]
mod adopt_queue;
#[cfg(feature = "program")]
mod adopt_sightings;
#[cfg(feature = "program")]
mod controller;
#[cfg(feature = "program")]
mod discover;
#[cfg(feature = "program")]
mod engine_trips;
#[cfg(feature = "program")]
mod forget;
#[cfg(feature = "program")]
mod migrate;
#[cfg(feature = "program")]
mod pool;
#[cfg(feature = "program")]
mod pool_work;
#[cfg(feature = "program")]
mod scan;
#[cfg(feature = "program")]
mod scan_pace;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::Instant;

#[cfg(feature = "program")]
pub use self::{
    controller::{Controller, Deps},
    engine_trips::EngineTrips,
    migrate::Rebalancing,
    pool_work::Unseal,
    scan::Scanning,
};
pub use self::{liveness::LivenessTable, replica::Replica};

/// The loops that keep agents running, for the leader of `term`: they place, roll out, end the deadlines of messages, and judge containers. They need
/// nothing but the state and the heartbeats, so the simulation runs them, too.
pub fn agent_loops<R: Replica>(
    replica: &R,
    table: &Arc<LivenessTable>,
    term: u64,
) -> [BoxFuture<'static, ()>; 4] {
    // Whoever led before may have acknowledged heartbeats until a moment ago.
    table.grant(Instant::now());
    [
        Box::pin(schedule::run(replica.clone())),
        Box::pin(rollout::run(replica.clone())),
        Box::pin(expire::run(replica.clone())),
        Box::pin(liveness::run(replica.clone(), table.clone(), term)),
    ]
}

#[cfg(test)]
mod breaker_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;
