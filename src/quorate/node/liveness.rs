//! Warns when the configured liveness timeouts differ from the cluster's.
//!
//! The configuration sets the timeouts only for a new cluster. If an operator changes them there for an existing cluster, the
//! warning explains that this has no effect, and how to change them instead.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{
    config::LivenessConfig,
    consensus::Consensus,
    model::{Liveness, LivenessTimeouts},
};

/// Between attempts to ask the cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// Warns once of windows that are configured and not in force.
pub(super) async fn compare(configured: LivenessConfig, consensus: Consensus, end: CancellationToken) {
    let asked = async {
        loop {
            match consensus.read().await {
                Ok(state) if state.cluster_id().is_some() => return *state.liveness(),
                _ => sleep(PAUSE).await,
            }
        }
    };
    let Some(liveness) = end.run_until_cancelled(asked).await else {
        return;
    };
    if is_idle(&configured.windows(), &liveness) {
        tracing::warn!(
            configured = ?configured.windows(),
            in_force = ?liveness.windows,
            "`[liveness]` in this manager's configuration applies only to a new cluster, and this cluster uses \
             different liveness timeouts: `quorate cluster liveness` shows them, and `quorate cluster liveness \
             set` changes them for the whole cluster"
        );
    }
}

/// Whether somebody wrote windows that have no effect. Defaults are nobody's wish.
fn is_idle(configured: &LivenessTimeouts, liveness: &Liveness) -> bool {
    *configured != LivenessTimeouts::default() && *configured != liveness.windows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_wish_that_is_not_fulfilled_is_told() {
        let long = LivenessTimeouts {
            fence: Duration::from_secs(30),
            ..LivenessTimeouts::default()
        };
        let in_force = |windows| Liveness {
            windows,
            ..Liveness::default()
        };
        assert!(is_idle(&long, &in_force(LivenessTimeouts::default())));
        assert!(!is_idle(&long, &in_force(long)));
        assert!(!is_idle(&LivenessTimeouts::default(), &in_force(long)));
    }
}
