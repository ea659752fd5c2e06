//! The time that a spec gives a replica to finish its work before a planned stop.

use super::spec::{AgentSpec, default_grace};

const REPLACEMENT_SECONDS: u64 = 120;
const SURPLUS_SECONDS: u64 = 3600;

impl AgentSpec {
    /// The drain time of an update or a move, if another replica can serve.
    pub fn replacement_drain_seconds(&self) -> u64 {
        match self.drain_seconds {
            Some(seconds) => seconds.into(),
            None if self.stop_grace_seconds == default_grace() => REPLACEMENT_SECONDS,
            None => self.stop_grace_seconds,
        }
    }

    /// The drain time of a stop that nothing waits for: a scale-down, sleep or a rebalance.
    pub fn surplus_drain_seconds(&self) -> u64 {
        self.drain_seconds.map_or(SURPLUS_SECONDS, u64::from)
    }

    /// Whether a process can keep serving the gateway's calls beside its successor.
    pub fn serves_beside_successor(&self) -> bool {
        self.may_overlap()
            && self.takes_gateway_calls()
            && self.checkpoint.is_none()
            && !self.keeps_files()
            && !self.keyed
            && self.drain_seconds != Some(0)
    }
}
