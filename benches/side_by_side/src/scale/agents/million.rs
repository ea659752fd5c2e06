//! Very many agents of one replica: how fast they are deployed, what they cost in memory, and a follower's restart.
//!
//! The follower is killed and started three times. First it starts from what it happens to have: its last snapshot, if
//! any, and the log behind that. Then it is told to write a snapshot of everything. Last it starts from that one.
//!
//! Agents that stay pending need no runner, and only calls that older versions have, too.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use quorate_model::Revision;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    AgentOptions,
    calls::{COMMAND, Caller, Change, Crowd},
    snapshot::Snapshot,
};
use crate::{
    cluster::{Cluster, MEMBERS, Target},
    machine::Memory,
    progress::Progress,
    quorate::Quorate,
    scale::{
        stage::{PATIENCE, Stage},
        watch,
    },
    spread::grouped,
};

/// A constraint that no container meets.
const NOWHERE: &str = "zone=nowhere";

/// A linearizable read that needs all agents in the state, and has a short answer.
const FIRST_AGENT: &str = "agents?limit=1";

/// With this a manager writes a snapshot as soon as its log has anything new.
const SNAPSHOT_AT_ONCE: [&str; 2] = ["--set", "raft.snapshot_every=1"];

/// Between two looks at a manager that starts or writes, and between two at its metrics.
const LOOK: Duration = Duration::from_millis(20);
const LOOK_AT_METRICS: Duration = Duration::from_millis(500);

/// What so many agents cost.
#[derive(Debug, Clone, Serialize)]
pub struct Million {
    pub agents: usize,
    /// From the first deploy's sending until the last was answered.
    pub deployed_seconds: f64,
    pub deploys_per_second: f64,
    /// Deploys that had to be sent again.
    pub repeats: u64,
    /// From the same moment until the last was assigned. None where they stay pending.
    pub assigned_seconds: Option<f64>,
    /// The member that led afterwards, and the one that was restarted.
    pub leader: usize,
    pub follower: usize,
    /// By member. What it has more afterwards includes its log, events and audit.
    pub before: [Memory; MEMBERS],
    pub after: [Memory; MEMBERS],
    pub bytes_per_agent: [f64; MEMBERS],
    /// The follower's start from what it had.
    pub as_it_was: Restart,
    /// Its snapshot of everything, and its start from that.
    pub snapshot: Snapshot,
    pub from_snapshot: Restart,
}

/// One start of a follower.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Restart {
    /// Entries of the log that its snapshot did not cover.
    pub entries: u64,
    /// From the start of its process until it answered a linearizable read.
    pub seconds: f64,
    /// At that moment.
    pub memory: Memory,
}

/// Deploys the agents, and restarts a follower. The agents stay.
///
/// # Errors
/// A deploy is refused, the agents do not get to run, or the follower does not come back.
pub async fn run(stage: &mut Stage, options: &AgentOptions, progress: &Progress) -> Result<Million> {
    let (agents, placed) = (options.agents, options.placed);
    progress.doing(format!(
        "{agents} agents are deployed, and a follower is restarted"
    ));
    let crowd = Crowd::of(&stage.cluster.target, options.clients).await?;
    let before = memories(&stage.cluster).await?;
    stage.ledger.clear();

    let began = Instant::now();
    let repeats = crowd
        .make(0..agents, move |number| deployment(number, placed), progress)
        .await?;
    let deployed_seconds = began.elapsed().as_secs_f64();
    let assigned_seconds = match placed {
        true => Some((until_running(stage, agents, progress).await? - began).as_secs_f64()),
        false => None,
    };
    let cluster = &mut stage.cluster;
    let after = memories(cluster).await?;
    let more = |member: usize| after[member].resident.saturating_sub(before[member].resident);

    cluster.settled().await?;
    let leader = cluster.leader().await?;
    let follower = (leader + 1) % MEMBERS;
    let as_it_was = restart(cluster, follower, &[]).await?;
    let snapshot = snapshot_of_all(cluster, follower).await?;
    let from_snapshot = restart(cluster, follower, &[]).await?;
    let deploys_per_second = agents as f64 / deployed_seconds;
    progress.done(&format!(
        "{} deploys/s; a follower served {:.1} s after its start from a snapshot",
        grouped(deploys_per_second),
        from_snapshot.seconds
    ));
    Ok(Million {
        agents,
        deployed_seconds,
        deploys_per_second,
        repeats,
        assigned_seconds,
        leader,
        follower,
        before,
        after,
        bytes_per_agent: std::array::from_fn(|member| more(member) as f64 / agents as f64),
        as_it_was,
        snapshot,
        from_snapshot,
    })
}

fn deployment(number: usize, placed: bool) -> Change {
    Change::deploy(&json!({
        "name": format!("agent-{number:07}"),
        "command": COMMAND,
        // The simulated runners have no files.
        "files": {"keep": false},
        "constraints": if placed { "" } else { NOWHERE },
    }))
}

/// Waits until all agents run, and gives when the last was assigned.
async fn until_running(stage: &Stage, agents: usize, progress: &Progress) -> Result<Instant> {
    stage.ledger.until(agents, progress).await?;
    let assigned = stage.ledger.all().values().map(|one| one.at).max();
    let deadline = Instant::now() + PATIENCE;
    loop {
        // To read each agent would take as long as to deploy it.
        let running = watch::running(&stage.clients[0]).await?;
        progress.counting("running", running, agents);
        if running >= agents {
            return assigned.context("nothing was assigned");
        }
        ensure!(
            Instant::now() < deadline,
            "{running} of {agents} agents run after {PATIENCE:?}"
        );
        sleep(LOOK_AT_METRICS).await;
    }
}

/// The revision of a member, once it has all that is committed now.
async fn revision(target: &Quorate, member: usize) -> Result<Revision> {
    #[derive(Deserialize)]
    struct Page {
        revision: Revision,
    }
    let page = Caller::of(target, member)
        .await?
        .read::<Page>(FIRST_AGENT)
        .await?;
    Ok(page.context("agents cannot be listed")?.revision)
}

/// The memory of each member, once it has all that is committed now.
async fn memories(cluster: &Cluster<Quorate>) -> Result<[Memory; MEMBERS]> {
    for member in 0..MEMBERS {
        revision(&cluster.target, member).await?;
    }
    Ok(std::array::from_fn(|member| cluster.process(member).memory()))
}

/// Kills a member, starts it with these arguments more, and waits until all are settled.
async fn restart(cluster: &mut Cluster<Quorate>, member: usize, arguments: &[&str]) -> Result<Restart> {
    let applied = revision(&cluster.target, member).await?;
    cluster.kill(member).await?;
    let covered = Snapshot::newest(&cluster.target.snapshots(member)).map_or(0, |snapshot| snapshot.revision);
    let began = Instant::now();
    cluster.start_again(member, arguments)?;
    loop {
        let asked = timeout_at(began + PATIENCE, serves(&cluster.target, member)).await;
        match asked.context("no answer").flatten() {
            Ok(()) => break,
            Err(reason) if began.elapsed() >= PATIENCE => {
                return Err(reason.context(format!("a follower does not serve after {PATIENCE:?}")));
            }
            Err(_) => cluster.all_alive()?,
        }
        sleep(LOOK).await;
    }
    let restart = Restart {
        entries: applied.saturating_sub(covered),
        seconds: began.elapsed().as_secs_f64(),
        memory: cluster.process(member).memory(),
    };
    cluster.settled().await?;
    Ok(restart)
}

/// Asks a member once, and repeats nothing.
async fn serves(target: &Quorate, member: usize) -> Result<()> {
    let mut client = target.connect(member, 1).await?.pop().context("no client")?;
    let (status, _) = client.ask(Method::GET, FIRST_AGENT, Bytes::new()).await?;
    ensure!(status == StatusCode::OK, "a read was answered {status}");
    Ok(())
}

/// Has a member write a snapshot of all that is committed now. No call asks for one, so it is started with a setting.
async fn snapshot_of_all(cluster: &mut Cluster<Quorate>, member: usize) -> Result<Snapshot> {
    let all = revision(&cluster.target, member).await?;
    restart(cluster, member, &SNAPSHOT_AT_ONCE).await?;
    let (dir, deadline) = (cluster.target.snapshots(member), Instant::now() + PATIENCE);
    loop {
        if let Some(snapshot) = Snapshot::newest(&dir).filter(|snapshot| snapshot.revision >= all) {
            return Ok(snapshot);
        }
        cluster.all_alive()?;
        ensure!(
            Instant::now() < deadline,
            "{} has no snapshot of revision {all} after {PATIENCE:?}",
            dir.display()
        );
        sleep(LOOK).await;
    }
}
