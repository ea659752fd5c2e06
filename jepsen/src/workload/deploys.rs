//! Deploys of agents through every manager: each acknowledged agent is there, under its id, and none twice.
//!
//! No container is wanted: an agent without one stays pending, and is in the registry all the same. Some names are
//! deployed by two clients at once, of which one at most may be told that the agent is its own.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use futures::future::join_all;
use rand::RngExt;
use serde_json::{Value, json};

use quorate_client::ClientError;
use quorate_model::AgentSpec;

use super::attempt::Outcome;
use super::client::{Ask, LastRead, Step, WorkloadClient, drive, read_at_the_end};
use super::pages;
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes};

const NAME: &str = "deploys";

/// Clients.
const CLIENTS: usize = 4;

/// Agents in all: each waits for a container and is looked at again and again, which is not what is measured here.
const AGENTS: u64 = 1_500;

/// The workload.
#[derive(Debug, Default)]
pub struct Deploys {
    next: AtomicU64,
}

fn spec(name: &str) -> Result<AgentSpec, serde_json::Error> {
    serde_json::from_value(json!({ "name": name, "command": "/bin/true", "constraints": "nowhere" }))
}

/// Deploys an agent that no container takes.
pub async fn deploy(client: &mut WorkloadClient, name: &str) -> Outcome {
    let api = client.manager().api.clone();
    let answer = async {
        let spec = match spec(name) {
            Ok(spec) => spec,
            Err(error) => return Outcome::of_write(&ClientError::Setup(error.to_string())),
        };
        match api.deploy_agent(&spec).await {
            Ok(created) => Outcome::ok(
                Some(json!(created.id)),
                Notes {
                    version: Some(created.version),
                    ..Notes::default()
                },
            ),
            Err(error) => Outcome::of_write(&error),
        }
    };
    client.call(Ask::new("deploy", name, Value::Null), answer).await
}

/// All agents as `[name, id]`.
async fn read(client: &mut WorkloadClient) -> Outcome {
    let api = client.manager().api.clone();
    let answer = async {
        match pages::agents(&api, 1_000).await {
            Ok(walk) => {
                // Others deploy agents too.
                let agents: Vec<_> = walk
                    .items
                    .iter()
                    .filter(|agent| pages::of_prefix(agent.name.as_str(), "d").is_some())
                    .map(|agent| json!([agent.name, agent.id.to_string()]))
                    .collect();
                let notes = Notes {
                    revision: Some(walk.revision),
                    ..Notes::default()
                };
                Outcome::ok(Some(Value::Array(agents)), notes)
            }
            Err(error) => Outcome::of_read(&error),
        }
    };
    client.call(Ask::on_all("read", Value::Null), answer).await
}

#[async_trait]
impl Step for Deploys {
    async fn step(&self, client: &mut WorkloadClient) {
        let full = self.next.load(Ordering::Relaxed) >= AGENTS;
        // The list is long once it is full; one in a while is enough.
        if client.rng.random_bool(if full { 0.05 } else { 0.02 }) {
            read(client).await;
        }
        if full {
            return;
        }
        let name = format!("d{}", self.next.fetch_add(1, Ordering::Relaxed));
        if client.rng.random_bool(0.3) {
            let mut clients = [client.beside(0), client.beside(1)];
            join_all(clients.iter_mut().map(|client| deploy(client, &name))).await;
        } else {
            deploy(client, &name).await;
        }
    }
}

struct Last;

#[async_trait]
impl LastRead for Last {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        read(client).await
    }
}

#[async_trait]
impl Workload for Deploys {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        drive(&ctx, NAME, CLIENTS, self).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        read_at_the_end(&ctx, NAME, &[Last]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        vec![
            checker::enough::check(history, NAME, &["deploy", "read"]),
            checker::deploys::check(history, NAME),
            checker::last::check(history, NAME),
        ]
    }
}
