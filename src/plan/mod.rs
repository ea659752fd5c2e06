//! Decisions about a state, made without changing it: where agents go, why one waits, which ones move, how pools grow, what the
//! silence of a container means, and when that of many means nothing.
//!
//! Pure, like `state`: a plan is a function of a snapshot. It may be old by the time it is proposed,
//! so apply checks each placement and each verdict again against the state as it is then.

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod agents;
mod deprecated;
mod liveness;
mod migrations;
mod pool;

pub use self::{
    agents::{
        dry_run::dry_run,
        explain::{Verdict, explain},
        load::Load,
        place::{Plan, Planner, Waiting},
        waits::{Wait, Waits},
    },
    deprecated::*,
    liveness::{
        breaker::{Quiet, Tally, tally},
        health::{Health, Judgement, judge, verdict},
    },
    migrations::{
        drain::{drains, handovers, target},
        rebalance::{RebalancePlan, imbalance, rebalance},
    },
    pool::{Demand, demands},
};

#[cfg(test)]
mod script_tests;
