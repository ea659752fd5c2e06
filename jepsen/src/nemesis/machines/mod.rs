//! Faults of the runners' machines, for any workload. Afterwards each affected runner must accept work again without help.

mod week;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use quorate_client::Condition;
use quorate_model::{AgentSpec, AgentState, ContainerState};
use rand::seq::SliceRandom;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

pub(super) use self::week::Week;
use super::outage::effect;
use super::planned::finish_drains;
use super::{Effect, Fault, NemesisContext, Tools};
use crate::cluster::Runner;

/// The only planned change of this family.
pub(crate) const MACHINE_DRAIN: &str = "machine-drain";

const POLL: Duration = Duration::from_millis(500);

/// How long runners may take to accept work, and the cluster to notice a fault.
const WITHIN: Duration = Duration::from_secs(60);

/// Long enough for leases to expire, and for agents to be replaced.
const ABSENCE: Duration = Duration::from_secs(15);

/// Polls until `check` returns a value. After [`WITHIN`], returns its last error.
async fn eventually<T, F: Future<Output = Result<T>>>(check: impl Fn() -> F) -> Result<T> {
    let began = Instant::now();
    loop {
        let result = check().await;
        if result.is_ok() || began.elapsed() > WITHIN {
            return result;
        }
        sleep(POLL).await;
    }
}

/// Runs a job on each runner, and returns a violation if that fails. The state `ready` alone could date from before the fault.
async fn check_returned(ctx: &NemesisContext, runners: &[Arc<Runner>]) -> Option<String> {
    let (client, tag) = (&ctx.cluster.client, rand::random::<u32>());
    for runner in runners {
        let name = format!("probe-{}-{tag}", runner.name);
        let probed = eventually(|| probe(ctx, runner, &name)).await;
        // A finished probe that stays does no harm.
        let _ = client.delete_agent(&name, Condition::Any).await;
        if let Err(why) = probed {
            return Some(format!("{} did not return unaided: {why:#}", runner.name));
        }
    }
    None
}

async fn probe(ctx: &NemesisContext, runner: &Runner, name: &str) -> Result<()> {
    let client = &ctx.cluster.client;
    ensure!(runner.runs().await, "its runner exited");
    let container = client.container(&runner.name).await?;
    ensure!(
        container.cordoned.is_none(),
        "it is cordoned: {:?}",
        container.cordoned
    );
    ensure!(
        container.state == ContainerState::Ready,
        "it is not ready: {}",
        container.reason
    );
    if client.agent(name).await.is_err() {
        let spec: AgentSpec = serde_json::from_value(json!({
            "name": name, "kind": "job", "command": "true", "constraints": format!("runner={}", runner.name),
        }))?;
        client.deploy_agent(&spec).await?;
    }
    let job = client.agent(name).await?;
    ensure!(
        job.state == AgentState::Stopped,
        "a job for it is {:?}: {}",
        job.state,
        job.reason
    );
    Ok(())
}

/// A random runner that has an agent.
async fn busy_runner(ctx: &NemesisContext) -> Result<Arc<Runner>> {
    let mut runners = ctx.cluster.runners.clone();
    ctx.chance(|chance| runners.shuffle(chance));
    for runner in runners {
        if ctx.cluster.client.container(&runner.name).await?.agents > 0 {
            return Ok(runner);
        }
    }
    anyhow::bail!("no runner has an agent; choose a workload that runs agents")
}

async fn change_address(ctx: &NemesisContext, node: u64, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
    for (verb, address) in [("del", from), ("add", to)] {
        let mut ip = ctx.cluster.network.command(node, Path::new("ip"))?;
        ip.args(["addr", verb, &format!("{address}/24"), "dev", "eth0"]);
        ensure!(ip.status().await?.success(), "`ip addr {verb} {address}` failed");
    }
    Ok(())
}

/// The runner boots at a new address. It then gets the old one back while it runs, which leaves its connections hanging.
async fn readdress(ctx: &NemesisContext, runner: &Arc<Runner>) -> Result<Effect> {
    let mut addresses = ctx.cluster.network.addresses().into_iter();
    let (node, old) = addresses
        .find(|(node, _)| *node == runner.node)
        .context("the runner has no address")?;
    let new = Ipv4Addr::from_bits(old.to_bits() + 100);
    change_address(ctx, node, old, new).await?;
    let dead = runner.kill_with_agents().await?;
    runner.start().await?;
    let violation = check_returned(ctx, std::slice::from_ref(runner)).await;
    change_address(ctx, node, new, old).await?;
    Ok(Effect {
        violation,
        ..effect(
            dead.is_some(),
            json!({"runner": runner.name, "addresses": [old, new]}),
        )
    })
}

/// The disk stays full for [`ABSENCE`], and until the cluster's health has named the container.
async fn fill_disk(ctx: &NemesisContext, runner: &Runner) -> Result<Effect> {
    let volume = runner
        .volume
        .as_ref()
        .context("the runner has no disk of its own")?;
    let (began, name) = (Instant::now(), format!("`{}`", runner.name));
    let (mut reported, mut is_full) = (BTreeSet::new(), false);
    while began.elapsed() < if reported.is_empty() { WITHIN } else { ABSENCE } {
        // Agents that exit give space back.
        let volume = volume.clone();
        spawn_blocking(move || volume.fill_up()).await??;
        is_full |= std::fs::write(runner.dir().join("data/probe"), vec![1; 1 << 16]).is_err();
        if let Ok(health) = ctx.cluster.client.cluster_health().await {
            let failing = health
                .checks
                .into_iter()
                .filter(|check| !check.healthy && check.detail.contains(&name));
            reported.extend(failing.map(|check| check.name));
        }
        sleep(POLL).await;
    }
    volume.make_room()?;
    Ok(Effect {
        violation: reported
            .is_empty()
            .then(|| format!("health did not report the full disk of {name}")),
        ..effect(is_full, json!({"runner": runner.name, "checks": reported}))
    })
}

/// Jobs end while no manager can record their results, and then their machines lose power.
async fn black_out(ctx: &NemesisContext) -> Result<Effect> {
    let (managers, mut dropped) = (ctx.running().await?, Vec::new());
    for node in &managers {
        node.kill().await?;
    }
    ctx.stay().await;
    for runner in &ctx.cluster.runners {
        dropped.push(runner.cut_power().await?);
        runner.start().await?;
    }
    for node in &managers {
        node.start().await?;
    }
    Ok(Effect {
        leader_due: true,
        ..effect(!dropped.contains(&false), json!({"dropped": dropped}))
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MachineFault {
    Address,
    DiskFull,
    Reboot,
    Blackout,
    Drain,
}

impl MachineFault {
    pub const ALL: [Self; 5] = [
        Self::Address,
        Self::DiskFull,
        Self::Reboot,
        Self::Blackout,
        Self::Drain,
    ];
}

#[async_trait]
impl Fault for MachineFault {
    fn name(&self) -> &'static str {
        match self {
            Self::Address => "machine-address",
            Self::DiskFull => "machine-disk-full",
            Self::Reboot => "machine-reboot",
            Self::Blackout => "machine-blackout",
            Self::Drain => MACHINE_DRAIN,
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Address => "a runner boots at a new address, and gets the old one back while it runs",
            Self::DiskFull => "a runner's disk is full",
            Self::Reboot => "a runner's machine loses power, and boots at once",
            Self::Blackout => "all managers are killed, and then all runners' machines lose power",
            Self::Drain => "a runner that has agents is drained",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            runners: true,
            packets: *self == Self::Address,
            volumes: matches!(self, Self::DiskFull | Self::Reboot | Self::Blackout),
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        3 * WITHIN
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let runner = eventually(|| busy_runner(ctx)).await?;
        let mut affected = std::slice::from_ref(&runner);
        let mut result = match self {
            Self::Address => readdress(ctx, &runner).await?,
            Self::DiskFull => fill_disk(ctx, &runner).await?,
            Self::Reboot => {
                let dropped = runner.cut_power().await?;
                runner.start().await?;
                effect(dropped, json!({"runner": runner.name, "dropped": dropped}))
            }
            Self::Blackout => {
                affected = &ctx.cluster.runners;
                black_out(ctx).await?
            }
            Self::Drain => {
                ctx.cluster
                    .client
                    .drain_container(&runner.name, Default::default())
                    .await?;
                finish_drains(ctx, std::slice::from_ref(&runner.name)).await?;
                effect(true, json!({"runner": runner.name}))
            }
        };
        result.violation = result.violation.or(check_returned(ctx, affected).await);
        Ok(result)
    }
}
