//! How long runners may be silent.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Liveness, Mass, Revision, Windows, whole_millis};

/// How long runners may be silent, and what the cluster does then. One for all managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LivenessView {
    /// The revision of the last change, 0 if there was none; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// As they were last set.
    pub windows: LivenessWindows,
    /// Until the leases that were given under longer windows have ended, `exclusive` agents are replaced only after a
    /// silence of so many milliseconds; null when there are none.
    pub earlier_fence_millis: Option<u64>,
}

/// Windows of silence, in milliseconds. They must ascend: `suspect`, `lost`, `fence`; and `fence` is a quarter longer than
/// `self_stop` at least.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct LivenessWindows {
    /// After this a container gets no new agents; at least 2000.
    #[schema(minimum = 2000)]
    pub suspect_millis: u64,
    /// After this `at_least_once` agents run elsewhere.
    pub lost_millis: u64,
    /// So long after the sending of the last heartbeat that was counted, a runner stops its `exclusive` agents by its own
    /// clock.
    pub self_stop_millis: u64,
    /// After this `exclusive` agents run elsewhere; at most a day.
    #[schema(maximum = 86_400_000)]
    pub fence_millis: u64,
    /// The breaker opens when this share of the containers, in percent, falls silent together.
    #[schema(minimum = 1, maximum = 100)]
    pub breaker_share: u32,
    /// At least so many, whatever the share.
    #[schema(minimum = 1)]
    pub breaker_least: u32,
    /// What is together; and how long fewer must be silent until silence counts again. At least 2000, at most a day.
    #[schema(minimum = 2000, maximum = 86_400_000)]
    pub breaker_within_millis: u64,
}

impl From<&Liveness> for LivenessView {
    fn from(liveness: &Liveness) -> Self {
        let Windows {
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
            },
            earlier_fence_millis: liveness.earlier_fence.map(whole_millis),
        }
    }
}

impl From<&LivenessWindows> for Windows {
    fn from(asked: &LivenessWindows) -> Self {
        Self {
            suspect: Duration::from_millis(asked.suspect_millis),
            lost: Duration::from_millis(asked.lost_millis),
            self_stop: Duration::from_millis(asked.self_stop_millis),
            fence: Duration::from_millis(asked.fence_millis),
            mass: Mass {
                share: asked.breaker_share,
                least: asked.breaker_least,
                within: Duration::from_millis(asked.breaker_within_millis),
            },
        }
    }
}
