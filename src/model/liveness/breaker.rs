//! The circuit breaker, which opens when many machines become unresponsive at once.

use serde::{Deserialize, Serialize};

use crate::{Revision, Timestamp, encoding::named::named};

/// The state of the circuit breaker.
///
/// Machines that become unresponsive together are more likely partitioned than dead. While the breaker is open, their failover is
/// delayed and rate-limited. Proof of a container's death takes effect at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Breaker {
    /// Why it is open; `None` while it is closed.
    pub open: Option<MassSilence>,
    /// The revision at which it was last closed or lifted; zero if never. Who has not been ready since
    /// then is judged as usual and does not open it again.
    pub settled: Revision,
    /// The revision of its last change; zero if there was none.
    pub version: Revision,
}

named!(Breaker, omit & ["open"]);

/// What opened the breaker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MassSilence {
    /// The number of unresponsive machines.
    pub silent: u32,
    /// The number of all machines.
    pub fleet: u32,
    /// Who stopped being ready from this revision on belongs to it, those too that were lost before it
    /// was seen.
    pub since: Revision,
    /// Why, for a person to read.
    #[serde(default)]
    pub reason: String,
    /// Log time of the opening.
    pub at: Timestamp,
}

named!(MassSilence, omit & ["reason"]);
