//! Counts the calls, errors, latencies and refused signatures of each exposed agent in memory, by the minute.

pub(super) mod access_log;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use super::limits::lock;
use crate::{
    model::{AgentId, Timestamp},
    telemetry::latency::Latencies,
};

/// The minutes that are kept, including the current one.
pub const MINUTES: u64 = 15;

/// The most agents that are counted in one minute.
const MAX_AGENTS: usize = 10_000;

/// The calls of one agent in some period.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Counts {
    /// The responses with a status of 500 or above.
    pub errors: u64,
    /// For each call, the time until its response started.
    pub latencies: Latencies,
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.errors += other.errors;
        self.latencies.add(&other.latencies);
    }
}

/// A value for each agent, by the minute since the Unix epoch.
type ByMinute<T> = Mutex<BTreeMap<u64, HashMap<AgentId, T>>>;

/// Changes an agent's value of the current minute.
fn update<T: Default>(minutes: &ByMinute<T>, agent: AgentId, change: impl FnOnce(&mut T)) {
    let (now, mut minutes) = (Traffic::minute(), lock(minutes));
    if !minutes.contains_key(&now) {
        minutes.retain(|minute, _| minute.abs_diff(now) < MINUTES);
    }
    let agents = minutes.entry(now).or_default();
    if agents.len() < MAX_AGENTS || agents.contains_key(&agent) {
        change(agents.entry(agent).or_default());
    }
}

/// The calls through one manager's gateway.
#[derive(Debug, Default)]
pub struct Traffic {
    calls: ByMinute<Counts>,
    refused_signatures: ByMinute<u64>,
}

impl Traffic {
    /// The current minute.
    pub fn minute() -> u64 {
        Timestamp::from(SystemTime::now()).0 / 60_000
    }

    pub(super) fn record(&self, agent: AgentId, is_error: bool, took: Duration) {
        update(&self.calls, agent, |counts| {
            counts.errors += u64::from(is_error);
            counts.latencies.record(took);
        });
    }

    pub(super) fn record_refused_signature(&self, agent: AgentId) {
        update(&self.refused_signatures, agent, |count| *count += 1);
    }

    /// The refused signatures of all agents from the minute `first` on, by agent and minute.
    pub fn refused_signatures(&self, first: u64) -> Vec<((AgentId, u64), u64)> {
        let minutes = lock(&self.refused_signatures);
        let all = minutes.range(first..).flat_map(|(minute, agents)| {
            agents
                .iter()
                .map(move |(agent, count)| ((*agent, *minute), *count))
        });
        all.collect()
    }

    /// The counts of an agent from the minute `first` on.
    pub fn of(&self, agent: AgentId, first: u64) -> Vec<(u64, Counts)> {
        let minutes = lock(&self.calls);
        let known = minutes
            .range(first..)
            .filter_map(|(minute, agents)| Some((*minute, agents.get(&agent)?.clone())));
        known.collect()
    }
}
