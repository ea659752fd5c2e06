//! How much a step of the benchmark disturbs healthy runners.

use std::fmt;

use anyhow::Result;
use quorate_runtime::config::ManagerConfig;
use serde::Serialize;

use super::{fleet::Failures, rows::failed, stage::Stage, watch};

/// What happened to the runners during a step.
#[derive(Debug, Clone, Serialize)]
pub struct Disruption {
    /// The longest time that any runner went without an acknowledged heartbeat.
    pub longest_ms: f64,
    /// The runners for which that was long enough to stop their exclusive agents.
    pub lapsed: usize,
    /// Liveness changes of containers, all of which were healthy.
    pub misjudged: usize,
    pub failures: Failures,
}

impl fmt::Display for Disruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "longest heartbeat gap {:.1} s; {} leases lapsed; {} liveness changes; failed sessions: {}",
            self.longest_ms / 1e3,
            self.lapsed,
            self.misjudged,
            failed(&self.failures)
        )
    }
}

/// Measures a [`Disruption`].
pub struct Observer {
    /// Each observed manager, and the liveness changes that it had logged at the start.
    before: Vec<(usize, usize)>,
}

impl Observer {
    /// Starts a measurement. The `members` must keep running until it is finished.
    pub fn start(stage: &Stage, members: impl Iterator<Item = usize>) -> Result<Self> {
        let before = members
            .map(|member| (member, watch::verdicts(&stage.cluster, member)))
            .collect();
        stage.fleet()?.forget();
        Ok(Self { before })
    }

    pub fn finish(self, stage: &Stage) -> Result<Disruption> {
        let fleet = stage.fleet()?;
        let longest = fleet.longest();
        // Agents get their stop signal after seven eighths of the lease.
        let limit = ManagerConfig::default().liveness.self_stop * 7 / 8;
        let changes = |(member, before)| watch::verdicts(&stage.cluster, member).saturating_sub(before);
        Ok(Disruption {
            longest_ms: longest.iter().max().map_or(0.0, |gap| gap.as_secs_f64() * 1e3),
            lapsed: longest.iter().filter(|gap| **gap > limit).count(),
            misjudged: self.before.into_iter().map(changes).sum(),
            failures: fleet.failures(),
        })
    }
}
