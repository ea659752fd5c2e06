//! Containers die while replicas run → all replicas are running again.
//!
//! No engine tells of the deaths. So most of the time is the managers' wait: until the containers are lost, or for
//! exclusive replicas until they are fenced. What comes after the first replica is assigned again is work.

use std::collections::BTreeSet;

use anyhow::Result;
use quorate_model::DisconnectPolicy;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    calls::{Caller, Change, Crowd},
    group::{self, Group},
    probe::{Latency, Probe},
};
use crate::{
    cluster::MEMBERS,
    progress::Progress,
    scale::{
        container::name_of,
        fleet::{Failures, RunnerRecord},
        options::Options,
        runner::RunnerMode,
        stage::{PATIENCE, Stage},
        times::Times,
    },
};

/// What the death of containers took. Times count from the moment when their connections were told to close.
#[derive(Debug, Clone, Serialize)]
pub struct Recovery {
    pub died: usize,
    /// Replicas in the cluster, and those of them in the containers that died.
    pub replicas: usize,
    pub lost: usize,
    /// Whether all replicas were put into the containers that died.
    pub crowded: bool,
    pub at_least_once: bool,
    /// Of each replica that was placed again.
    pub assigned: Option<Times>,
    pub running_seconds: f64,
    /// From the deaths until all ran.
    pub api: Latency,
    /// Of the other containers' sessions.
    pub failures: Failures,
}

/// Deploys the replicas, lets containers die, and waits until all run. Then the containers come back, and the replicas go.
///
/// # Errors
/// A call is refused, or replicas or runners do not get to where they have to be.
pub async fn run(stage: &mut Stage, options: &Options, progress: &Progress) -> Result<Recovery> {
    let agents = &options.agents;
    progress.doing(format!(
        "{} containers die while {} replicas run",
        options.dying(),
        agents.running
    ));
    let policy = match agents.at_least_once {
        true => DisconnectPolicy::AtLeastOnce,
        false => DisconnectPolicy::Exclusive,
    };
    let group = Group::large("survivor", agents.running, policy);
    let mut follower = Caller::of(
        &stage.cluster.target,
        (stage.cluster.leader().await? + 1) % MEMBERS,
    )
    .await?;
    fill(stage, group, options, progress).await?;
    group.until_running(&mut follower, progress).await?;
    let given = stage.ledger.all();
    let holders: BTreeSet<usize> = given.values().map(|one| one.runner).collect();
    let dying: BTreeSet<usize> = holders.into_iter().take(options.dying()).collect();
    let lost = given.values().filter(|one| dying.contains(&one.runner)).count();
    let fleet = stage.fleet()?;
    fleet.forget();
    stage.ledger.clear();

    let probe = Probe::start(&stage.cluster.target).await?;
    let died = Instant::now();
    fleet.tell(dying.iter().copied(), RunnerMode::Gone);
    stage.ledger.until(lost, progress).await?;
    group.until_running(&mut follower, progress).await?;
    let running_seconds = died.elapsed().as_secs_f64();
    let recovery = Recovery {
        died: dying.len(),
        replicas: agents.running,
        lost,
        crowded: agents.crowded,
        at_least_once: agents.at_least_once,
        running_seconds,
        api: probe.stop().await?,
        assigned: Times::of(stage.ledger.all().values().map(|one| one.at - died)),
        failures: fleet.failures(),
    };

    bring_back(stage, &dying, progress).await?;
    group
        .delete(Crowd::of(&stage.cluster.target, agents.clients).await?, progress)
        .await?;
    group::until_none(&mut follower).await?;
    progress.done(&format!(
        "{lost} replicas were running again after {running_seconds:.1} s"
    ));
    Ok(recovery)
}

/// Deploys the replicas and waits until they are assigned. To crowd them, the other containers are cordoned meanwhile:
/// a constraint would keep them out of those afterwards, too.
async fn fill(stage: &Stage, group: Group, options: &Options, progress: &Progress) -> Result<()> {
    let crowd = || Crowd::of(&stage.cluster.target, options.agents.clients);
    let others = match options.agents.crowded {
        true => options.dying()..options.sessions,
        false => 0..0,
    };
    let each = |verb: &'static str| move |number| Change::of_container(&name_of(number), verb);
    stage.ledger.clear();
    crowd()
        .await?
        .make(others.clone(), each("cordon"), progress)
        .await?;
    group.deploy(crowd().await?, progress).await?;
    stage.ledger.until(options.agents.running, progress).await?;
    crowd().await?.make(others, each("uncordon"), progress).await?;
    Ok(())
}

/// Starts the runners of dead containers again, and waits for their sessions.
async fn bring_back(stage: &mut Stage, dead: &BTreeSet<usize>, progress: &Progress) -> Result<()> {
    let fleet = stage.fleet_mut()?;
    let before = fleet.seen();
    fleet.tell(dead.iter().copied(), fleet.live());
    let is_back = |all: &[RunnerRecord]| {
        let back = dead
            .iter()
            .filter(|number| all[**number].is_back_since(&before[**number]));
        back.count()
    };
    fleet
        .until("sessions", dead.len(), is_back, PATIENCE, progress)
        .await
}
