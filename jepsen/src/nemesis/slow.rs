//! Planned changes that begin just after a slow handler has started, while the saves of state directories fail.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use quorate_client::{AgentAction, Condition, types::Danger};
use serde_json::json;
use tokio::time::sleep;

use super::planned::{self, Planned};
use super::{Effect, Fault, NemesisContext, Tools};
use crate::service::chat::{self, Start};
use crate::service::{DRAFTS, FILE_AGENTS, NOTES, SLOW_AGENTS, SLOW_REPLICAS, files};

/// The name of this family.
pub(crate) const SLOW: &str = "slow";

/// Recorded when the change itself begins. Its value is the request whose handler has just started.
pub(crate) const CHANGE_BEGINS: &str = "change-begins";

const POLL: Duration = Duration::from_millis(250);

/// How long the agents with files may take to be served steadily.
const SERVED_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slow {
    Update,
    Scale,
    Drain,
    Restart,
}

impl Slow {
    pub(crate) const ALL: [Self; 4] = [Self::Update, Self::Scale, Self::Drain, Self::Restart];

    /// Makes the change while saves fail.
    async fn change(self, ctx: &NemesisContext, drained: &BTreeSet<String>) -> Result<Effect> {
        await_failing_saves(ctx, NOTES, true).await?;
        let handler = await_handler(ctx).await?;
        ctx.cluster
            .recorder
            .nemesis(CHANGE_BEGINS, json!(handler.request));
        let mut effect = Effect {
            in_effect: true,
            evidence: json!({"handler": handler, "drained": drained}),
            ..Effect::default()
        };
        match self {
            Self::Restart => return Planned::Restart.strike(ctx).await,
            Self::Update => effect = planned::update(ctx, SLOW_AGENTS).await?,
            Self::Scale => scale(ctx, SLOW_REPLICAS - 1).await?,
            Self::Drain => {
                for container in drained {
                    ctx.cluster
                        .client
                        .drain_container(container, Default::default())
                        .await?;
                }
            }
        }
        while Path::new(&format!("/proc/{}", handler.process)).exists() {
            sleep(POLL).await;
        }
        if self == Self::Scale {
            scale(ctx, SLOW_REPLICAS).await?;
        }
        await_failing_saves(ctx, DRAFTS, true).await?;
        await_writes(ctx).await?;
        Ok(effect)
    }
}

/// Waits until the cluster's health reports that saves of `agent` fail, or until it no longer does.
async fn await_failing_saves(ctx: &NemesisContext, agent: &str, expected: bool) -> Result<()> {
    loop {
        let checks = ctx.cluster.client.cluster_health().await?.checks;
        let fails = checks
            .iter()
            .any(|check| check.name == "saves" && !check.healthy && check.detail.contains(agent));
        if fails == expected {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// Waits until a handler starts on the last replica, which is the one that is drained or scaled away.
async fn await_handler(ctx: &NemesisContext) -> Result<Start> {
    let lives = &ctx.cluster.agent_files.lives;
    let earlier = chat::starts(lives)?.len();
    loop {
        sleep(POLL).await;
        let mut new = chat::starts(lives)?.into_iter().skip(earlier);
        if let Some(start) = new.find(|start| start.replica == SLOW_REPLICAS) {
            return Ok(start);
        }
    }
}

/// Waits until all replicas run, and gives each of them time to get some writes.
async fn await_writes(ctx: &NemesisContext) -> Result<()> {
    await_replicas(ctx).await?;
    ctx.cluster
        .streaks
        .await_service(&FILE_AGENTS, SERVED_WITHIN)
        .await;
    Ok(())
}

async fn await_replicas(ctx: &NemesisContext) -> Result<()> {
    for agent in SLOW_AGENTS {
        while ctx.cluster.client.agent(agent).await?.counts.running < SLOW_REPLICAS as usize {
            sleep(POLL).await;
        }
    }
    Ok(())
}

async fn scale(ctx: &NemesisContext, replicas: u32) -> Result<()> {
    for agent in SLOW_AGENTS {
        ctx.cluster
            .client
            // Each replica keeps files of its own on purpose.
            .allowing(&[Danger::DiscardData, Danger::SeparateFiles])
            .change_agent(agent, AgentAction::Scale(replicas), Condition::Any)
            .await?;
    }
    Ok(())
}

/// The containers of the agents' last replicas.
async fn last_containers(ctx: &NemesisContext) -> Result<BTreeSet<String>> {
    let mut containers = BTreeSet::new();
    for agent in SLOW_AGENTS {
        let replicas = ctx.cluster.client.agent(agent).await?.replicas;
        let last = replicas.iter().find(|replica| replica.ordinal == SLOW_REPLICAS);
        let container = last.and_then(|replica| replica.container);
        containers.insert(
            container
                .with_context(|| format!("the last replica of `{agent}` has no container"))?
                .to_string(),
        );
    }
    Ok(containers)
}

#[async_trait]
impl Fault for Slow {
    fn name(&self) -> &'static str {
        match self {
            Self::Update => "slow-update",
            Self::Scale => "slow-scale",
            Self::Drain => "slow-drain",
            Self::Restart => "slow-restart",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Update => "the agents with slow handlers and failing saves are updated",
            Self::Scale => "they are scaled down, and up again",
            Self::Drain => "a container of each of them is drained",
            Self::Restart => "each manager in turn is restarted while they work",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            service: true,
            slow_work: true,
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        Duration::from_secs(240)
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        await_replicas(ctx).await?;
        let drained = match self {
            Self::Drain => last_containers(ctx).await?,
            _ => BTreeSet::new(),
        };
        let marker = files::failing_saves(&ctx.cluster.agent_files.lives);
        fs::write(&marker, "")?;
        let changed = self.change(ctx, &drained).await;
        fs::remove_file(&marker)?;
        let effect = changed?;
        // Saves and drains must now finish without help.
        for agent in FILE_AGENTS {
            await_failing_saves(ctx, agent, false).await?;
        }
        planned::finish_drains(ctx, &Vec::from_iter(drained)).await?;
        await_replicas(ctx).await?;
        Ok(effect)
    }
}
