//! The scheduler and the other planners, which compute decisions from a state without changing it.
//!
//! They decide where replicas are placed, why one is pending, which ones move, how pools grow, when missed heartbeats make a
//! container suspect or lost, and when so many containers are unresponsive that the circuit breaker opens.
//!
//! Planning is pure, like `state`: a plan is a function of a snapshot. It may be stale by the time it is proposed, so apply
//! checks each placement and each liveness decision again against the current state.

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod breaker;
mod choice;
mod class;
mod deprecated;
mod drain;
mod dry_run;
mod explain;
mod fleet;
mod health;
mod load;
mod place;
mod pool;
mod preempt;
mod rebalance;
mod refusals;
mod score;
mod waits;

pub use self::{
    breaker::{Quiet, Tally, tally},
    deprecated::*,
    drain::{drains, handovers, target},
    dry_run::dry_run,
    explain::{Verdict, explain},
    health::{Health, Judgement, judge, verdict},
    load::Load,
    place::{Plan, Planner, Waiting},
    pool::{Demand, demands},
    rebalance::{RebalancePlan, imbalance, rebalance},
    waits::{Wait, Waits},
};

#[cfg(test)]
mod moving_tests;
#[cfg(test)]
mod rollout_tests;
#[cfg(test)]
mod script_tests;
