//! What only the leader does: place, replace and move agents, judge containers and forget those that were stopped, watch engines, adopt
//! what they find, keep pools, scan networks.
//!
//! Each loop starts with leadership and ends with it. A loop has no input: it looks at the state,
//! decides, proposes, and looks again, woken by a signal or by its period, whichever comes first.
//! It may be stopped anywhere and started anywhere; a proposal that fails is not repeated inside,
//! because the next look decides anew. No loop but [`engines::adopt`] and that of pools touches a container: what it proposes changes
//! the desired state, and runners converge.

mod agents;
mod engines;
mod hub;
pub mod liveness;
mod log_clock;
mod state_handle;

#[cfg(feature = "program")]
mod containers;
#[cfg(feature = "program")]
mod controller;
#[cfg(feature = "program")]
mod migrations;

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::time::Instant;

#[cfg(feature = "program")]
pub use self::engines::adopt;
#[cfg(feature = "program")]
pub use self::{
    controller::{Controller, Deps},
    engines::{pool_work::Unseal, round_trips::EngineTrips, scan::Scanning},
    migrations::Rebalancing,
};
pub use self::{liveness::LivenessTable, state_handle::Replica};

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
        Box::pin(agents::schedule::run(replica.clone())),
        Box::pin(agents::rollout::run(replica.clone())),
        Box::pin(hub::run(replica.clone())),
        Box::pin(liveness::run(replica.clone(), table.clone(), term)),
    ]
}

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;
