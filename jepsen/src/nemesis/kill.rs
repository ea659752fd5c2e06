//! Managers that are killed, and started again.

use anyhow::Result;
use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;

use super::target::Target;
use super::{Effect, Fault, NemesisContext};

pub struct Kill(pub Target);

/// Lets another fault stay, half of the time with the leader killed meanwhile: the next one meets things as they are then.
pub async fn stay(ctx: &NemesisContext) -> Result<Effect> {
    if ctx.chance(|chance| chance.random_bool(0.5)) {
        return Kill(Target::Leader).strike(ctx).await;
    }
    ctx.stay().await;
    Ok(Effect {
        in_effect: true,
        ..Effect::default()
    })
}

#[async_trait]
impl Fault for Kill {
    fn name(&self) -> &'static str {
        match self.0 {
            Target::One => "kill-one",
            Target::Majority => "kill-majority",
            Target::All => "kill-all",
            Target::Leader => "kill-leader",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            Target::One => "SIGKILL to a manager, started again later",
            Target::Majority => "SIGKILL to a majority, started again later",
            Target::All => "SIGKILL to all managers, started again later",
            Target::Leader => "SIGKILL to the leader, started again later",
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let nodes = ctx.choose(self.0).await?;
        let mut dead = Vec::new();
        for node in &nodes {
            // Given only once the kernel has taken the process down.
            if let Some(pid) = node.kill().await? {
                dead.push(json!({"node": node.number, "pid": pid}));
            }
        }
        ctx.stay().await;
        for node in &nodes {
            node.start().await?;
        }
        Ok(Effect {
            in_effect: dead.len() == nodes.len(),
            leader_due: matches!(self.0, Target::Leader | Target::All),
            evidence: json!({"dead": dead}),
            violation: None,
        })
    }
}
