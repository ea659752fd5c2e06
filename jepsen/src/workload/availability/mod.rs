//! Clients call a website, a streaming service and a stateful agent through a load balancer, while others read the agents' status.
//!
//! It deploys the agents once, and never helps the cluster afterwards.

mod balancer;
mod streaks;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use futures::future::join_all;
use quorate::model::AgentState;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::balancer::Balancer;
pub use self::streaks::Streaks;
use super::attempt::Outcome;
use super::client::{Ask, WorkloadClient, managers};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};
use crate::service::{self, AGENTS, BROKEN, COUNTER, SITE, STREAM};

pub const NAME: &str = "availability";

/// The agent that each client calls. The counter has one client, so that its results are ordered.
const CLIENTS: [&str; 7] = [SITE, SITE, SITE, STREAM, STREAM, STREAM, COUNTER];

const BETWEEN_CALLS: Duration = Duration::from_millis(150);
const BETWEEN_READS: Duration = Duration::from_millis(700);

/// How long a client waits for a complete response.
const PATIENCE: Duration = Duration::from_secs(20);

pub struct Availability;

/// The state that all callers share.
struct Callers {
    http: reqwest::Client,
    balancer: Balancer,
    token: String,
}

impl Callers {
    async fn call(&self, agent: &str) -> Outcome {
        let Some(gateway) = self.balancer.choose() else {
            return Outcome::not_yet("no gateway is healthy".into());
        };
        let url = format!("{gateway}/{agent}/");
        let request = if agent == SITE {
            self.http.get(url)
        } else {
            self.http.post(url)
        };
        let answer = async {
            let response = request.bearer_auth(&self.token).timeout(PATIENCE).send().await?;
            anyhow::Ok((response.status(), response.text().await?))
        };
        let error = match answer.await {
            Ok((status, text)) if status.is_success() => {
                return Outcome::ok(Some(text.into()), Notes::default());
            }
            Ok((status, text)) => format!("{gateway}: {status}: {text:.300}"),
            Err(error) => format!("{gateway}: {error:#}"),
        };
        // The counter may have counted.
        let kind = if agent == COUNTER {
            OpKind::Info
        } else {
            OpKind::Fail
        };
        Outcome {
            kind,
            ..Outcome::not_yet(error)
        }
    }
}

/// Reads whether all replicas of an agent are reported as running, from each manager in turn.
async fn read_status(client: &mut WorkloadClient, agent: &str) {
    client.turn_to_next();
    let api = client.manager().api.clone();
    let read = async {
        match api.agent(agent).await {
            Ok(view) => Outcome::ok(Some(json!(view.state == AgentState::Running)), Notes::default()),
            Err(error) => Outcome::of_read(&error),
        }
    };
    client.call(Ask::new("status", agent, Value::Null), read).await;
}

async fn serve(ctx: &WorkloadContext) -> Result<()> {
    quorate::security::install_crypto();
    let managers = Arc::new(managers(&ctx.endpoints)?);
    let api = &managers.first().context("there is no manager")?.api;
    let request = serde_json::from_value(json!({"name": "users", "agents": AGENTS}))?;
    let callers = Callers {
        token: api.create_caller_token(&request).await?.token.to_string(),
        http: reqwest::Client::builder().no_proxy().build()?,
        balancer: Balancer::new(&ctx.gateways),
    };
    for agent in AGENTS {
        api.deploy_agent(&service::spec(&ctx.agent_files, agent, "1")?)
            .await?;
    }
    let (callers, managers) = (&callers, &managers);
    let calls = CLIENTS.into_iter().enumerate().map(|(number, agent)| async move {
        let mut client = WorkloadClient::new(ctx, NAME, managers, number);
        ctx.streaks.note(agent, number, false);
        while ctx.stop.run_until_cancelled(sleep(BETWEEN_CALLS)).await.is_some() {
            let outcome = client
                .call(Ask::new(agent, agent, Value::Null), callers.call(agent))
                .await;
            let succeeded = outcome.kind == OpKind::Ok && outcome.value.is_some_and(|body| body != BROKEN);
            ctx.streaks.note(agent, number, succeeded);
        }
    });
    let reads = AGENTS.map(|agent| async move {
        let mut client = WorkloadClient::new(ctx, NAME, managers, 0);
        while ctx.stop.run_until_cancelled(sleep(BETWEEN_READS)).await.is_some() {
            read_status(&mut client, agent).await;
        }
    });
    tokio::select! {
        () = callers.balancer.watch(&callers.http) => {}
        _ = futures::future::join(join_all(calls), join_all(reads)) => {}
    }
    Ok(())
}

#[async_trait]
impl Workload for Availability {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        if let Err(error) = serve(&ctx).await {
            eprintln!("error: the workload `{NAME}` cannot be set up: {error:#}");
        }
    }

    /// The clients keep calling after the last fault, so there is nothing left to read.
    async fn final_reads(&self, _: WorkloadContext) {}

    fn check(&self, history: &History) -> Vec<Verdict> {
        let mut verdicts = checker::availability::check(history, NAME);
        verdicts.push(checker::enough::check(
            history,
            NAME,
            &[SITE, STREAM, COUNTER, "status"],
        ));
        verdicts
    }
}
