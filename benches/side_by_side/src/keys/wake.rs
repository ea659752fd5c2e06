//! The time from a message to a sleeping agent until its process starts. The agents are woken in turn, one at a time.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::{Options, report::Report};
use crate::{
    hub::{Connection, Containers, RECEIVING, SENDING, ask, until},
    quorate::QuorateClient,
    scale::Times,
};

const GOAL_P99_MS: f64 = 100.0;

pub async fn run(containers: &Containers, options: &Options, report: &mut Report) -> Result<()> {
    let agents: Vec<_> = (0..options.sleepers)
        .map(|number| format!("bench-sleeper-{number}"))
        .collect();
    for agent in &agents {
        let fields = json!({"sleep_after_seconds": 1});
        containers.submit(agent, RECEIVING, fields).await?;
    }
    let mut client = containers.client(containers.leader).await?;
    for agent in &agents {
        until_asleep(&mut client, agent).await?;
    }
    let sender = containers.deploy("bench-sender", SENDING).await?;

    let name = "message to a sleeping agent → its process starts";
    let times = report
        .phase(containers, name, async |progress| {
            let mut times = Vec::with_capacity(options.wakes);
            for (number, agent) in agents.iter().cycle().take(options.wakes).enumerate() {
                progress.counting(name, number, options.wakes);
                until_asleep(&mut client, agent).await?;
                let text = format!("wake {number}");
                times.push(wake(containers, sender.connect().await?, agent, &text).await?);
            }
            Times::of(times).context("no agent was woken")
        })
        .await?;
    report.add_times(name, times, GOAL_P99_MS);
    Ok(())
}

async fn until_asleep(client: &mut QuorateClient, agent: &str) -> Result<()> {
    let path = format!("agents/{agent}");
    until(&format!("waiting for {agent} to sleep"), async || {
        let view: Value = ask(client, Method::GET, &path, &Value::Null).await?;
        let replica = &view["replicas"][0];
        ensure!(
            replica["state"] == "stopped" && replica["sleeping"] == true,
            "its replica is {replica}"
        );
        Ok(())
    })
    .await
}

/// Sends `text`, and checks that a new process gets exactly that message. Returns the time until that process started.
async fn wake(containers: &Containers, mut sender: Connection, agent: &str, text: &str) -> Result<Duration> {
    containers.forget_process(agent, 1)?;
    let sent = SystemTime::now();
    let message = json!({"to": agent, "text": text});
    sender.call::<IgnoredAny>("send", &message).await?;
    let process = containers.started(agent, 1).await?;

    let mut connection = process.connect().await?;
    let messages = connection.receive(&[]).await?;
    let texts: Vec<_> = messages.iter().map(|message| message.text.as_str()).collect();
    ensure!(texts == [text], "{agent} received {texts:?} instead of {text:?}");
    connection.receive(&[messages[0].number]).await?;
    let took = process.started.duration_since(sent);
    took.with_context(|| format!("{agent} started before its message was sent"))
}
