//! The scheduler and the other planners, which compute decisions from a state without changing it.
//!
//! They decide where replicas are placed, why one is pending, which ones move, how pools (containers that Quorate creates on demand)
//! grow, when missed heartbeats make a container suspect or lost, and when so many machines are unresponsive that the circuit
//! breaker opens and slows down failover.
//!
//! Planning is pure, like `state`: a plan is a function of a snapshot. It may be stale by the time it is proposed, so the state
//! machine checks each assignment to a container and each failure detection decision again against the current state.

mod agents;
mod batch;
mod failover;
mod liveness;
mod migrations;
mod pool;
mod reclaim;

pub use self::{agents::dry_run::dry_run_in, pool::Growth};
pub use self::{
    agents::{
        dry_run::dry_run,
        explain::{Verdict, explain},
        load::Load,
        place::{Plan, Planner, Waiting},
        waits::{Wait, Waits},
    },
    liveness::{
        breaker::{Quiet, Tally, tally},
        health::{Health, LivenessTransition, judge, verdict},
    },
    migrations::{
        drain::{drains, handovers, target},
        rebalance::{Left, RebalancePlan, automatic_moves, due_rebalance, imbalance, rebalance},
        repair::{Misplaced, misplaced, repairs},
    },
    pool::{Demand, demands, replacement},
};
pub use self::{
    batch::{BatchChange, BatchRejection, BatchTrial},
    failover::failover,
    migrations::departure::departure,
    pool::growths,
};

#[cfg(test)]
mod batch_tests;
#[cfg(test)]
mod namespace_tests;
#[cfg(test)]
mod pool_tests;
#[cfg(test)]
mod script_tests;
#[cfg(test)]
mod service_tests;
#[cfg(test)]
mod worker_tests;
