//! Runners that no manager hears, that stand still, that are gone while their agents may go on, or that exist twice.
//!
//! One runner is struck or two: more would be a mass silence, of which nothing is to follow. Most of the time it takes
//! long enough for agents to be replaced, and sometimes just not. A runner that is respawned is back at once.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use rand::RngExt;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::partition::between;
use super::{Effect, Fault, NemesisContext, Tools, kill};
use crate::cluster::Runner;
use crate::net::LinkEnd;

/// How long it stays, in seconds: from before the end of a lease to well after agents are replaced.
const STAYS: (f64, f64) = (7.5, 14.0);

/// The fault that kills runners and starts them again at once. It is a family of its own, as no agent may end because of it.
pub const RESPAWN: &str = "respawn-runner";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunnerFailure {
    /// No manager hears it, or it hears none, or both.
    Partition,
    /// It is left with one manager, which the others do not hear.
    Minority,
    /// It stands still; its agents do not.
    Pause,
    /// It is killed, and comes back.
    Kill,
    /// It is killed and started again at once, within the lease of its agents.
    Respawn,
    /// Another runner comes with a copy of its directory, and so with its key.
    Copy,
}

pub struct RunnerFault(pub RunnerFailure);

async fn victims(ctx: &NemesisContext) -> Result<Vec<Arc<Runner>>> {
    let mut runners = ctx.cluster.runners.clone();
    ensure!(!runners.is_empty(), "there are no runners");
    let count = ctx.chance(|chance| {
        runners.shuffle(chance);
        chance.random_range(1..=2)
    });
    runners.truncate(count);
    Ok(runners)
}

async fn cut(ctx: &NemesisContext, links: &[(LinkEnd, LinkEnd)]) -> Result<u64> {
    let network = &ctx.cluster.network;
    network.cut(links).await?;
    stay(ctx).await;
    let mut blocked = network.blocked().await?;
    network.mend(links).await?;
    blocked.retain(|link| links.contains(&(link.from, link.to)));
    Ok(blocked.iter().map(|link| link.count).sum())
}

async fn partition(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let managers: Vec<_> = ctx.running().await?.iter().map(|node| node.number).collect();
    let mut links = between(&nodes_of(victims), &managers);
    // Both ways, or one of them.
    let (way, shown) = ctx.chance(|chance| match chance.random_range(0..3) {
        0 => (Some(true), "from it"),
        1 => (Some(false), "to it"),
        _ => (None, "both ways"),
    });
    let theirs = nodes_of(victims);
    links.retain(|(from, _)| way.is_none_or(|from_it| from_it == is_of(&theirs, *from)));
    let count = cut(ctx, &links).await?;
    Ok(effect(
        count > 0,
        victims,
        json!({"blocked": count, "way": shown}),
    ))
}

async fn minority(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let nodes = ctx.running().await?;
    ensure!(nodes.len() > 2, "a minority needs three managers");
    // The one that a session is with, by which the runner would never notice.
    let with = victims[0].manager().await;
    let own = nodes.iter().find(|node| Some(node.address) == with);
    let own = own.unwrap_or(&nodes[0]).number;
    let leader = ctx.leader().await?.number;
    let others: Vec<_> = nodes
        .iter()
        .map(|node| node.number)
        .filter(|node| *node != own)
        .collect();
    let mut minority = nodes_of(victims);
    minority.push(own);
    let count = cut(ctx, &between(&minority, &others)).await?;
    let shown = json!({"blocked": count, "with": own, "which_led": own == leader});
    Ok(Effect {
        leader_due: own == leader,
        ..effect(count > 0, victims, shown)
    })
}

async fn pause(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let (mut stopped, mut still) = (0, 0);
    for runner in victims {
        stopped += usize::from(runner.pause().await?);
    }
    stay(ctx).await;
    for runner in victims {
        still += usize::from(runner.resume().await);
    }
    let shown = json!({"stopped": stopped, "still_stopped_at_the_end": still});
    Ok(effect(
        stopped == victims.len() && still == stopped,
        victims,
        shown,
    ))
}

async fn kill(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let mut dead = Vec::new();
    for runner in victims {
        dead.extend(runner.kill().await?);
    }
    stay(ctx).await;
    for runner in victims {
        runner.start().await?;
    }
    Ok(effect(
        dead.len() == victims.len(),
        victims,
        json!({"dead": dead}),
    ))
}

/// The signal goes to the runner's process alone. Keepers and agents live on, and the next runner has to take them up.
async fn respawn(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let mut dead = Vec::new();
    for runner in victims {
        dead.extend(runner.kill().await?);
        runner.start().await?;
    }
    ctx.stay().await;
    let mut violation = None;
    for runner in victims {
        if !runner.runs().await {
            violation = Some(format!("{} ended after it was started again", runner.name));
        }
    }
    Ok(Effect {
        violation,
        ..effect(dead.len() == victims.len(), victims, json!({"dead": dead}))
    })
}

/// The first one lives, so its copy has to go, and nothing else may happen, whoever leads.
async fn copy(ctx: &NemesisContext, victims: &[Arc<Runner>]) -> Result<Effect> {
    let mut copies = Vec::new();
    for runner in victims {
        runner.make_copy().await?;
        copies.push(runner.start_copy()?);
    }
    let meanwhile = kill::stay(ctx).await?;
    stay(ctx).await;
    let (mut sent_away, mut ended) = (0, Vec::new());
    for copy in &mut copies {
        if copy.ended().is_some() {
            sent_away += 1;
        } else {
            copy.kill().await?;
        }
    }
    for runner in victims {
        if !runner.runs().await {
            ended.push(runner.name.as_str());
        }
    }
    let all = sent_away == copies.len();
    let violation = (!ended.is_empty()).then(|| format!("{} ended because of a copy", ended.join(", ")));
    let shown = json!({"copies_sent_away": sent_away, "meanwhile": meanwhile.evidence});
    Ok(Effect {
        violation,
        leader_due: meanwhile.leader_due,
        ..effect(all && meanwhile.in_effect, victims, shown)
    })
}

fn nodes_of(runners: &[Arc<Runner>]) -> Vec<u64> {
    runners.iter().map(|runner| runner.node).collect()
}

fn is_of(nodes: &[u64], end: LinkEnd) -> bool {
    matches!(end, LinkEnd::Node(node) if nodes.contains(&node))
}

async fn stay(ctx: &NemesisContext) {
    let seconds = ctx.chance(|chance| chance.random_range(STAYS.0..STAYS.1));
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
}

fn effect(in_effect: bool, victims: &[Arc<Runner>], more: Value) -> Effect {
    let names: Vec<_> = victims.iter().map(|runner| runner.name.as_str()).collect();
    Effect {
        in_effect,
        leader_due: false,
        evidence: json!({"runners": names, "shown_by": more}),
        violation: None,
    }
}

#[async_trait]
impl Fault for RunnerFault {
    fn name(&self) -> &'static str {
        match self.0 {
            RunnerFailure::Partition => "runner-partition",
            RunnerFailure::Minority => "runner-minority",
            RunnerFailure::Pause => "runner-pause",
            RunnerFailure::Kill => "runner-kill",
            RunnerFailure::Respawn => RESPAWN,
            RunnerFailure::Copy => "runner-copy",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            RunnerFailure::Partition => "runners and managers do not hear each other, or only one way",
            RunnerFailure::Minority => "runners are left with one manager, which is cut off from the others",
            RunnerFailure::Pause => "SIGSTOP to runners, not to their agents",
            RunnerFailure::Kill => "SIGKILL to runners, started again later",
            RunnerFailure::Respawn => "SIGKILL to runners, not to their agents; started again at once",
            RunnerFailure::Copy => "other runners come with copies of their directories",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            runners: true,
            // Proxies know one process of a node.
            packets: self.0 == RunnerFailure::Copy,
            ..Tools::default()
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let victims = victims(ctx).await?;
        match self.0 {
            RunnerFailure::Partition => partition(ctx, &victims).await,
            RunnerFailure::Minority => minority(ctx, &victims).await,
            RunnerFailure::Pause => pause(ctx, &victims).await,
            RunnerFailure::Kill => kill(ctx, &victims).await,
            RunnerFailure::Respawn => respawn(ctx, &victims).await,
            RunnerFailure::Copy => copy(ctx, &victims).await,
        }
    }
}
