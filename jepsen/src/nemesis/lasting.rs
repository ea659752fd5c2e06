//! Failures of the application that last long enough for an alert, while every manager and machine is healthy.

use std::fs;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use serde_json::json;
use tokio::time::sleep;

use super::outage::effect;
use super::{Effect, Fault, NemesisContext, Tools};
use crate::checker::alarms::ALERT_SECONDS;
use crate::job::{self, JobLedger};
use crate::service::{DATABASE_HANGS, REPORT, SITE};

/// The name of this family.
pub(crate) const LASTING: &str = "lasting";

const STAYS: Duration = Duration::from_secs(ALERT_SECONDS + 30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lasting {
    Unready,
    HungRun,
    FailedRuns,
}

impl Lasting {
    pub const ALL: [Self; 3] = [Self::Unready, Self::HungRun, Self::FailedRuns];
}

#[async_trait]
impl Fault for Lasting {
    fn name(&self) -> &'static str {
        match self {
            Self::Unready => "lasting-unready",
            Self::HungRun => "lasting-hung-run",
            Self::FailedRuns => "lasting-failed-runs",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Unready => "the website exits, and its new processes hang before they listen",
            Self::HungRun => "a run of the scheduled job hangs, so that later runs are skipped",
            Self::FailedRuns => "every run of the scheduled job fails",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            service: true,
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        STAYS + Duration::from_secs(120)
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let lives = &ctx.cluster.agent_files.lives;
        let marker = lives.join(match self {
            Self::Unready => DATABASE_HANGS,
            Self::HungRun => job::HANG,
            Self::FailedRuns => job::FAIL,
        });
        let ledger = JobLedger::of(lives, REPORT);
        fs::write(&marker, "")?;
        let before = ledger.tally()?;
        sleep(STAYS).await;
        let (after, site_fails) = (ledger.tally()?, ctx.cluster.streaks.is_failing(SITE));
        fs::remove_file(&marker)?;
        let (starts, finishes) = (after.starts - before.starts, after.finishes - before.finishes);
        // One run may have been about to finish.
        let in_effect = if *self == Self::Unready {
            site_fails
        } else {
            finishes <= 1
        };
        Ok(effect(
            in_effect,
            json!({"site_fails": site_fails, "starts": starts, "finishes": finishes}),
        ))
    }
}
