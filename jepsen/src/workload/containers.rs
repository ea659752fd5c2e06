//! Exclusive agents in containers: at no moment two live copies of one, and none lost or restarted without a cause.
//!
//! Each agent writes down by itself when it acts ([`beat`]), so that no word of a manager or runner is believed.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use tokio::time::timeout;

use quorate_client::{ClientError, Page};
use quorate_model::AgentState;

use super::attempt::Outcome;
use super::client::{Ask, LastRead, Step, WorkloadClient, drive, read_at_the_end};
use super::{AgentFiles, Workload, WorkloadContext};
use crate::beat;
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};

pub const NAME: &str = "containers";

/// Clients.
const CLIENTS: usize = 3;

/// Agents in all: enough that every runner has some.
const AGENTS: u64 = 8;

/// How long agents may take to run at the end: a lease that has ended and a replacement lie in it.
const RUN_WITHIN: Duration = Duration::from_secs(40);

/// The workload.
#[derive(Debug, Default)]
pub struct Containers {
    names: Mutex<Names>,
}

/// The agents that are wanted, by their numbers.
#[derive(Debug, Default)]
struct Names {
    /// How many were asked for so far.
    asked: u64,
    /// Those of them that certainly are not there. They are asked for again, however many faults there are: a run in
    /// which hardly an agent was deployed proves nothing.
    refused: Vec<u64>,
}

impl Names {
    /// One to be deployed now.
    fn take(&mut self) -> Option<u64> {
        self.refused.pop().or_else(|| {
            let next = (self.asked < AGENTS).then_some(self.asked)?;
            self.asked += 1;
            Some(next)
        })
    }

    /// All that may be there.
    fn deployed(&self) -> Vec<u64> {
        (0..self.asked)
            .filter(|number| !self.refused.contains(number))
            .collect()
    }
}

struct Deploying<'a> {
    of: &'a Containers,
    agent_files: &'a AgentFiles,
}

fn name(number: u64) -> String {
    format!("c{number}")
}

async fn deploy(client: &mut WorkloadClient, name: &str, agent_files: &AgentFiles) -> Outcome {
    let api = client.manager().api.clone();
    let answer = async {
        let spec = match agent_files.agent(name, "") {
            Ok(spec) => spec,
            Err(error) => return Outcome::of_write(&ClientError::Setup(error.to_string())),
        };
        match api.deploy_agent(&spec).await {
            Ok(created) => Outcome::ok(Some(json!(created.id)), Notes::default()),
            Err(error) => Outcome::of_write(&error),
        }
    };
    client.call(Ask::new("deploy", name, Value::Null), answer).await
}

/// What the managers say of an agent. With `lives`, that it runs is the only answer, and only once it acts as well:
/// what the managers know is as old as the last word of its runner, which may be about to come back.
async fn look(client: &mut WorkloadClient, name: &str, lives: Option<&Path>) -> Outcome {
    let api = client.manager().api.clone();
    let answer = async {
        match api.agent(name).await {
            Ok(agent) if lives.is_some() && agent.state != AgentState::Running => {
                Outcome::not_yet(format!("{:?}: {}", agent.state, agent.reason))
            }
            Ok(_) if lives.is_some_and(|dir| !beat::acts(dir, name)) => {
                Outcome::not_yet("it is said to run, and does not act".to_owned())
            }
            Ok(agent) => Outcome::ok(
                Some(json!({"state": agent.state, "epoch": agent.epoch, "container": agent.container_name})),
                Notes::default(),
            ),
            // One of which nobody knew whether it was deployed. The others are looked at, too.
            Err(error) if lives.is_some() && error.code() == Some("not_found") => {
                Outcome::ok(Some(Value::Null), Notes::default())
            }
            Err(error) => Outcome::of_read(&error),
        }
    };
    let f = if lives.is_some() { "runs" } else { "look" };
    client.call(Ask::new(f, name, Value::Null), answer).await
}

/// All containers as `[name, state, engine's id]`.
async fn containers(client: &mut WorkloadClient) -> Outcome {
    let api = client.manager().api.clone();
    let answer = async {
        match api.containers(&Page::default()).await {
            Ok(list) => {
                let all: Vec<_> = list
                    .items
                    .iter()
                    .map(|one| json!([one.name, one.state, one.engine_container]))
                    .collect();
                Outcome::ok(Some(Value::Array(all)), Notes::default())
            }
            Err(error) => Outcome::of_read(&error),
        }
    };
    client.call(Ask::on_all("containers", Value::Null), answer).await
}

#[async_trait]
impl Step for Deploying<'_> {
    async fn step(&self, client: &mut WorkloadClient) {
        let next = client
            .rng
            .random_bool(0.2)
            .then(|| self.of.names().take())
            .flatten();
        if let Some(next) = next {
            // Where the run ends meanwhile, nobody knows what became of it.
            let outcome = deploy(client, &name(next), self.agent_files).await;
            if outcome.kind == OpKind::Fail && outcome.error.as_deref() != Some("already_exists") {
                self.of.names().refused.push(next);
            }
            return;
        }
        let deployed = self.of.names().deployed();
        match deployed.choose(&mut client.rng) {
            Some(number) if client.rng.random_bool(0.7) => drop(look(client, &name(*number), None).await),
            _ => drop(containers(client).await),
        }
    }
}

impl Containers {
    fn names(&self) -> MutexGuard<'_, Names> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Runs<'a>(String, &'a Path);

#[async_trait]
impl LastRead for Runs<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        look(client, &self.0, Some(self.1)).await
    }
}

/// Reads what the agents have written into this directory.
pub struct Lives<'a>(pub &'a Path);

#[async_trait]
impl LastRead for Lives<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let answer = async {
            match beat::now().and_then(|now| Ok(json!({"now": now, "lives": beat::lives(self.0)?}))) {
                Ok(value) => Outcome::ok(Some(value), Notes::default()),
                Err(error) => Outcome::of_read(&ClientError::Setup(format!("{error:#}"))),
            }
        };
        client.call(Ask::on_all("lives", Value::Null), answer).await
    }
}

#[async_trait]
impl Workload for Containers {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        let agent_files = &ctx.agent_files;
        drive(
            &ctx,
            NAME,
            CLIENTS,
            &Deploying {
                of: self,
                agent_files,
            },
        )
        .await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        let deployed = self.names().deployed();
        let agents: Vec<_> = deployed
            .into_iter()
            .map(|number| Runs(name(number), &ctx.agent_files.lives))
            .collect();
        // What does not run in time is told by the checker; the lives are wanted all the same.
        let _ = timeout(RUN_WITHIN, read_at_the_end(&ctx, NAME, &agents)).await;
        read_at_the_end(&ctx, NAME, &[Lives(&ctx.agent_files.lives)]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        vec![
            checker::enough::check(history, NAME, &["deploy", "look", "containers"]),
            checker::containers::one_at_a_time(history, NAME),
            checker::containers::not_without_a_cause(history, NAME),
            checker::containers::run_at_the_end(history, NAME),
        ]
    }
}
