//! Runs a project's `release` command as a job, with the new code, before any of its agents is changed.
//!
//! A job that has succeeded is removed. One that has failed stays for its log, until the next deployment runs it again.

use std::time::Duration;

use super::{startup, submit::Submitted};
use crate::{
    cli::{
        CliError,
        agents::{find, goal::Goal, job, wait},
    },
    client::{AgentAction, Client, Condition, types::AgentView},
    model::{AgentKind, AgentSpec},
};

const POLL: Duration = Duration::from_millis(50);

pub(super) async fn run(client: &Client, spec: &AgentSpec, seconds: u64) -> Result<(), CliError> {
    let name = &spec.name;
    let earlier = find(client, name).await?;
    let is_ours = |job: &AgentView| job.spec.kind == AgentKind::Job && job.spec.bundles.is_some();
    let has_ended = |job: &AgentView| job.replicas.iter().all(|replica| replica.state.is_terminal());
    if let Some(job) = earlier.as_ref().filter(|job| !is_ours(job) || !has_ended(job)) {
        return Err(CliError::local(
            match is_ours(job) {
                true => format!("the release command of another deployment is still running as job {name}"),
                false => format!("the release command runs as job {name}, but another agent has that name"),
            },
            format!("wait until it has ended, or remove it with `quorate agent rm {name}`"),
        ));
    }
    eprintln!("running the release command as job {name}");
    job::launch(client, spec).await?;
    let started = Submitted {
        spec: spec.clone(),
        generation: client.agent(name).await?.generation,
        revision: earlier.map_or(0, |job| job.version + 1),
        changed: true,
    };
    startup::attend(client, &started, seconds).await.map_err(|error| {
        error.advised(Some(format!(
            "the release command did not succeed, so no agent was changed; see `quorate agent logs {name}`, then deploy again"
        )))
    })?;
    let removed = client.delete_agent(name, Condition::Any).await?;
    let goal = Goal::of(AgentAction::Delete, removed.revision);
    wait::observing(client, name, goal, seconds, POLL, |_| ())
        .await
        .map(drop)
}
