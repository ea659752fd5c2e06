//! The heartbeat timeouts of failure detection, and the threshold of the circuit breaker.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Revision, encoding::named::named};

/// How long a runner may miss heartbeats before each consequence. All but `self_stop` are measured on the leader's
/// monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LivenessTimeouts {
    /// After this time, the container gets no new placements.
    pub suspect: Duration,
    /// After this time, the container is lost, and its `at_least_once` agents are replaced.
    pub lost: Duration,
    /// The lease. The runner stops its exclusive agents this long after it sent the last heartbeat that the leader
    /// counted, by its own clock.
    pub self_stop: Duration,
    /// After this time, the runner is certain to have stopped its exclusive agents, so they are replaced.
    pub fence: Duration,
    /// The threshold of the circuit breaker.
    pub mass: BreakerThreshold,
}

named!(LivenessTimeouts, omit & []);

/// How many machines must become unresponsive together to open the circuit breaker, which delays and slows their failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct BreakerThreshold {
    /// The share of all machines, in percent.
    pub share: u32,
    /// The minimum number of machines, regardless of the share.
    pub least: u32,
    /// Machines count together if they become unresponsive within this time of each other. The breaker also stays open
    /// this long after they have recovered.
    pub within: Duration,
    /// Whether the open breaker stops failover until an operator lifts it.
    #[serde(default)]
    pub hold: bool,
}

named!(BreakerThreshold, omit & ["hold"]);

impl Default for LivenessTimeouts {
    fn default() -> Self {
        Self {
            suspect: Duration::from_secs(3),
            lost: Duration::from_secs(6),
            self_stop: Duration::from_secs(8),
            fence: Duration::from_secs(10),
            mass: BreakerThreshold::default(),
        }
    }
}

impl Default for BreakerThreshold {
    fn default() -> Self {
        Self {
            share: 20,
            least: 3,
            within: Duration::from_secs(10),
            hold: false,
        }
    }
}

/// More is no protection but a mistake, and further than clocks can be asked to count.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

impl LivenessTimeouts {
    /// How long heartbeats must have been coming again before a container is trusted again: one that
    /// was on its way when the container was paused is not a sign of life.
    pub fn settle(&self) -> Duration {
        self.suspect / 3
    }

    /// What is wrong with them: each key of the configuration's section `[liveness]` with what it must be.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let Self {
            suspect,
            lost,
            self_stop,
            fence,
            mass,
        } = *self;
        // A fifth of room for clocks that run at different speeds and for the stopping itself.
        let least = self_stop.saturating_mul(5) / 4;
        let two = Duration::from_secs(2);
        let rules = [
            (
                suspect >= two,
                "liveness.suspect",
                "must be at least 2s, because runners send one heartbeat per second".to_owned(),
            ),
            (
                lost > suspect,
                "liveness.lost",
                format!("must be more than `liveness.suspect`, which is {suspect:?}"),
            ),
            (
                self_stop > suspect,
                "liveness.self_stop",
                format!("must be more than `liveness.suspect`, which is {suspect:?}"),
            ),
            (
                fence >= least,
                "liveness.fence",
                format!(
                    "must be at least {least:?} (25% above `liveness.self_stop`), or an agent may run twice"
                ),
            ),
            (
                fence >= lost,
                "liveness.fence",
                format!("must not be less than `liveness.lost`, which is {lost:?}"),
            ),
            (
                fence <= LONGEST,
                "liveness.fence",
                "must be at most 24h".to_owned(),
            ),
            (
                (1..=100).contains(&mass.share),
                "liveness.breaker_share",
                "must be a percentage from 1 to 100".to_owned(),
            ),
            (
                mass.least >= 1,
                "liveness.breaker_least",
                "must be at least 1".to_owned(),
            ),
            (
                mass.within >= two,
                "liveness.breaker_within",
                "must be at least 2s, because simultaneous failures are detected up to one heartbeat interval apart"
                    .to_owned(),
            ),
            (mass.within <= LONGEST, "liveness.breaker_within", "must be at most 24h".to_owned()),
        ];
        let broken = rules.into_iter().filter(|(holds, ..)| !holds);
        broken.map(|(_, key, reason)| (key, reason)).collect()
    }
}

/// The windows that the cluster goes by.
///
/// They may change at any moment, and no leader may take a lease for over that was given under others. Leases are given
/// with each heartbeat that the leader counts, by the windows of that moment. Longer ones count at once on both sides.
/// Shorter ones count at once for new leases, while [`in_force`](Self::in_force) keeps the longer `fence` of before until
/// the leases of before have ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Liveness {
    /// As they were last set.
    pub windows: LivenessTimeouts,
    /// The `fence` of before, where that was longer and leases of before may still run.
    pub earlier_fence: Option<Duration>,
    /// The revision of the last change; zero if there was none.
    pub version: Revision,
}

named!(Liveness, omit & ["earlier_fence"]);

impl Liveness {
    /// What silences are judged by.
    pub fn in_force(&self) -> LivenessTimeouts {
        LivenessTimeouts {
            fence: self.windows.fence.max(self.earlier_fence.unwrap_or_default()),
            ..self.windows
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_over_24_hours_is_reported_under_its_own_key() {
        let over = LONGEST + Duration::from_secs(1);
        for (fence, within, expected) in [
            (LONGEST, LONGEST, vec![]),
            (over, LONGEST, vec!["liveness.fence"]),
            (LONGEST, over, vec!["liveness.breaker_within"]),
            (over, over, vec!["liveness.fence", "liveness.breaker_within"]),
        ] {
            let timeouts = LivenessTimeouts {
                fence,
                mass: BreakerThreshold {
                    within,
                    ..BreakerThreshold::default()
                },
                ..LivenessTimeouts::default()
            };
            let keys: Vec<_> = timeouts.problems().into_iter().map(|(key, _)| key).collect();
            assert_eq!(keys, expected);
        }
    }
}
