//! Containers that are not what they were: made again with other labels, renamed, or paused while a manager brings a
//! runner in.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use quorate_model::ContainerState;
use rand::seq::SliceRandom;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Effect, Fault, NemesisContext, Tools};
use crate::beat;
use crate::cluster::{Engine, EngineContainer};

/// How long an agent may take to act in a container that has just been made.
const ACTS_WITHIN: Duration = Duration::from_secs(30);
/// How long managers may take to begin to bring a runner in, and to have one after the pause: attempts that fail become
/// rarer.
const BEGUN_WITHIN: Duration = Duration::from_secs(30);
const ADOPTED_WITHIN: Duration = Duration::from_secs(45);

/// Containers that are made for one pause, at most.
const CANDIDATES: u32 = 5;

/// Where managers put what they bring in.
const BROUGHT: &str = ".quorate";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerFailure {
    /// It is removed, and made again under its name with another label.
    Recreate,
    /// Two have each other's names, and a third comes under one that was free in between.
    Rename,
    /// It stands still while a runner is brought in.
    Pause,
}

pub struct ContainerFault(pub ContainerFailure);

/// The containers of the engine in an order left to chance.
async fn shuffled(ctx: &NemesisContext, engine: &Engine) -> Result<Vec<EngineContainer>> {
    let mut all = engine.containers().await?;
    ctx.chance(|chance| all.shuffle(chance));
    Ok(all)
}

/// Waits until an agent acts; whether it did in time.
async fn acts(engine: &Engine, agent: &str) -> bool {
    let deadline = Instant::now() + ACTS_WITHIN;
    while !beat::acts(&engine.agent_files().lives, agent) {
        if Instant::now() > deadline {
            return false;
        }
        sleep(Duration::from_millis(50)).await;
    }
    true
}

/// One agent needs the label that goes, another one the label that comes.
async fn recreate(ctx: &NemesisContext, engine: &Engine) -> Result<Effect> {
    let old = shuffled(ctx, engine)
        .await?
        .pop()
        .context("there is no container")?;
    let leaves = engine.deploy_for(&old).await?;
    let had_it = acts(engine, &leaves).await;
    engine.remove(&old.id).await?;
    engine.run_runner(&old.name).await?;
    let all = engine.containers().await?;
    let new = all.iter().find(|one| one.name == old.name);
    let new = new.context("a container that was just made is not there")?;
    let comes = engine.deploy_for(new).await?;
    let has_it = acts(engine, &comes).await;
    ctx.stay().await;
    let stayed = beat::acts(&engine.agent_files().lives, &leaves);
    engine.delete_agent(&leaves).await?;
    // The new one has its record, unless it was there first.
    engine.forget(&old.id).await?;
    let violation = if stayed {
        Some(format!("{leaves} acts, and no container has the label it needs"))
    } else if !has_it {
        Some(format!(
            "{comes} does not act, though {} has the label it needs",
            new.name
        ))
    } else {
        engine.misjudged().await
    };
    Ok(Effect {
        in_effect: had_it && new.id != old.id && new.turn != old.turn,
        leader_due: false,
        evidence: json!({"container": old.name, "removed": old.id, "made": new.id, "left": leaves, "came": comes}),
        violation,
    })
}

async fn rename(ctx: &NemesisContext, engine: &Engine) -> Result<Effect> {
    let all = shuffled(ctx, engine).await?;
    let [one, other, ..] = all.as_slice() else {
        anyhow::bail!("there are no two containers");
    };
    let between = "docked-between";
    engine.rename(&one.id, between).await?;
    engine.rename(&other.id, &one.name).await?;
    engine.rename(&one.id, &other.name).await?;
    engine.run_runner(between).await?;
    let swapped = engine.containers().await?;
    let is = |id: &str, name: &str| swapped.iter().any(|now| now.id == id && now.name == name);
    let in_effect = is(&one.id, &other.name) && is(&other.id, &one.name);
    let misjudged = engine.misjudged().await;
    ctx.stay().await;
    engine.put_in_order().await?;
    Ok(Effect {
        in_effect,
        leader_due: false,
        evidence: json!({"swapped": [one.name, other.name], "came": between}),
        violation: match misjudged {
            Some(wrong) => Some(wrong),
            None => engine.misjudged().await,
        },
    })
}

/// Runs a container without a runner; gives its id, and where managers will put what they bring in. On a busy machine they may
/// have begun before that is known, and a pause would come too late: then another container is made.
async fn untouched(engine: &Engine) -> Result<(String, PathBuf)> {
    for _ in 0..CANDIDATES {
        let id = engine.run_candidate("docked-candidate").await?;
        let brought = engine.root_of(&id).await?.join(BROUGHT);
        if !brought.exists() {
            return Ok((id, brought));
        }
        engine.put_in_order().await?;
    }
    anyhow::bail!("managers were in each of {CANDIDATES} containers before it could be paused")
}

async fn pause(ctx: &NemesisContext, engine: &Engine) -> Result<Effect> {
    let (id, brought) = &untouched(engine).await?;
    let deadline = Instant::now() + BEGUN_WITHIN;
    // While it is still copied: Docker never gets over a pause that hits the start of a program.
    while !brought.exists() {
        ensure!(
            Instant::now() < deadline,
            "no manager brings a runner in within {BEGUN_WITHIN:?}"
        );
        sleep(Duration::from_millis(2)).await;
    }
    engine.pause(id).await?;
    let state = engine.record(id).await?.map(|record| record.state);
    ctx.stay().await;
    engine.unpause(id).await?;
    let deadline = Instant::now() + ADOPTED_WITHIN;
    let violation = loop {
        let record = engine.record(id).await?;
        let ready = |state| state == ContainerState::Ready;
        if record
            .as_ref()
            .is_some_and(|record| record.adopted && ready(record.state))
        {
            let processes = engine.processes(id).await?;
            // The space excludes `runner-exec`, which starts an agent.
            let runners = processes.iter().filter(|line| line.contains(" runner "));
            let runners = runners.count();
            break (runners != 1).then(|| format!("{runners} runners are in one container: {processes:?}"));
        }
        if Instant::now() > deadline {
            let why = record.map(|record| record.reason);
            break Some(format!(
                "a container has no runner {ADOPTED_WITHIN:?} after it went on: {why:?}"
            ));
        }
        sleep(Duration::from_millis(100)).await;
    };
    engine.put_in_order().await?;
    Ok(Effect {
        in_effect: state.is_some_and(|state| state != ContainerState::Ready),
        leader_due: false,
        evidence: json!({"paused": id, "when": state}),
        violation,
    })
}

#[async_trait]
impl Fault for ContainerFault {
    fn name(&self) -> &'static str {
        match self.0 {
            ContainerFailure::Recreate => "container-recreate",
            ContainerFailure::Rename => "container-rename",
            ContainerFailure::Pause => "adoption-pause",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            ContainerFailure::Recreate => {
                "a container is removed, and made again under its name with another label"
            }
            ContainerFailure::Rename => "two containers swap names while a third one comes",
            ContainerFailure::Pause => "a container is paused while a manager brings a runner in",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            engines: true,
            adoption: self.0 == ContainerFailure::Pause,
            ..Tools::default()
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let engine = ctx.engine()?;
        match self.0 {
            ContainerFailure::Recreate => recreate(ctx, engine).await,
            ContainerFailure::Rename => rename(ctx, engine).await,
            ContainerFailure::Pause => pause(ctx, engine).await,
        }
    }
}
