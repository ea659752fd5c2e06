//! The step that adds a container, and shows replicas moving to it without a request.

use std::{collections::BTreeMap, io};

use tokio::time::Instant;

use super::{
    hosts::Hosts,
    stage::Stage,
    steps::{ready, until},
};
use crate::{
    client::{AgentAction, Client, ClientError, Condition},
    model::{AgentSpec, AgentState},
};

const AGENT: &str = "worker";
const REPLICAS: usize = 6;

/// The number of replicas in each container.
type Load = BTreeMap<String, usize>;

/// The agent is removed at the end.
pub(super) async fn show(stage: &Stage, client: &Client, hosts: &mut Hosts) -> io::Result<()> {
    let spec: AgentSpec = serde_json::from_value(serde_json::json!({
        "name": AGENT, "command": hosts.program()?, "args": ["example-agent"], "replicas": REPLICAS,
        "on_disconnect": "at_least_once", "update": {"settle_seconds": 0},
    }))?;
    client.deploy_agent(&spec).await.map_err(io::Error::other)?;
    let before = until("all replicas to run", async || load(client).await).await?;
    println!("      replicas of `{AGENT}`: {}", describe(&before));

    let new = hosts.add(stage)?;
    ready(client, std::slice::from_ref(&new)).await?;
    let begin = Instant::now();
    let share = REPLICAS / (before.len() + 1);
    let after = until(&format!("replicas to move to {new}"), async || {
        let now = load(client).await?;
        Ok(now.filter(|now| now.get(&new).is_some_and(|count| *count >= share)))
    })
    .await?;
    println!(
        "      the load has spread by itself after {:.1?}: {}",
        begin.elapsed(),
        describe(&after)
    );
    let deleted = client.change_agent(AGENT, AgentAction::Delete, Condition::Any);
    deleted.await.map(drop).map_err(io::Error::other)
}

/// Returns `None` unless all replicas are running.
async fn load(client: &Client) -> Result<Option<Load>, ClientError> {
    let mut load = Load::new();
    for replica in client.agent(AGENT).await?.replicas {
        if let (AgentState::Running, Some(container)) = (replica.state, replica.container_name) {
            *load.entry(container.to_string()).or_default() += 1;
        }
    }
    Ok((load.values().sum::<usize>() == REPLICAS).then_some(load))
}

fn describe(load: &Load) -> String {
    let counts = load
        .iter()
        .map(|(container, count)| format!("{count} in {container}"));
    Vec::from_iter(counts).join(", ")
}
