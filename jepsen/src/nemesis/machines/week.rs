//! A week passes on every wall clock, so the runners' certificates and the join token expire.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use quorate_model::{ContainerId, ContainerState};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{ABSENCE, POLL, WITHIN, busy_runner, check_returned, eventually};
use crate::cluster::{Runner, WEEK};
use crate::nemesis::outage::effect;
use crate::nemesis::{Effect, Fault, NemesisContext, Tools};
use crate::workload::PlainClient;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Week {
    AllOff,
    MachineOff,
    AllOn,
    StaleCopy,
}

impl Week {
    pub const ALL: [Self; 4] = [Self::AllOff, Self::MachineOff, Self::AllOn, Self::StaleCopy];

    /// Lets the week pass, and starts everything that was off. Returns a violation if it sees one on the way.
    async fn pass(self, ctx: &NemesisContext) -> Result<Option<String>> {
        let calendar = ctx
            .cluster
            .calendar
            .as_ref()
            .context("the cluster's clock cannot be moved")?;
        let (victim, mut violation) = (eventually(|| busy_runner(ctx)).await?, None);
        let (mut managers, mut runners) = (ctx.running().await?, ctx.cluster.runners.clone());
        match self {
            Self::AllOff => {}
            Self::MachineOff => {
                managers.truncate(1);
                runners.retain(|one| {
                    one.node == victim.node || one.machine.is_some() && one.machine == victim.machine
                });
            }
            Self::AllOn => (managers, runners) = (Vec::new(), Vec::new()),
            Self::StaleCopy => {
                (managers, runners) = (Vec::new(), vec![Arc::clone(&victim)]);
                victim.make_copy().await?;
                violation = reconnect(ctx, &runners).await?;
            }
        }
        for node in &managers {
            node.kill().await?;
        }
        for runner in &runners {
            runner.kill_with_agents().await?;
        }
        // The managers that run must see the absence begin before the week, and have time for what expires after it.
        if matches!(self, Self::MachineOff | Self::StaleCopy) {
            sleep(ABSENCE).await;
        }
        calendar.skip_week()?;
        if self != Self::AllOff {
            sleep(ABSENCE).await;
        }
        match self {
            // An open session could hide an expired certificate.
            Self::AllOn => violation = reconnect(ctx, &ctx.cluster.runners).await?,
            Self::StaleCopy => violation = violation.or(try_copy(ctx, &victim).await?),
            Self::AllOff | Self::MachineOff => {}
        }
        for node in &managers {
            node.start().await?;
        }
        for runner in &runners {
            runner.start().await?;
        }
        Ok(violation)
    }
}

/// Restarts runners, but not their agents. They must accept work before and afterwards.
async fn reconnect(ctx: &NemesisContext, runners: &[Arc<Runner>]) -> Result<Option<String>> {
    if let Some(violation) = check_returned(ctx, runners).await {
        return Ok(Some(violation));
    }
    for runner in runners {
        runner.kill().await?;
        runner.start().await?;
    }
    Ok(check_returned(ctx, runners).await)
}

/// Runs the outdated copy of a runner that is off. Returns a violation if the cluster admits it.
async fn try_copy(ctx: &NemesisContext, runner: &Runner) -> Result<Option<String>> {
    let client = &ctx.cluster.client;
    let state = client.container(&runner.name).await?.state;
    ensure!(
        state != ContainerState::Ready,
        "{} is off, but still ready",
        runner.name
    );
    // Dropping the process kills it.
    let (_copy, began) = (runner.start_copy()?, Instant::now());
    while began.elapsed() < ABSENCE {
        if client
            .container(&runner.name)
            .await
            .is_ok_and(|view| view.state == ContainerState::Ready)
        {
            return Ok(Some(format!(
                "an outdated copy of {} took its place",
                runner.name
            )));
        }
        sleep(POLL).await;
    }
    Ok(None)
}

/// A manager's wall clock, and the ids of the runners' containers.
async fn survey(ctx: &NemesisContext, manager: &PlainClient) -> Result<(SystemTime, Vec<ContainerId>)> {
    let mut ids = Vec::new();
    for runner in &ctx.cluster.runners {
        ids.push(ctx.cluster.client.container(&runner.name).await?.id);
    }
    Ok((manager.scrape().await?.0, ids))
}

#[async_trait]
impl Fault for Week {
    fn name(&self) -> &'static str {
        match self {
            Self::AllOff => "week-all-off",
            Self::MachineOff => "week-machine-off",
            Self::AllOn => "week-all-on",
            Self::StaleCopy => "week-stale-copy",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::AllOff => "all managers and runners are off for a week",
            Self::MachineOff => "one manager and the runners of one machine are off for a week",
            Self::AllOn => "all clocks jump a week ahead while everything runs",
            Self::StaleCopy => "a runner is off for a week, and an older clone of it boots first",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            runners: true,
            calendar: true,
            // Proxies know only one process of a node.
            packets: *self == Self::StaleCopy,
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        4 * WITHIN
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let managers = PlainClient::all(&ctx.cluster.endpoints())?;
        let manager = managers.first().context("there is no manager")?;
        let (before, ids) = eventually(|| survey(ctx, manager)).await?;
        // `quorate setup` makes the same setting. A release that rejects it is still judged by the outcome.
        let setting = json!({"set": {"runners.readmit": "auto"}});
        let rejected = manager.post("cluster/settings", &setting).await.err();
        let violation = match self.pass(ctx).await? {
            None => check_returned(ctx, &ctx.cluster.runners).await,
            violation => violation,
        };
        let (after, ids_after) = eventually(|| survey(ctx, manager)).await?;
        let replaced = (ids != ids_after).then(|| "a runner returned as another container".to_owned());
        let passed = after.duration_since(before).unwrap_or_default();
        let evidence =
            json!({"seconds": passed.as_secs(), "setting_rejected": rejected.map(|why| why.to_string())});
        Ok(Effect {
            violation: violation.or(replaced),
            leader_due: *self == Self::AllOff,
            ..effect(passed >= WEEK, evidence)
        })
    }
}
