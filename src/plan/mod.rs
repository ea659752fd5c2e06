//! Decisions about a state, made without changing it: where agents go, why one waits, which ones move, how pools grow, what the
//! silence of a container means, and when that of many means nothing.
//!
//! Pure, like `state`: a plan is a function of a snapshot. It may be old by the time it is proposed,
//! so apply checks each placement and each verdict again against the state as it is then.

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
