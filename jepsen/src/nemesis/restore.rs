//! All managers lose their data, and the cluster is restored from a backup that was saved under load.

use anyhow::{Context, Result};
use async_trait::async_trait;
use serde_json::json;

use super::{Effect, Fault, NemesisContext};

/// The name of the fault. Writes that overlap it may be lost, even if they were acknowledged.
pub const RESTORE: &str = "restore";

pub struct Restore;

#[async_trait]
impl Fault for Restore {
    fn name(&self) -> &'static str {
        RESTORE
    }

    fn about(&self) -> &'static str {
        "all managers are replaced from a backup that is a few seconds old"
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let cluster = &ctx.cluster;
        let nodes = cluster.wanted().await;
        let (first, others) = nodes.split_first().context("there is no manager")?;
        first.save_backup().await?;
        ctx.stay().await;
        let old = first.status().await?;
        for node in &nodes {
            node.clear().await?;
        }
        first.restore_backup().await?;
        first.start().await?;
        for node in others {
            cluster.join(node).await?;
            cluster.await_voter(node).await?;
        }
        let new = first.status().await?;
        Ok(Effect {
            in_effect: new.cluster_id != old.cluster_id,
            leader_due: true,
            evidence: json!({"clusters": [old.cluster_id, new.cluster_id], "revisions": [old.revision, new.revision]}),
            violation: (new.revision <= old.revision)
                .then(|| "the revision went back in a restore".to_owned()),
        })
    }
}
