//! Accidents that an application must survive. Those that it can survive while they last stay until it is served again.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use quorate_client::{AgentAction, Condition};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::partition::between;
use super::target::{Target, numbers};
use super::{Effect, Fault, NemesisContext, Tools};
use crate::cluster::{Node, Runner};
use crate::net::LinkEnd;
use crate::service::{self, AGENTS, BROKEN, COUNTER, SITE, STREAM};

/// The least time that a lasting fault stays. Leases have expired by then, and the broken version has crashed.
const LEAST: Duration = Duration::from_secs(12);

/// How much longer it stays if service does not return.
const LONGEST: Duration = Duration::from_secs(120);

/// How long a reboot takes.
const REBOOT: Duration = Duration::from_secs(4);

/// Longer than the first five moves of a crashing replica take.
const DATABASE_DOWN: Duration = Duration::from_secs(170);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    Machine,
    Machines,
    Reboot,
    Partition,
    Manager,
    Quorum,
    Everything,
    Database,
    Deploy,
}

impl Outage {
    pub const ALL: [Self; 9] = [
        Self::Machine,
        Self::Machines,
        Self::Reboot,
        Self::Partition,
        Self::Manager,
        Self::Quorum,
        Self::Everything,
        Self::Database,
        Self::Deploy,
    ];

    /// The agents that must be served before this fault is undone.
    fn survivors(self) -> &'static [&'static str] {
        match self {
            Self::Machine | Self::Machines | Self::Partition | Self::Manager | Self::Deploy => &AGENTS,
            Self::Quorum => &[SITE, STREAM],
            Self::Database => &[STREAM, COUNTER],
            Self::Reboot | Self::Everything => &[],
        }
    }

    async fn stay(self, ctx: &NemesisContext) {
        sleep(match self {
            Self::Reboot | Self::Everything => REBOOT,
            Self::Database => DATABASE_DOWN,
            _ => LEAST,
        })
        .await;
        ctx.cluster.streaks.await_service(self.survivors(), LONGEST).await;
    }

    /// Cuts links, kills processes and stays. Then it undoes all of that.
    async fn take_down(
        self,
        ctx: &NemesisContext,
        links: &[(LinkEnd, LinkEnd)],
        runners: &[Arc<Runner>],
        managers: &[Arc<Node>],
    ) -> Result<Effect> {
        let network = &ctx.cluster.network;
        // First, because a dead machine does not reset its connections.
        network.cut(links).await?;
        let mut dead = Vec::new();
        for node in managers {
            dead.push(node.kill().await?);
        }
        for runner in runners {
            dead.push(runner.kill_with_agents().await?);
        }
        self.stay(ctx).await;
        let blocked: u64 = network.blocked().await?.iter().map(|link| link.count).sum();
        network.mend(links).await?;
        for node in managers {
            node.start().await?;
        }
        for runner in runners {
            runner.start().await?;
        }
        let in_effect = dead.iter().all(Option::is_some) && (blocked > 0 || !dead.is_empty());
        Ok(effect(in_effect, json!({"dead": dead, "blocked": blocked})))
    }

    async fn strike_machines(self, ctx: &NemesisContext) -> Result<Effect> {
        let (cluster, own) = (&ctx.cluster, machine_of_counter(ctx).await?);
        let spared = cluster
            .runners
            .iter()
            .map(|one| &one.machine)
            .find(|machine| **machine != own);
        let is_hit = |one: &&Arc<Runner>| match self {
            Self::Machines => Some(&one.machine) != spared,
            _ => one.machine == own,
        };
        let runners: Vec<_> = cluster.runners.iter().filter(is_hit).cloned().collect();
        let nodes: Vec<_> = runners.iter().map(|runner| runner.node).collect();
        let killed = if self == Self::Partition {
            &[][..]
        } else {
            &runners
        };
        self.take_down(ctx, &between(&nodes, &numbers(&cluster.nodes)), killed, &[])
            .await
    }
}

/// The agents that must be served at the end of a fault, before it is undone.
pub fn must_serve_during(fault: &str) -> &'static [&'static str] {
    let outage = Outage::ALL.into_iter().find(|one| one.name() == fault);
    outage.map_or(&[], Outage::survivors)
}

/// The machine on which the exclusive agent runs.
pub(super) async fn machine_of_counter(ctx: &NemesisContext) -> Result<Option<String>> {
    let client = &ctx.cluster.client;
    let container = client
        .agent(COUNTER)
        .await?
        .container
        .context("the counter has no container")?;
    let name = client.container(&container.to_string()).await?.name;
    let runner = ctx
        .cluster
        .runners
        .iter()
        .find(|runner| runner.name == name.as_str());
    Ok(runner
        .context("the counter's container has no runner")?
        .machine
        .clone())
}

pub(super) async fn deploy(ctx: &NemesisContext, agent: &str, version: &str) -> Result<()> {
    let spec = service::spec(&ctx.cluster.agent_files, agent, version)?;
    ctx.cluster
        .client
        .change_agent(agent, AgentAction::Update(&spec), Condition::Any)
        .await?;
    Ok(())
}

pub(super) fn effect(in_effect: bool, evidence: Value) -> Effect {
    Effect {
        in_effect,
        evidence,
        ..Effect::default()
    }
}

#[async_trait]
impl Fault for Outage {
    fn name(&self) -> &'static str {
        match self {
            Self::Machine => "outage-machine",
            Self::Machines => "outage-machines",
            Self::Reboot => "outage-reboot",
            Self::Partition => "outage-partition",
            Self::Manager => "outage-manager",
            Self::Quorum => "outage-quorum",
            Self::Everything => "outage-everything",
            Self::Database => "outage-database",
            Self::Deploy => "outage-deploy",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Machine => "a machine dies, and stays dead until service has returned",
            Self::Machines => "the same for three of four machines, which opens the circuit breaker",
            Self::Reboot => "a machine dies and comes back",
            Self::Partition => "a machine is cut off from the managers",
            Self::Manager => {
                "a manager is cut off from the other managers and the runners, but not from clients"
            }
            Self::Quorum => "a majority of the managers is killed",
            Self::Everything => "all managers and machines reboot",
            Self::Database => "the website crashes for three minutes, because its database is down",
            Self::Deploy => "a version of the website is deployed that crashes after a few seconds",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            service: true,
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        // A crashing service may have to wait five minutes for its next attempt.
        if *self == Self::Database {
            Duration::from_secs(360)
        } else {
            2 * LONGEST
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let cluster = &ctx.cluster;
        match self {
            Self::Machine | Self::Machines | Self::Reboot | Self::Partition => {
                self.strike_machines(ctx).await
            }
            Self::Manager => {
                let victim = ctx.anyone().await?.number;
                let mut others = numbers(&cluster.nodes);
                others.retain(|node| *node != victim);
                others.extend(cluster.runners.iter().map(|runner| runner.node));
                self.take_down(ctx, &between(&[victim], &others), &[], &[]).await
            }
            Self::Quorum => {
                self.take_down(ctx, &[], &[], &ctx.choose(Target::Majority).await?)
                    .await
            }
            Self::Everything => {
                self.take_down(ctx, &[], &cluster.runners, &ctx.running().await?)
                    .await
            }
            Self::Database => {
                let marker = service::database_outage(&cluster.agent_files.lives);
                std::fs::write(&marker, "")?;
                self.stay(ctx).await;
                let site = cluster.client.agent(SITE).await;
                std::fs::remove_file(&marker)?;
                let site = site?;
                Ok(effect(
                    site.counts.running < 3,
                    json!({"state": site.state, "restarts": site.restarts}),
                ))
            }
            Self::Deploy => {
                deploy(ctx, SITE, BROKEN).await?;
                self.stay(ctx).await;
                let rollout = cluster.client.agent(SITE).await?.rollout;
                Ok(effect(rollout.is_some(), json!({"rollout": rollout})))
            }
        }
    }
}
