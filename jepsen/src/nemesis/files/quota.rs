//! The checkpoints of an agent that never runs use up `blobs.quota`, so that saves are rejected.

use anyhow::{Result, bail};
use quorate_client::{Client, Condition, Page};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::host::{self, Until};
use super::{LONGEST, POLL, await_save};
use crate::nemesis::outage::effect;
use crate::nemesis::{Effect, NemesisContext};
use crate::workload::FILES;

/// The managers' setting in a run with these faults.
pub const SMALL_QUOTA: &str = "blobs.quota=64MiB";

/// The agent. Each of its replicas holds one checkpoint.
const BALLAST: &str = "ballast";
const REPLICAS: u32 = 100;

const LARGEST: usize = 4 << 20;
const SMALLEST: usize = 16 << 10;

pub(super) async fn exhaust(ctx: &NemesisContext, agent: &str, host_dies: bool) -> Result<Effect> {
    let client = &ctx.cluster.client;
    let struck = async {
        let health = fill(client, agent).await?;
        ctx.stay().await;
        let mut effect = if host_dies {
            // With `sync`, no write may succeed while the quota is used up.
            let has_sync = ctx.cluster.files != Some(FILES);
            host::die(ctx, agent, if has_sync { Until::Running } else { Until::Served }).await?
        } else {
            effect(true, json!({}))
        };
        effect.evidence["health"] = health.into();
        anyhow::Ok(effect)
    };
    let effect = struck.await;
    while release(client).await.is_err() {
        sleep(POLL).await;
    }
    // Saves must resume without help.
    await_save(ctx, agent).await;
    effect
}

/// Adds checkpoints until the cluster's health says that the saves of `agent` fail, and returns its words.
async fn fill(client: &Client, agent: &str) -> Result<String> {
    if client.agent(BALLAST).await.is_err() {
        let spec =
            json!({"name": BALLAST, "command": "true", "replicas": REPLICAS, "constraints": "placed=never"});
        client.deploy_agent(&serde_json::from_value(spec)?).await?;
    }
    let (began, mut replica) = (Instant::now(), 1);
    while began.elapsed() < LONGEST {
        // Folding frees space, so the quota is topped up. The saves themselves take the last bytes.
        if let Ok(status) = client.cluster_status().await
            && let free @ SMALLEST.. = status.blobs.quota.saturating_sub(status.blobs.bytes) as usize
        {
            let bytes = vec![0; LARGEST.min(free / 4 * 3)].into();
            if client
                .put_checkpoint((BALLAST, replica), bytes, Condition::Any, |_| {})
                .await
                .is_ok()
            {
                replica += 1;
                continue;
            }
        }
        let health = client.cluster_health().await;
        let mut checks = health.into_iter().flat_map(|health| health.checks);
        if let Some(check) = checks.find(|one| {
            one.name == "saves" && !one.healthy && one.detail.contains(agent) && one.detail.contains("quota")
        }) {
            return Ok(check.detail);
        }
        sleep(POLL).await;
    }
    bail!("the cluster's health never said that the quota stops the saves of {agent}")
}

async fn release(client: &Client) -> Result<()> {
    loop {
        let held = client.checkpoints(BALLAST, &Page::default()).await?.items;
        if held.is_empty() {
            return Ok(());
        }
        for one in held {
            client.delete_checkpoint(BALLAST, one.version).await?;
        }
    }
}
