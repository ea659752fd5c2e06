//! The step that shows an agent with replicas: their output, a rolling update and a rollback.

use std::io;

use tokio::time::Instant;

use super::steps::{check, until};
use crate::{
    client::{AgentAction, Client, ClientError, Condition, LogFilter, types::ReplicaView},
    model::{AgentSpec, AgentState, OutputSource, text::escaped},
};

const AGENT: &str = "greeter";

/// What the first spec prints, and what the second one does.
const OLD: &str = "hello";
const NEW: &str = "bonjour";

/// `program` is that of the example agent. The agent is removed in the end.
pub(super) async fn show(client: &Client, program: &str) -> io::Result<()> {
    let change = async |action: AgentAction<'_>| {
        let changed = client.change_agent(AGENT, action, Condition::Any).await;
        changed.map(drop).map_err(io::Error::other)
    };
    let (old, new) = (spec(program, OLD)?, spec(program, NEW)?);
    client.deploy_agent(&old).await.map_err(io::Error::other)?;
    let replicas = all_say(client, "deployed", OLD).await?;
    let apart = matches!(&replicas[..], [one, two] if one.container != two.container);
    check(apart, "expected one replica in each container")?;
    change(AgentAction::Update(&new)).await?;
    all_say(client, "updated, one replica at a time,", NEW).await?;
    change(AgentAction::Rollback(None)).await?;
    all_say(client, "rolled back", OLD).await?;
    change(AgentAction::Delete).await
}

fn spec(program: &str, word: &str) -> io::Result<AgentSpec> {
    Ok(serde_json::from_value(serde_json::json!({
        "name": AGENT, "command": program, "args": ["example-agent", "--say", word],
        "replicas": 2, "spread": "container", "update": {"settle_seconds": 0},
    }))?)
}

/// Waits until all replicas run the latest spec and have printed this word, and shows their lines.
async fn all_say(client: &Client, done: &str, word: &str) -> io::Result<Vec<ReplicaView>> {
    let begin = Instant::now();
    let agent = until(&format!("the agent to be {done}"), async || {
        let agent = client.agent(AGENT).await?;
        let is_new = |replica: &ReplicaView| {
            replica.state == AgentState::Running && replica.generation == Some(agent.generation)
        };
        let complete = agent
            .rollout
            .as_ref()
            .is_none_or(|rollout| rollout.state.is_complete());
        Ok((complete && agent.replicas.iter().all(is_new)).then_some(agent))
    })
    .await?;
    println!(
        "      generation {} {done} after {:.2?}",
        agent.generation,
        begin.elapsed()
    );
    for replica in &agent.replicas {
        let name = format!("{AGENT}/{}", replica.ordinal);
        let printed = async || line_with(client, replica.ordinal, word).await;
        let line = until(&format!("{name} to print `{word}`"), printed).await?;
        let home = replica.container_name.as_ref().map_or("-", |name| name.as_str());
        println!("        {name} in {home} | {}", escaped(&line));
    }
    Ok(agent.replicas)
}

/// The last line of a replica's output, if it ends with this word.
async fn line_with(client: &Client, replica: u32, word: &str) -> Result<Option<String>, ClientError> {
    let filter = LogFilter {
        replica: Some(replica),
        ..LogFilter::default()
    };
    let (mut log, mut last) = (client.agent_logs(AGENT, filter).await?, None);
    while let Some(line) = log.next().await? {
        if line.source == OutputSource::Stdout {
            last = Some(line.text);
        }
    }
    Ok(last.filter(|line| line.ends_with(word)))
}
