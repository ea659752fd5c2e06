//! The time from a deploy's request until its agent runs, in a container with many running agents and in an empty one.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Options;
use crate::{
    cluster::RunDir,
    figure::Figure,
    hub::{Containers, RECEIVING as CROWDED, SENDING as EMPTY, ask, until_within},
    quorate::QuorateClient,
    spread::grouped,
};

/// The longest wait for agents to start or to stop.
const PATIENCE: Duration = Duration::from_secs(600);

/// The interval between reads of a new agent's state, and the resolution of its time.
const POLL: Duration = Duration::from_millis(1);

/// The concurrent requests that deploy and delete the crowd.
const CLIENTS: usize = 16;

pub async fn run(binary: &Path, dir: RunDir, options: &Options) -> Result<Vec<Figure>> {
    let containers = Containers::start(binary, dir).await?;
    let mut clients = containers.clients(containers.leader, CLIENTS).await?;
    let size = options.crowd as usize;
    let deploy = |name: &str| (Method::POST, "agents".to_owned(), spec(name, CROWDED));
    for_crowd(&mut clients, size, deploy).await?;
    wait_for_total(&mut clients[0], "&state=running", size).await?;

    let crowded = format!("a container with {} agents", grouped(size as f64));
    let mut times = ["an empty container", crowded.as_str()]
        .map(|place| Figure::new(format!("deploy into {place}: request to running"), "ms", None));
    for round in 0..options.rounds as usize {
        for turn in [round % 2, 1 - round % 2] {
            let (name, client) = (format!("single-{round}-{turn}"), &mut clients[0]);
            let took = time_deploy(client, &name, [EMPTY, CROWDED][turn]).await?;
            times[turn].values.push(took.as_secs_f64() * 1e3);
            ask::<Value>(client, Method::DELETE, &format!("agents/{name}"), &Value::Null).await?;
            wait_for_total(client, "", size).await?;
        }
    }

    // A runner has too little time at its exit to stop so many processes.
    let delete = |name: &str| (Method::DELETE, format!("agents/{name}"), Value::Null);
    for_crowd(&mut clients, size, delete).await?;
    wait_for_total(&mut clients[0], "", 0).await?;
    containers.end().await?;

    let ratio =
        Figure::new("deploy: crowded to empty", "x", None).with(times[1].median() / times[0].median());
    Ok(times.into_iter().chain([ratio]).collect())
}

fn spec(name: &str, container: &str) -> Value {
    json!({"name": name, "command": "/bin/sleep", "args": ["3600"], "constraints": format!("side={container}")})
}

/// Sends one request for each agent of the crowd. `request` gives the method, the path and the body for a name.
async fn for_crowd(
    clients: &mut [QuorateClient],
    size: usize,
    request: impl Fn(&str) -> (Method, String, Value),
) -> Result<()> {
    let (request, step) = (&request, clients.len());
    let shares = clients.iter_mut().enumerate().map(|(first, client)| async move {
        for number in (first..size).step_by(step) {
            let (method, path, body) = request(&format!("crowd-{number}"));
            ask::<Value>(client, method, &path, &body).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(shares).await.map(drop)
}

/// Waits until the table of agents has `expected` rows. `filter` is the end of its query.
async fn wait_for_total(client: &mut QuorateClient, filter: &str, expected: usize) -> Result<()> {
    let path = format!("tables/agents?limit=1{filter}");
    until_within(PATIENCE, &format!("waiting for {expected} agents"), async || {
        let page: Value = ask(client, Method::GET, &path, &Value::Null).await?;
        ensure!(page["total"] == expected, "there are {}", page["total"]);
        Ok(())
    })
    .await
}

async fn time_deploy(client: &mut QuorateClient, name: &str, container: &str) -> Result<Duration> {
    let (path, began) = (format!("agents/{name}?consistency=stale"), Instant::now());
    ask::<Value>(client, Method::POST, "agents", &spec(name, container)).await?;
    loop {
        let agent: Value = ask(client, Method::GET, &path, &Value::Null).await?;
        if agent["counts"]["running"] == 1 {
            return Ok(began.elapsed());
        }
        ensure!(
            began.elapsed() < PATIENCE,
            "{name} does not run: {}",
            agent["reason"]
        );
        sleep(POLL).await;
    }
}
