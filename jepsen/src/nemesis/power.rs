//! Power cuts: the manager is gone, and with it all it had not synced.

use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::target::Target;
use super::{Effect, Fault, NemesisContext, Tools};
use crate::cluster::{Node, PowerCut};
use crate::disk::Dropped;

/// How long a moment is waited for in which something is not synced yet.
const DIRTY_WITHIN: Duration = Duration::from_secs(3);

/// Whose power is cut, and whether some of what was not synced survives, pages torn.
pub struct Power {
    pub target: Target,
    pub torn: bool,
}

#[async_trait]
impl Fault for Power {
    fn name(&self) -> &'static str {
        match (self.target, self.torn) {
            (Target::All, false) => "power-all",
            (Target::All, true) => "power-all-torn",
            (Target::Leader, _) => "power-leader",
            (_, false) => "power-one",
            (_, true) => "power-one-torn",
        }
    }

    fn about(&self) -> &'static str {
        match (self.target, self.torn) {
            (Target::All, false) => "all managers lose power and everything that was not synced",
            (Target::All, true) => "all lose power; half of what was not synced is written, pages torn",
            (Target::Leader, _) => "the leader loses power and everything that was not synced",
            (_, false) => "a manager loses power and everything that was not synced",
            (_, true) => "one loses power; half of what was not synced is written, pages torn",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            disks: true,
            ..Tools::default()
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let nodes = ctx.choose(self.target).await?;
        let survives = if self.torn { 0.5 } else { 0.0 };
        let (mut lost, mut cuts) = (0, Vec::new());
        for (number, node) in nodes.iter().enumerate() {
            let seed = ctx.chance(rand::RngExt::random);
            let cut = match number {
                0 => cut_while_dirty(node, survives, seed).await?,
                // At once, whatever these have to lose.
                _ => node.cut_power(0, survives, seed).await?,
            };
            if let PowerCut::Done { pid, dropped } = cut {
                lost += unsynced(&dropped);
                cuts.push(json!({"node": node.number, "pid": pid, "dropped": dropped}));
            }
        }
        for node in &nodes {
            node.await_end().await?;
        }
        ctx.stay().await;
        for node in &nodes {
            power_on(node).await?;
        }
        Ok(Effect {
            in_effect: cuts.len() == nodes.len() && lost > 0,
            leader_due: matches!(self.target, Target::All | Target::Leader),
            evidence: json!({"cuts": cuts}),
            violation: None,
        })
    }
}

pub(super) async fn power_on(node: &Node) -> Result<()> {
    if let Some(disk) = &node.disk {
        disk.power_on();
    }
    node.start().await?;
    Ok(())
}

fn unsynced(dropped: &Dropped) -> u64 {
    dropped.pages + dropped.lengths + dropped.entries
}

async fn cut_while_dirty(node: &Node, survives: f64, seed: u64) -> Result<PowerCut> {
    let deadline = Instant::now() + DIRTY_WITHIN;
    loop {
        match node.cut_power(1, survives, seed).await? {
            PowerCut::Synced => ensure!(
                Instant::now() < deadline,
                "nothing was written for {DIRTY_WITHIN:?}"
            ),
            cut => return Ok(cut),
        }
        sleep(Duration::from_micros(200)).await;
    }
}
