//! Changes that an operator makes on purpose. None of them may fail a call.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use quorate_model::RolloutState;
use serde_json::json;
use tokio::time::sleep;

use super::outage::{deploy, effect, machine_of_counter};
use super::{Effect, Fault, NemesisContext, SLOW, Tools};
use crate::cluster::Node;
use crate::service::{AGENTS, COUNTER};

/// The name of this family.
pub const PLANNED: &str = "planned";

/// How long the managers may take to agree after a change.
const AGREED_WITHIN: Duration = Duration::from_secs(30);

/// The time between two looks at a change in progress, and between two changes.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Planned {
    Restart,
    Replace,
    Readdress,
    Drain,
    Update,
}

impl Planned {
    pub const ALL: [Self; 5] = [
        Self::Restart,
        Self::Replace,
        Self::Readdress,
        Self::Drain,
        Self::Update,
    ];
}

/// Whether a fault is a change that must fail no call.
pub(crate) fn is_planned(fault: &str) -> bool {
    fault.starts_with(PLANNED) || fault.starts_with(SLOW)
}

async fn stop(node: &Node) -> Result<()> {
    let code = node.terminate().await?;
    ensure!(
        code == Some(0),
        "the manager of node {} exited with {code:?}",
        node.number
    );
    Ok(())
}

async fn settle(ctx: &NemesisContext) -> Result<()> {
    ctx.cluster.settle(AGREED_WITHIN).await?;
    // The load balancer needs a probe to notice the manager.
    sleep(PAUSE).await;
    Ok(())
}

/// Moves a manager with its data to another node.
async fn readdress(ctx: &NemesisContext, from: &Node, to: &Node) -> Result<()> {
    stop(from).await?;
    from.move_to(to).await?;
    settle(ctx).await
}

async fn change_manager(ctx: &NemesisContext, change: Planned, node: &Arc<Node>) -> Result<()> {
    match change {
        Planned::Readdress => {
            let spare = ctx.cluster.nodes.last().context("there is no spare node")?;
            readdress(ctx, node, spare).await?;
            return readdress(ctx, spare, node).await;
        }
        Planned::Replace => {
            stop(node).await?;
            ctx.cluster.replace(node).await?;
        }
        _ => {
            stop(node).await?;
            node.start().await?;
        }
    }
    settle(ctx).await
}

/// Waits until the containers are empty, and puts them back into service.
pub(super) async fn finish_drains(ctx: &NemesisContext, containers: &[String]) -> Result<()> {
    let client = &ctx.cluster.client;
    for container in containers {
        while client.container(container).await?.agents > 0 {
            sleep(PAUSE).await;
        }
    }
    for container in containers {
        client.undrain_container(container).await?;
    }
    Ok(())
}

async fn drain(ctx: &NemesisContext) -> Result<Effect> {
    let (client, machine) = (&ctx.cluster.client, machine_of_counter(ctx).await?);
    let runners = ctx
        .cluster
        .runners
        .iter()
        .filter(|runner| runner.machine == machine);
    let containers: Vec<_> = runners.map(|runner| runner.name.clone()).collect();
    for container in &containers {
        client.drain_container(container, Default::default()).await?;
    }
    finish_drains(ctx, &containers).await?;
    let now = machine_of_counter(ctx).await?;
    Ok(effect(now != machine, json!({COUNTER: [machine, now]})))
}

pub(super) async fn update(ctx: &NemesisContext, agents: [&'static str; 3]) -> Result<Effect> {
    let version = ctx.chance(rand::RngExt::random::<u32>).to_string();
    let mut states = Vec::new();
    for agent in agents {
        deploy(ctx, agent, &version).await?;
    }
    for agent in agents {
        let state = async || {
            anyhow::Ok(
                ctx.cluster
                    .client
                    .agent(agent)
                    .await?
                    .rollout
                    .map(|one| one.state),
            )
        };
        while state().await? == Some(RolloutState::Rolling) {
            sleep(PAUSE).await;
        }
        states.push(state().await?);
    }
    Ok(effect(
        states.iter().all(|state| *state == Some(RolloutState::Done)),
        json!({"rollouts": states}),
    ))
}

#[async_trait]
impl Fault for Planned {
    fn name(&self) -> &'static str {
        match self {
            Self::Restart => "planned-restart",
            Self::Replace => "planned-replace",
            Self::Readdress => "planned-readdress",
            Self::Drain => "planned-drain",
            Self::Update => "planned-update",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Restart => "each manager in turn is stopped with SIGTERM, and started again",
            Self::Replace => "each manager in turn is stopped, removed and replaced",
            Self::Readdress => "each manager in turn moves to another address, and back",
            Self::Drain => "the containers of a machine are drained",
            Self::Update => "a new version of each agent is deployed",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            service: matches!(self, Self::Drain | Self::Update),
            spare: u64::from(*self == Self::Readdress),
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        Duration::from_secs(180)
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        match self {
            Self::Drain => drain(ctx).await,
            Self::Update => update(ctx, AGENTS).await,
            change => {
                let nodes = ctx.running().await?;
                for node in &nodes {
                    change_manager(ctx, *change, node).await?;
                }
                Ok(Effect {
                    leader_due: true,
                    ..effect(true, json!({"managers": nodes.len()}))
                })
            }
        }
    }
}
