//! The steps, each judged by what the API says.

use std::{future::Future, io, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    guestbook::{self, Visitor},
    hosts::Hosts,
    python::Python,
    replicas, spreading,
    stage::Stage,
};
use crate::{
    client::{Client, ClientError, Condition, Page, types::AgentView},
    model::{AgentSpec, AgentState, ContainerState},
};

pub(super) const AGENT: &str = "demo";
const CONFIG: &str = "demo";

/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);

/// How long any step may take, on a slow machine and with no proof that a container is dead.
pub(super) const STEP: Duration = Duration::from_secs(60);

/// How long the agent is looked at after the leader's death: longer than any window after which a
/// leader that is wrong about containers would act.
const UNMOVED: Duration = Duration::from_secs(5);

/// How long a client tries; steps repeat what fails.
const TRY: Duration = Duration::from_secs(1);

pub(super) async fn show(stage: &Stage, hosts: &mut Hosts) -> io::Result<()> {
    println!("\n[2/7] Wait for two containers");
    let all = stage.client(stage.ids(), TRY)?;
    let python = Python::find();
    let names = hosts.start(stage, python.as_ref())?;
    ready(&all, &names).await?;

    println!("\n[3/7] Deploy two replicas, read their output, update them and roll back");
    replicas::show(stage, &stage.client(stage.ids(), STEP)?, &hosts.program()?).await?;

    println!("\n[4/7] Add a container, and watch the load spread");
    spreading::show(stage, &stage.client(stage.ids(), STEP)?, hosts).await?;

    let python = python.filter(|python| hosts.can_run(python));
    if python.is_some() {
        println!("\n[5/7] Deploy a plain SQLite guest book with `sync`, through a follower");
    } else {
        println!("\n[5/7] Deploy another agent through a follower");
        println!(
            "      leaving out the SQLite guest book, which needs a `python3` with the `sqlite3` module"
        );
    }
    let leader = leader(&all).await?;
    let follower = others(stage, leader)
        .next()
        .ok_or_else(|| wrong("there is no follower"))?;
    println!("      manager {leader} is the leader; sending the request to manager {follower}");
    let before = deploy(stage, follower, hosts, python.as_ref()).await?;
    write(&all, "before").await.map_err(io::Error::other)?;

    let faults = kill_leader_and_container(stage, hosts, leader, &before);
    match python {
        Some(_) => Visitor::arrive(&all).await?.write_during(faults).await?,
        None => faults.await?,
    }
    println!("\nAll steps succeeded.");
    Ok(())
}

async fn kill_leader_and_container(
    stage: &Stage,
    hosts: &Hosts,
    leader: u64,
    before: &AgentView,
) -> io::Result<()> {
    println!("\n[6/7] Kill the leader, manager {leader} (kill -9)");
    kill_leader(stage, leader, before).await?;

    let home = container(before)?;
    println!("\n[7/7] Kill the agent's container, {home} ({})", hosts.way());
    let all = stage.client(others(stage, leader), TRY)?;
    let begin = Instant::now();
    hosts.kill(&home, stage).await?;
    let after = elsewhere(&all, before).await?;
    let took = begin.elapsed();
    println!(
        "      the agent is running in {} with epoch {}, {took:.2?} after the kill",
        container(&after)?,
        after.epoch
    );
    check(
        read(&all).await? == "after",
        "the config does not have the last value written",
    )?;
    println!("      the config is still there");
    Ok(())
}

fn others(stage: &Stage, leader: u64) -> impl Iterator<Item = u64> + use<> {
    stage.ids().filter(move |id| *id != leader)
}

pub(super) async fn ready(client: &Client, names: &[String]) -> io::Result<()> {
    let begin = Instant::now();
    for name in names {
        until(&format!("container {name} to be ready"), async || {
            let container = client.container(name).await?;
            Ok((container.state == ContainerState::Ready).then_some(()))
        })
        .await?;
    }
    println!("      ready after {:.1?}: {}", begin.elapsed(), names.join(", "));
    Ok(())
}

async fn leader(client: &Client) -> io::Result<u64> {
    until("a leader", async || Ok(client.cluster_status().await?.leader)).await
}

/// Deploys the guest book, or the example agent if there is no Python.
async fn deploy(
    stage: &Stage,
    manager: u64,
    hosts: &Hosts,
    python: Option<&Python>,
) -> io::Result<AgentView> {
    let (follower, begin) = (stage.client([manager], STEP)?, Instant::now());
    if let Some(python) = python {
        guestbook::deploy(stage, manager, python).await?;
    } else {
        let spec = serde_json::json!({
            "name": AGENT, "command": hosts.program()?, "args": ["example-agent"],
        });
        let spec: AgentSpec = serde_json::from_value(spec)?;
        follower.deploy_agent(&spec).await.map_err(io::Error::other)?;
    }
    let agent = until("the agent to run", async || {
        Ok(Some(follower.agent(AGENT).await?).filter(runs))
    })
    .await?;
    let (home, epoch, took) = (container(&agent)?, agent.epoch, begin.elapsed());
    println!("      the agent is running in {home} with epoch {epoch}, {took:.2?} after the request");
    Ok(agent)
}

async fn kill_leader(stage: &Stage, old: u64, before: &AgentView) -> io::Result<()> {
    let client = stage.client(others(stage, old), TRY)?;
    let begin = Instant::now();
    stage.kill(&format!("manager-{old}"))?;
    until("a write to be acknowledged", async || {
        Ok(Some(write(&client, "after").await?))
    })
    .await?;
    println!(
        "      a write is acknowledged {:.2?} after the kill",
        begin.elapsed()
    );
    let new = leader(&client).await?;
    check(new != old, "the killed manager is still the leader")?;
    println!("      manager {new} is the new leader");
    for id in others(stage, old) {
        check(
            read(&stage.client([id], STEP)?).await? == "after",
            "a read returned a stale value",
        )?;
        println!("      a linearizable read through manager {id} shows the write");
    }
    let end = Instant::now() + UNMOVED;
    while Instant::now() < end {
        let now = until("the agent's status", async || {
            Ok(Some(client.agent(AGENT).await?))
        })
        .await?;
        let same = runs(&now) && now.epoch == before.epoch && now.restarts == before.restarts;
        check(
            same,
            &format!(
                "the agent did not keep running: it is {:?} with epoch {}: {}",
                now.state, now.epoch, now.reason
            ),
        )?;
        sleep(LOOK * 10).await;
    }
    println!(
        "      the agent is still running with epoch {}, with no restart",
        before.epoch
    );
    Ok(())
}

/// The agent, once it runs in another container.
async fn elsewhere(client: &Client, before: &AgentView) -> io::Result<AgentView> {
    until("the agent to run elsewhere", async || {
        let now = client.agent(AGENT).await?;
        let moved = now.container != before.container && now.epoch > before.epoch;
        Ok(Some(now).filter(|now| moved && runs(now)))
    })
    .await
}

fn runs(agent: &AgentView) -> bool {
    agent.state == AgentState::Running
}

fn container(agent: &AgentView) -> io::Result<String> {
    let name = agent.container_name.as_ref().map(ToString::to_string);
    name.ok_or_else(|| wrong("the agent is not placed in a container"))
}

async fn write(client: &Client, value: &'static str) -> Result<(), ClientError> {
    let put = client.put_config(CONFIG, "text/plain", value, Condition::Any, None);
    put.await.map(drop)
}

async fn read(client: &Client) -> io::Result<String> {
    let config = client.get_config(CONFIG, &Page::default()).await;
    let value = config.map_err(io::Error::other)?.value;
    Ok(String::from_utf8_lossy(&value).into_owned())
}

fn wrong(what: &str) -> io::Error {
    io::Error::other(what.to_owned())
}

pub(super) fn check(fine: bool, what: &str) -> io::Result<()> {
    if fine { Ok(()) } else { Err(wrong(what)) }
}

/// Looks until there is something to see. While managers come and go, a look may fail.
pub(super) async fn until<T, F>(what: &str, mut look: impl FnMut() -> F) -> io::Result<T>
where
    F: Future<Output = Result<Option<T>, ClientError>>,
{
    let end = Instant::now() + STEP;
    loop {
        let seen = look().await;
        match seen {
            Ok(Some(seen)) => return Ok(seen),
            Ok(None) if Instant::now() > end => {
                return Err(wrong(&format!("waited {STEP:?} for {what}")));
            }
            Err(error) if Instant::now() > end => {
                return Err(wrong(&format!(
                    "waited {STEP:?} for {what}; the last check failed: {error}"
                )));
            }
            _ => sleep(LOOK).await,
        }
    }
}
