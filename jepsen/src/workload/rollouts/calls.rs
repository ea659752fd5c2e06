//! The requests of the workload, and what is written down of their answers.

use std::path::Path;

use async_trait::async_trait;
use serde_json::{Value, json};

use quorate_client::types::AgentView;
use quorate_client::{AgentAction, Client, ClientError, Condition};
use quorate_model::{AgentSpec, AgentState, RolloutState};

use crate::checker::rollouts::{Change, Injected, View};
use crate::history::Notes;
use crate::workload::AgentFiles;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, LastRead, WorkloadClient};
use crate::{beat, canary, replica};

const BROKEN: &str = "--broken";

/// What is done to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    Deploy,
    Update,
    /// An update to a spec whose replicas crash.
    Break,
    Scale,
}

impl Write {
    fn name(self) -> &'static str {
        match self {
            Self::Deploy => "deploy",
            Self::Update => "update",
            Self::Break => "break",
            Self::Scale => "scale",
        }
    }
}

fn spec(files: &AgentFiles, name: &str, change: Change, broken: bool) -> Result<AgentSpec, ClientError> {
    let edition = change.edition.unwrap_or_default().to_string();
    let mut args = vec![json!("replica"), json!(files.lives), json!(edition)];
    args.extend(broken.then(|| json!(BROKEN)));
    let secrets = match change.secret {
        Injected::Not => json!([]),
        Injected::File => json!([{"name": replica::SECRET}]),
        Injected::Variable => json!([{"name": replica::SECRET, "env": "CANARY"}]),
    };
    // A broken one never says that it is ready. So it does not count as healthy, however late its crash is heard of.
    let health = broken.then(|| json!({"kind": "ready"}));
    serde_json::from_value(json!({
        "name": name, "command": files.program, "args": args, "env": {"DECOY": canary::DECOY},
        "replicas": change.replicas, "spread": "container", "secrets": secrets, "health": health,
        "restart": "always", "stop_grace_seconds": 1, "update": {"settle_seconds": 1},
    }))
    .map_err(|error| ClientError::Setup(error.to_string()))
}

/// The history keeps only the code or the beginning of an error. One that shows the canary is kept whole, for the checker.
pub fn failed(error: &ClientError, judge: fn(&ClientError) -> Outcome) -> Outcome {
    let (mut outcome, whole) = (judge(error), format!("{error:?}"));
    if canary::is_in(&whole) {
        outcome.error = Some(whole);
    }
    outcome
}

fn written(revision: Result<u64, ClientError>) -> Outcome {
    match revision {
        Ok(revision) => Outcome::ok(
            None,
            Notes {
                version: Some(revision),
                ..Notes::default()
            },
        ),
        Err(error) => failed(&error, Outcome::of_write),
    }
}

/// Deploys or changes an agent.
pub async fn change(
    client: &mut WorkloadClient,
    files: &AgentFiles,
    name: &str,
    write: Write,
    change: Change,
) -> Outcome {
    let api = client.manager().api.clone();
    let revision = async {
        let spec = spec(files, name, change, write == Write::Break)?;
        let action = match write {
            Write::Deploy => return api.deploy_agent(&spec).await.map(|created| created.version),
            Write::Update | Write::Break => AgentAction::Update(&spec),
            Write::Scale => AgentAction::Scale(change.replicas),
        };
        let changed = api.change_agent(name, action, Condition::Any).await;
        changed.map(|changed| changed.revision)
    };
    let ask = Ask::new(write.name(), name, json!(change));
    client.call(ask, async { written(revision.await) }).await
}

/// Gives the secret a value. With `in_vain` it is done on the condition that the secret, which is there, is not.
pub async fn put(client: &mut WorkloadClient, value: String, in_vain: bool) -> Outcome {
    let api = client.manager().api.clone();
    let (f, condition) = match in_vain {
        true => ("put-in-vain", Condition::Absent),
        false => ("put", Condition::Any),
    };
    let ask = Ask::new(f, replica::SECRET, json!(canary::fingerprint(value.as_bytes())));
    let answer = async {
        let changed = api.put_secret(replica::SECRET, value.into(), condition).await;
        written(changed.map(|changed| changed.revision))
    };
    client.call(ask, answer).await
}

async fn view(api: &Client, name: &str) -> Result<View, ClientError> {
    let answer = api.get(&format!("/api/v1/agents/{name}")).await?;
    let text = String::from_utf8_lossy(&answer.body);
    if canary::is_in(&text) {
        return Err(ClientError::Answer(text.into_owned()));
    }
    let agent: AgentView =
        serde_json::from_str(&text).map_err(|error| ClientError::Answer(error.to_string()))?;
    let (args, wanted) = (&agent.spec.args, agent.spec.replicas as usize);
    let rollout = agent.rollout.as_ref().map(|rollout| rollout.state);
    let counts = [agent.replicas.len(), agent.counts.running, agent.counts.updated];
    let broken = args.iter().any(|arg| arg == BROKEN);
    let running = agent.state == AgentState::Running && counts == [wanted; 3];
    Ok(View {
        edition: args.get(2).and_then(|arg| arg.parse().ok()).unwrap_or_default(),
        replicas: agent.spec.replicas,
        epochs: agent.replicas.iter().map(|replica| replica.epoch).collect(),
        rests: running && rollout.is_none_or(RolloutState::is_complete),
        halted: rollout.map_or(broken, |state| state == RolloutState::Paused),
        why: match &agent.rollout {
            Some(rollout) => format!("{}; {:?}: {}", agent.reason, rollout.state, rollout.reason),
            None => agent.reason.clone(),
        },
    })
}

/// Looks at an agent; whether it is at rest.
pub async fn look(client: &mut WorkloadClient, name: &str) -> bool {
    let api = client.manager().api.clone();
    let answer = async {
        match view(&api, name).await {
            Ok(view) => Outcome::ok(Some(json!(view)), Notes::default()),
            Err(error) => failed(&error, Outcome::of_read),
        }
    };
    let outcome = client.call(Ask::new("look", name, Value::Null), answer).await;
    outcome.value.is_some_and(|view| view["rests"] == true)
}

/// An agent and the directory of lives. It is answered once the agent has halted, or is at rest and all its replicas act.
pub struct Rests<'a>(pub &'a str, pub &'a Path);

impl Rests<'_> {
    /// A replica is said to run a moment before its first beat.
    fn acts(&self, view: &View) -> bool {
        let (Ok(now), Ok(all)) = (beat::now(), beat::lives(self.1)) else {
            return false;
        };
        (1..).zip(&view.epochs).all(|(ordinal, epoch)| {
            let mut lives = all.get(&replica::name(self.0, ordinal)).into_iter().flatten();
            lives.any(|life| life.epoch == *epoch && life.acts(now))
        })
    }
}

#[async_trait]
impl LastRead for Rests<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let answer = async {
            match view(&api, self.0).await {
                Ok(view) if view.halted || view.rests && self.acts(&view) => {
                    Outcome::ok(Some(json!(view)), Notes::default())
                }
                Ok(view) if view.rests => {
                    Outcome::not_yet("a replica is said to run, and does not act".to_owned())
                }
                Ok(view) => Outcome::not_yet(view.why),
                // It may never have been deployed. The checker knows whether it was.
                Err(error) if error.code() == Some("not_found") => {
                    Outcome::ok(Some(Value::Null), Notes::default())
                }
                Err(error) => failed(&error, Outcome::of_read),
            }
        };
        client.call(Ask::new("rests", self.0, Value::Null), answer).await
    }
}
