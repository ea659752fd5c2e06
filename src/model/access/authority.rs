//! Which of the cluster's CAs count.

use serde::{Deserialize, Serialize};

use crate::{Revision, Timestamp, containers::session::RUNNER_LIFETIME, encoding::named::named};

/// The CAs of a cluster, by fingerprint. Their keys are the managers' and in no log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Authority {
    /// The last one signs. What those before it have signed still counts.
    #[serde(default)]
    pub cas: Vec<TrustedCa>,
    /// Why another one is to take over, until it does.
    pub wanted: Option<String>,
    /// The revision of the last change.
    #[serde(default)]
    pub version: Revision,
}

named!(Authority, omit & ["cas", "wanted", "version"]);

impl Authority {
    /// How many of the first ones are not needed any more: all that they have signed for runners has ended.
    pub fn ended(&self, now: Timestamp) -> usize {
        let later = self.cas.iter().skip(1);
        later
            .take_while(|ca| ca.since.after(RUNNER_LIFETIME) <= now)
            .count()
    }
}

/// One of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct TrustedCa {
    /// SHA-256 of its certificate.
    pub fingerprint: [u8; 32],
    /// Log time since which it signs, or did.
    pub since: Timestamp,
}

named!(TrustedCa, omit & []);
