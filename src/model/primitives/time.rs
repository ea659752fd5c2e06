//! Log time: milliseconds since the Unix epoch, fixed by the proposer and made monotonic by apply.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Milliseconds since the Unix epoch.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(transparent)]
#[schema(as = Millis)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// This moment plus `span`, saturating.
    pub fn after(self, span: Duration) -> Self {
        Self(self.0.saturating_add(whole_millis(span)))
    }

    /// This moment less `span`, saturating.
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(whole_millis(span)))
    }

    /// How long `earlier` lies before this moment; zero when it does not.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// What a wall clock says; one that is before 1970 says zero.
impl From<SystemTime> for Timestamp {
    fn from(clock: SystemTime) -> Self {
        Self(whole_millis(clock.duration_since(UNIX_EPOCH).unwrap_or_default()))
    }
}

/// A span in milliseconds, as frames and figures carry it; saturating.
pub fn whole_millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}s", self.0 / 1000, self.0 % 1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_and_spans_become_milliseconds() {
        let moment = Timestamp::from(UNIX_EPOCH + Duration::from_micros(1_234_567));
        assert_eq!(moment, Timestamp(1_234));
        assert_eq!(Timestamp::from(UNIX_EPOCH - Duration::from_secs(1)), Timestamp(0));
        assert_eq!(moment.after(Duration::from_millis(6)), Timestamp(1_240));
        assert_eq!(moment.before(Duration::from_millis(4)), Timestamp(1_230));
        assert_eq!(moment.before(Duration::MAX), Timestamp(0));
        assert_eq!(moment.after(Duration::MAX), Timestamp(u64::MAX));
    }
}
