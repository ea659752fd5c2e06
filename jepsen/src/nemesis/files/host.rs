//! Machines that die, reboot or run out of disk space. Each runner is a machine, with its own disk and boot id.

use std::sync::Arc;

use anyhow::{Context, Result};
use futures::future::{join_all, try_join_all};
use quorate_model::AgentState;
use rand::RngExt;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{LONGEST, POLL};
use crate::cluster::{PowerCut, Runner};
use crate::nemesis::outage::effect;
use crate::nemesis::partition::between;
use crate::nemesis::target::numbers;
use crate::nemesis::{Effect, NemesisContext, kill, power};

/// The state that an agent must reach on another machine before its own machine returns.
pub(super) enum Until {
    Running,
    Served,
}

/// Waits until the agent is placed.
pub(super) async fn host_of(ctx: &NemesisContext, agent: &str) -> Arc<Runner> {
    loop {
        if let Ok(view) = ctx.cluster.client.agent(agent).await
            && let Some(name) = view.replicas.first().and_then(|one| one.container_name.as_ref())
            && let Some(runner) = ctx.cluster.runners.iter().find(|one| one.name == name.as_str())
        {
            return Arc::clone(runner);
        }
        sleep(POLL).await;
    }
}

/// Returns a violation unless the agent gets so far without this machine.
async fn await_elsewhere(ctx: &NemesisContext, agent: &str, host: &Runner, until: Until) -> Option<String> {
    let runs_elsewhere = async {
        while !ctx.cluster.client.agent(agent).await.is_ok_and(|view| {
            view.state == AgentState::Running
                && view.container_name.is_some_and(|name| name.as_str() != host.name)
        }) {
            sleep(POLL).await;
        }
    };
    let (verb, is_reached) = match until {
        Until::Running => ("run", timeout(LONGEST, runs_elsewhere).await.is_ok()),
        Until::Served => (
            "serve",
            ctx.cluster.streaks.await_success(&[agent], LONGEST).await,
        ),
    };
    (!is_reached).then(|| format!("{agent} did not {verb} while {} was down", host.name))
}

/// Half of the time the leader dies too. The machine returns with its outdated directory, which must not be used again.
pub(super) async fn die(ctx: &NemesisContext, agent: &str, until: Until) -> Result<Effect> {
    let (cluster, host) = (&ctx.cluster, host_of(ctx, agent).await);
    let links = between(&[host.node], &numbers(&cluster.nodes));
    // First, because a dead machine does not reset its connections.
    cluster.network.cut(&links).await?;
    let dropped = host.cut_power().await?;
    let meanwhile = kill::stay(ctx).await?;
    let violation = await_elsewhere(ctx, agent, &host, until).await;
    cluster.network.mend(&links).await?;
    host.start().await?;
    let evidence = json!({"runner": host.name, "dropped": dropped, "meanwhile": meanwhile.evidence});
    Ok(Effect {
        leader_due: meanwhile.leader_due,
        violation,
        ..effect(dropped, evidence)
    })
}

/// The machine of each agent.
async fn placements(ctx: &NemesisContext) -> Vec<String> {
    let agents = ctx.cluster.guestbooks().iter().copied();
    let hosts = join_all(agents.map(|agent| host_of(ctx, agent)).collect::<Vec<_>>()).await;
    hosts.iter().map(|host| host.name.clone()).collect()
}

/// Waits until the agents serve again. Returns a violation if any has left its machine, and with it the writes since its last save.
async fn check_stayed(ctx: &NemesisContext, before: Vec<String>) -> Option<String> {
    ctx.cluster
        .streaks
        .await_success(ctx.cluster.guestbooks(), LONGEST)
        .await;
    let after = placements(ctx).await;
    (after != before).then(|| format!("a reboot moved the agents from {before:?} to {after:?}"))
}

pub(super) async fn reboot(ctx: &NemesisContext, agent: &str) -> Result<Effect> {
    let (before, host) = (placements(ctx).await, host_of(ctx, agent).await);
    let dropped = host.cut_power().await?;
    host.start().await?;
    Ok(Effect {
        violation: check_stayed(ctx, before).await,
        ..effect(dropped, json!({"runner": host.name, "dropped": dropped}))
    })
}

pub(super) async fn black_out(ctx: &NemesisContext) -> Result<Effect> {
    let (managers, hosts) = (ctx.running().await?, &ctx.cluster.runners);
    let before = placements(ctx).await;
    let (dead, dropped) = tokio::try_join!(
        try_join_all(managers.iter().map(|node| node.kill())),
        try_join_all(hosts.iter().map(|host| host.cut_power())),
    )?;
    try_join_all(hosts.iter().map(|host| host.start())).await?;
    try_join_all(managers.iter().map(|node| node.start())).await?;
    Ok(Effect {
        leader_due: true,
        violation: check_stayed(ctx, before).await,
        ..effect(
            !dropped.contains(&false),
            json!({"dead": dead, "dropped": dropped}),
        )
    })
}

/// The agent can get its files only from what the managers had synced. Half of their other writes survive, with torn pages.
pub(super) async fn cut_all_power(ctx: &NemesisContext, agent: &str) -> Result<Effect> {
    let (managers, hosts) = (ctx.running().await?, &ctx.cluster.runners);
    let (own, seed): (_, u64) = (host_of(ctx, agent).await, ctx.chance(RngExt::random));
    let (cuts, dropped) = tokio::try_join!(
        try_join_all(managers.iter().map(|node| node.cut_power(0, 0.5, seed))),
        try_join_all(hosts.iter().map(|host| host.cut_power())),
    )?;
    for node in &managers {
        node.await_end().await?;
        power::power_on(node).await?;
    }
    for host in hosts.iter().filter(|host| host.name != own.name) {
        host.start().await?;
    }
    let violation = await_elsewhere(ctx, agent, &own, Until::Served).await;
    own.start().await?;
    let is_cut = cuts.iter().all(|cut| matches!(cut, PowerCut::Done { .. }));
    Ok(Effect {
        leader_due: true,
        violation,
        ..effect(
            is_cut && !dropped.contains(&false),
            json!({"runner": own.name, "managers": cuts.len(), "dropped": dropped}),
        )
    })
}

pub(super) async fn fill_disk(ctx: &NemesisContext, agent: &str) -> Result<Effect> {
    let host = host_of(ctx, agent).await;
    let volume = host
        .volume
        .as_ref()
        .context("the machine has no disk of its own")?;
    let (began, mut writes_failed) = (Instant::now(), false);
    // Journals and temporary files keep giving space back.
    while began.elapsed() < if writes_failed { ctx.hold } else { LONGEST } {
        let volume = volume.clone();
        spawn_blocking(move || volume.fill_up()).await??;
        sleep(POLL).await;
        writes_failed |= ctx.cluster.streaks.is_failing(agent);
    }
    volume.make_room()?;
    let violation = (!host.runs().await).then(|| format!("{} exited because its disk was full", host.name));
    host.start().await?;
    Ok(Effect {
        violation,
        ..effect(
            writes_failed,
            json!({"runner": host.name, "writes_failed": writes_failed}),
        )
    })
}
