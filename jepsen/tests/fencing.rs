//! A runner that stands still can't stop its agents: their keepers do, before anybody replaces them.

mod support;

use std::path::Path;
use std::time::Duration;

use jepsen::beat;
use jepsen::workload::AgentFiles;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_client::Client;
use quorate_client::types::AgentView;
use quorate_model::{AgentState, ContainerState};
use serde_json::json;
use support::{PATIENCE, agent_files, client, endpoints, start};
use tokio::time::{Instant, sleep};

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let begin = Instant::now();
    while !holds().await {
        assert!(begin.elapsed() < PATIENCE, "never: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

async fn runs(client: &Client, under: impl Fn(&AgentView) -> bool) -> AgentView {
    let mut found = None;
    until("the agent runs", async || {
        let agent = client.agent("only").await.ok();
        found = agent.filter(|agent| agent.state == AgentState::Running && under(agent));
        found.is_some()
    })
    .await;
    found.expect("it was waited for")
}

async fn deployed(client: &Client, agent_files: &AgentFiles) -> AgentView {
    for name in ["runner-1", "runner-2"] {
        until("both are ready", async || {
            let container = client.container(name).await;
            container.is_ok_and(|container| container.state == ContainerState::Ready)
        })
        .await;
    }
    let spec = json!({"name": "only", "command": agent_files.program, "args": ["beat", agent_files.lives]});
    let spec = serde_json::from_value(spec).expect("a spec");
    client.deploy_agent(&spec).await.expect("it is taken");
    runs(client, |_| true).await
}

fn runner(dir: &Path, name: &str) -> Pid {
    let pid = std::fs::read_to_string(dir.join(format!("{name}.pid"))).expect("it runs");
    Pid::from_raw(pid.trim().parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_whose_runner_stands_still_has_stopped_before_it_is_replaced() {
    let dir = tempfile::tempdir().expect("there is room");
    let cluster = dir.path().join("cluster");
    let _dev = start(&cluster);
    let client = client(&endpoints(&cluster)[0]);
    let agent_files = agent_files(dir.path());
    let agent = deployed(&client, &agent_files).await;

    let name = agent.container_name.expect("it has a container").to_string();
    let stopped = runner(&cluster, &name);
    kill(stopped, Signal::SIGSTOP).expect("it runs");
    let at = Duration::from_nanos(beat::now().expect("there is a clock"));
    runs(&client, |now| now.epoch > agent.epoch).await;
    until("the replacement acts", async || {
        beat::lives(&agent_files.lives).is_ok_and(|lives| lives["only"].len() == 2)
    })
    .await;

    let lives = beat::lives(&agent_files.lives).expect("they are there");
    let [first, second] = lives["only"].as_slice() else {
        panic!("{lives:?}");
    };
    let acted = Duration::from_nanos(first.last).saturating_sub(at);
    let gap = second.first.checked_sub(first.last).map(Duration::from_nanos);
    let millis = acted.as_millis();
    eprintln!("measured: runner frozen: its agent stops: {millis} ms");
    eprintln!("the replacement started {gap:?} later");
    assert!(gap.is_some(), "two copies acted: {lives:?}");
    kill(stopped, Signal::SIGCONT).expect("it is still there");
}
