//! The step that shows `quorate deploy`: the output of two replicas, a rolling update of their files and a rollback.

use std::{fs, io, path::PathBuf};

use tokio::time::Instant;

use super::{
    stage::Stage,
    steps::{check, until},
};
use crate::{
    client::{AgentAction, Client, ClientError, Condition, LogFilter, types::ReplicaView},
    model::{AgentState, OutputSource, text::escaped},
};

const AGENT: &str = "greeter";

/// The file of the project that the agent prints, and its content in the first and in the second version.
const GREETING: &str = "greeting.txt";
const OLD: &str = "hello";
const NEW: &str = "bonjour";

/// `program` is the path of the example agent in the containers. The agent is removed at the end.
pub(super) async fn show(stage: &Stage, client: &Client, program: &str) -> io::Result<()> {
    let change = async |action: AgentAction<'_>| {
        let changed = client.change_agent(AGENT, action, Condition::Any).await;
        changed.map(drop).map_err(io::Error::other)
    };
    let project = create_project(stage, program)?;
    let deploy = async |word: &str| {
        println!("      write `{word}` to {GREETING}, and run `quorate deploy`");
        fs::write(project.join(GREETING), format!("{word}\n"))?;
        stage.deploy(&project, stage.ids(), &[]).await
    };
    deploy(OLD).await?;
    let replicas = all_say(client, "deployed", OLD).await?;
    let apart = matches!(&replicas[..], [one, two] if one.container != two.container);
    check(apart, "expected one replica in each container")?;
    deploy(NEW).await?;
    all_say(client, "updated, one replica at a time,", NEW).await?;
    change(AgentAction::Rollback(None)).await?;
    all_say(client, "rolled back", OLD).await?;
    change(AgentAction::Delete).await
}

fn create_project(stage: &Stage, program: &str) -> io::Result<PathBuf> {
    let dir = stage.project_dir(AGENT);
    let settings = serde_json::json!({
        "name": AGENT, "command": [program, "example-agent", "--say-file", GREETING],
        "replicas": 2, "spread": "container", "update": {"settle_seconds": 0},
    });
    fs::create_dir(&dir)?;
    fs::write(
        dir.join("quorate.toml"),
        toml::to_string(&settings).map_err(io::Error::other)?,
    )?;
    Ok(dir)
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
