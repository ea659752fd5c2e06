//! What an operator's monitoring sees: the cluster's health and its metrics. The ledger of the scheduled job is recorded with them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::NAME;
use super::alerts::{self, Scrape};
use crate::checker::alarms::{ALERTS, HEALTH, RUNS, SCRAPE_SECONDS};
use crate::job::JobLedger;
use crate::service::{REPORT, REPORT_SECONDS};
use crate::workload::client::{Ask, WorkloadClient, managers};
use crate::workload::plain::outcome;
use crate::workload::{PlainClient, WorkloadContext};

const BETWEEN_READS: Duration = Duration::from_secs(1);

/// Records the failing checks, as each manager in turn reports them.
pub(super) async fn watch_health(ctx: &WorkloadContext, mut client: WorkloadClient) {
    while ctx.stop.run_until_cancelled(sleep(BETWEEN_READS)).await.is_some() {
        client.turn_to_next();
        let api = client.manager().api.clone();
        let read = outcome(async {
            let health = api.cluster_health().await?;
            let failing = health.checks.iter().filter(|check| !check.healthy);
            let failing: Vec<_> = failing
                .map(|check| format!("{}: {}", check.name, check.detail))
                .collect();
            Ok(json!({"healthy": health.healthy, "failing": failing}))
        });
        let health = client.call(Ask::on_all(HEALTH, Value::Null), read).await.value;
        ctx.streaks
            .note_status(HEALTH, health.is_some_and(|health| health["healthy"] == true));
    }
}

/// Records each increase in the number of finished runs.
pub(super) async fn watch_schedule(ctx: &WorkloadContext, mut client: WorkloadClient) {
    let ledger = JobLedger::of(&ctx.agent_files.lives, REPORT);
    let (mut finishes, mut last) = (0, Instant::now());
    while ctx.stop.run_until_cancelled(sleep(BETWEEN_READS)).await.is_some() {
        if let Ok(tally) = ledger.tally()
            && tally.finishes > finishes
        {
            (finishes, last) = (tally.finishes, Instant::now());
            let read = outcome(async { Ok(json!(tally.finishes)) });
            client.call(Ask::new(RUNS, REPORT, Value::Null), read).await;
        }
        ctx.streaks
            .note_status(REPORT, last.elapsed().as_secs() <= REPORT_SECONDS);
    }
}

/// Returns one scrape for each interval since the start of the history. Intervals that were missed repeat the next scrape.
pub(super) async fn watch_metrics(ctx: &WorkloadContext, managers: &[PlainClient]) -> Vec<Scrape> {
    let (begin, mut scrapes) = (Instant::from_std(ctx.recorder.begin()), Vec::new());
    while !ctx.stop.is_cancelled() {
        let steps = begin.elapsed().as_secs() / SCRAPE_SECONDS + 1;
        scrapes.resize(steps as usize, alerts::scrape(managers).await);
        let next = begin + Duration::from_secs(steps * SCRAPE_SECONDS);
        ctx.stop.run_until_cancelled(sleep_until(next)).await;
    }
    scrapes
}

/// Records when each alert fired, so that the history can be checked without promtool.
pub(super) async fn record_alerts(ctx: &WorkloadContext, scrapes: &[Scrape]) -> Result<()> {
    let dir = ctx
        .agent_files
        .lives
        .parent()
        .context("the run has no directory")?;
    let last = alerts::steady_scrape(&PlainClient::all(&ctx.endpoints)?).await;
    let alerts = alerts::evaluate(dir, scrapes, &last).await?;
    let mut client = WorkloadClient::new(ctx, NAME, &Arc::new(managers(&ctx.endpoints)?), 0);
    client
        .call(
            Ask::on_all(ALERTS, Value::Null),
            outcome(async { Ok(json!(alerts)) }),
        )
        .await;
    Ok(())
}
