//! The control loops, which run only on the leader.
//!
//! They schedule, replace and migrate agents, detect failed containers, remove the records of stopped containers, watch
//! Docker Engines, adopt the containers found there (start a runner in them), scale pools (containers that Quorate creates on
//! demand) and scan networks for runners that have not joined.
//!
//! Each loop starts when this manager becomes the leader and stops when it loses leadership. A loop takes no input: it reads the
//! state, decides and proposes commands, then waits for a signal or its next period, whichever comes first. It can be stopped
//! and restarted at any point. A failed proposal is not retried, because the next iteration decides again. Only adoption and
//! pools act on containers directly. The other loops change the desired state, and runners converge on it.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

mod agents;
mod engines;
mod hub;
mod keys;
pub mod liveness;
mod log_clock;
mod state_handle;
mod timers;

use quorate_consensus::{self as consensus, peers};
use quorate_engine as engine;
use quorate_model::{self as model, command};
use quorate_runtime::{backoff, config, rate_limit, task, telemetry};
use quorate_security::probe;
use quorate_state::{self as state, plan};

mod bundles;
mod containers;
mod controller;
mod migrations;
mod secrets;

use std::sync::Arc;

use futures::{
    FutureExt,
    future::{BoxFuture, join3},
};
use tokio::time::Instant;

pub use self::controller::{CurrentAdopter, CurrentSettings};
pub use self::engines::adopt;
pub use self::engines::images::ReadBundle;
pub use self::{
    controller::{Controller, Deps},
    engines::{pool_work::Unseal, round_trips::EngineTrips, scan::Scanning},
};
pub use self::{liveness::LivenessTable, state_handle::StateHandle};

/// The loops that keep agents running, for the leader of `term`: they place, roll out, end the deadlines of messages,
/// fire timers and judge containers. They need nothing but the state and the heartbeats, so the simulation runs them, too.
pub fn agent_loops<R: StateHandle>(
    replica: &R,
    table: &Arc<LivenessTable>,
    term: u64,
) -> [BoxFuture<'static, ()>; 4] {
    // Whoever led before may have acknowledged heartbeats until a moment ago.
    table.grant(Instant::now());
    [
        Box::pin(agents::schedule::run(replica.clone())),
        Box::pin(
            join3(
                agents::rollout::run(replica.clone()),
                agents::sleep::run(replica.clone()),
                timers::start_runs(replica.clone()),
            )
            .map(drop),
        ),
        Box::pin(
            join3(
                hub::run(replica.clone()),
                timers::fire_timers(replica.clone()),
                keys::expire_keys(replica.clone()),
            )
            .map(drop),
        ),
        Box::pin(liveness::run(replica.clone(), table.clone(), term)),
    ]
}

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;
