//! How long runners may be silent.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{BreakerThreshold, Liveness, LivenessTimeouts, Revision, whole_millis};

/// The liveness timeouts: how long runners may miss heartbeats before the cluster acts. They apply to all managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LivenessView {
    /// The revision of the last change, or 0 if there was none; also the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The timeouts as last set.
    pub windows: LivenessWindows,
    /// The previous, longer fence timeout in milliseconds. It still applies to `exclusive` agents until the leases granted under
    /// it have expired; null if there are no such leases.
    pub earlier_fence_millis: Option<u64>,
}

/// The liveness timeouts, in milliseconds. `suspect`, `lost` and `fence` must be in ascending order, and `fence` must be at least
/// 25% longer than `self_stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LivenessWindows {
    /// The time without heartbeats after which a container gets no new agents; at least 2000.
    #[schema(minimum = 2000)]
    pub suspect_millis: u64,
    /// The time without heartbeats after which `at_least_once` agents are rescheduled.
    pub lost_millis: u64,
    /// The time after which a runner stops its `exclusive` agents. The runner measures it on its own clock, from when it sent its
    /// last acknowledged heartbeat.
    pub self_stop_millis: u64,
    /// The time without heartbeats after which `exclusive` agents are rescheduled; at most one day.
    #[schema(maximum = 86_400_000)]
    pub fence_millis: u64,
    /// The percentage of machines that must become unresponsive together to open the circuit breaker.
    #[schema(minimum = 1, maximum = 100)]
    pub breaker_share: u32,
    /// The minimum number of unresponsive machines that opens the circuit breaker, regardless of the percentage.
    #[schema(minimum = 1)]
    pub breaker_least: u32,
    /// Machines count toward the circuit breaker's threshold if they become unresponsive within this time of each other. The
    /// circuit breaker closes once the count has stayed below the threshold for this long. At least 2000, at most one day.
    #[schema(minimum = 2000, maximum = 86_400_000)]
    pub breaker_within_millis: u64,
    /// Whether the open circuit breaker stops failover until it is lifted, instead of slowing it down. A request without this field
    /// keeps the current value, and a response omits it if it is false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker_hold: Option<bool>,
}

impl From<&Liveness> for LivenessView {
    fn from(liveness: &Liveness) -> Self {
        let LivenessTimeouts {
            suspect,
            lost,
            self_stop,
            fence,
            mass,
        } = liveness.windows;
        Self {
            version: liveness.version,
            windows: LivenessWindows {
                suspect_millis: whole_millis(suspect),
                lost_millis: whole_millis(lost),
                self_stop_millis: whole_millis(self_stop),
                fence_millis: whole_millis(fence),
                breaker_share: mass.share,
                breaker_least: mass.least,
                breaker_within_millis: whole_millis(mass.within),
                breaker_hold: mass.hold.then_some(true),
            },
            earlier_fence_millis: liveness.earlier_fence.map(whole_millis),
        }
    }
}

impl From<&LivenessWindows> for LivenessTimeouts {
    fn from(asked: &LivenessWindows) -> Self {
        Self {
            suspect: Duration::from_millis(asked.suspect_millis),
            lost: Duration::from_millis(asked.lost_millis),
            self_stop: Duration::from_millis(asked.self_stop_millis),
            fence: Duration::from_millis(asked.fence_millis),
            mass: BreakerThreshold {
                share: asked.breaker_share,
                least: asked.breaker_least,
                within: Duration::from_millis(asked.breaker_within_millis),
                hold: asked.breaker_hold.unwrap_or_default(),
            },
        }
    }
}
