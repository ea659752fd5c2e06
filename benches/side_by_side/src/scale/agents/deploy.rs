//! Many replicas are deployed at once → assigned → running. Then single ones are deployed beside them.

use std::{collections::HashSet, time::Duration};

use anyhow::{Context, Result, ensure};
use quorate_model::{AgentId, DisconnectPolicy, ReplicaId};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    AgentOptions,
    calls::{Caller, Crowd},
    group::{self, Group, Shown},
};
use crate::{
    cluster::MEMBERS,
    progress::Progress,
    scale::{
        disruption::{Disruption, Observer},
        stage::{PATIENCE, Stage, own_processor_time},
        times::Times,
    },
    spread::grouped,
};

/// Between two looks at a single replica that is assigned.
const LOOK: Duration = Duration::from_millis(1);

/// What many replicas took. Times count from the first deploy's sending.
#[derive(Debug, Clone, Serialize)]
pub struct Deploy {
    pub agents: usize,
    /// Containers that got a replica.
    pub containers: usize,
    /// Of each replica.
    pub assigned: Times,
    /// All replicas by the time until the last was assigned.
    pub placements_per_second: f64,
    pub running_seconds: f64,
    /// Processor time until all ran, in seconds: of the managers together, and of this program.
    pub managers_processor: f64,
    pub runners_processor: f64,
    /// Deploys that had to be sent again.
    pub repeats: u64,
    pub singles: Singles,
    /// From the first delete's sending until no agent was left.
    pub removed_seconds: f64,
    /// During the deploys and the deletion.
    #[serde(flatten)]
    pub disruption: Disruption,
}

/// What single replicas took, each from the sending of its deploy.
#[derive(Debug, Clone, Serialize)]
pub struct Singles {
    pub accepted: Option<Times>,
    pub assigned: Option<Times>,
    pub running: Option<Times>,
}

/// Deploys the replicas and then the single ones, and removes all of them.
///
/// # Errors
/// A call is refused, or the replicas do not get to run or to stop.
pub async fn run(stage: &Stage, options: &AgentOptions, progress: &Progress) -> Result<Deploy> {
    progress.doing(format!("{} replicas are deployed", options.replicas));
    let cluster = &stage.cluster;
    let many = Group::large("many", options.replicas, DisconnectPolicy::default());
    let ones = Group::singles("single", options.singles);
    let mut follower = Caller::of(&cluster.target, (cluster.leader().await? + 1) % MEMBERS).await?;
    let crowd = Crowd::of(&cluster.target, options.clients).await?;
    let observer = Observer::start(stage, 0..MEMBERS)?;
    stage.ledger.clear();

    let (began, managers, runners) = (Instant::now(), cluster.processor_time(), own_processor_time());
    let repeats = many.deploy(crowd, progress).await?;
    stage.ledger.until(options.replicas, progress).await?;
    many.until_running(&mut follower, progress).await?;
    let running_seconds = began.elapsed().as_secs_f64();
    let managers_processor = cluster.processor_time().saturating_sub(managers).as_secs_f64();
    let runners_processor = own_processor_time().saturating_sub(runners).as_secs_f64();
    let given = stage.ledger.all();
    let assigned = Times::of(given.values().map(|one| one.at - began)).context("nothing was assigned")?;
    let placements_per_second = assigned.count as f64 * 1e3 / assigned.last_ms;

    let singles = one_by_one(stage, ones, &mut follower, progress).await?;

    let deleted = Instant::now();
    for group in [many, ones] {
        group
            .delete(Crowd::of(&cluster.target, options.clients).await?, progress)
            .await?;
    }
    group::until_none(&mut follower).await?;
    progress.done(&format!(
        "{} replicas ran after {running_seconds:.1} s: {} placements/s",
        options.replicas,
        grouped(placements_per_second)
    ));
    Ok(Deploy {
        agents: many.agents(),
        containers: given.values().map(|one| one.runner).collect::<HashSet<_>>().len(),
        assigned,
        placements_per_second,
        running_seconds,
        managers_processor,
        runners_processor,
        repeats,
        singles,
        removed_seconds: deleted.elapsed().as_secs_f64(),
        disruption: observer.finish(stage)?,
    })
}

/// Deploys replicas that stay, and waits until they run.
///
/// # Errors
/// A call is refused, or the replicas do not start.
pub async fn keep_running(
    stage: &Stage,
    replicas: usize,
    options: &AgentOptions,
    progress: &Progress,
) -> Result<()> {
    progress.doing(format!("{replicas} replicas are deployed"));
    let (target, group) = (
        &stage.cluster.target,
        Group::large("beside", replicas, DisconnectPolicy::default()),
    );
    let (observer, began) = (Observer::start(stage, 0..MEMBERS)?, Instant::now());
    group
        .deploy(Crowd::of(target, options.clients).await?, progress)
        .await?;
    stage.ledger.until(replicas, progress).await?;
    group
        .until_running(&mut Caller::of(target, 0).await?, progress)
        .await?;
    let (seconds, disruption) = (began.elapsed().as_secs_f64(), observer.finish(stage)?);
    progress.done(&format!(
        "{replicas} replicas ran after {seconds:.1} s: {disruption}"
    ));
    Ok(())
}

/// Deploys each agent once the one before it runs, through the managers in turn.
async fn one_by_one(
    stage: &Stage,
    group: Group,
    follower: &mut Caller,
    progress: &Progress,
) -> Result<Singles> {
    let mut managers = Vec::with_capacity(MEMBERS);
    for member in 0..MEMBERS {
        managers.push(Caller::of(&stage.cluster.target, member).await?);
    }
    let (mut accepted, mut assigned, mut running) = (Vec::new(), Vec::new(), Vec::new());
    for number in 0..group.agents() {
        progress.counting("single replicas", number, group.agents());
        stage.ledger.clear();
        let began = Instant::now();
        managers[number % MEMBERS].make(&group.deployment(number)).await?;
        accepted.push(began.elapsed());
        stage.ledger.until(1, progress).await?;
        let agent = until_reported(follower, &group.name(number)).await?;
        running.push(began.elapsed());
        let given = stage.ledger.all().remove(&ReplicaId { agent, ordinal: 1 });
        assigned.push(given.context("a replica runs that no runner was given")?.at - began);
    }
    Ok(Singles {
        accepted: Times::of(accepted),
        assigned: Times::of(assigned),
        running: Times::of(running),
    })
}

/// Waits until the follower's own state has a new agent running, and gives its id.
async fn until_reported(follower: &mut Caller, name: &str) -> Result<AgentId> {
    let (path, deadline) = (
        format!("agents/{name}?consistency=stale"),
        Instant::now() + PATIENCE,
    );
    loop {
        let shown = follower.read::<Shown>(&path).await?;
        if let Some(shown) = shown.filter(|shown| shown.counts.running > 0) {
            return Ok(shown.id);
        }
        ensure!(
            Instant::now() < deadline,
            "{name} does not run after {PATIENCE:?}"
        );
        sleep(LOOK).await;
    }
}
