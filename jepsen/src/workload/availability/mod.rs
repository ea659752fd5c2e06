//! Clients call a website, a streaming service and a stateful agent through a load balancer, while others read the agents' status.
//!
//! It deploys the agents once, and never helps the cluster afterwards. The `slow` faults add the clients of [`slow`].

mod alerts;
mod balancer;
mod monitor;
mod slow;
mod streaks;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use async_trait::async_trait;
use futures::future::join_all;
use quorate_model::AgentState;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::sleep;

use self::alerts::Scrape;
pub(crate) use self::alerts::promtool;
use self::balancer::Balancer;
pub use self::streaks::Streaks;
use super::attempt::Outcome;
use super::client::{Ask, WorkloadClient, managers};
use super::{PlainClient, Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};
use crate::service::{self, AGENTS, BROKEN, COUNTER, SITE, SLOW_AGENTS, STREAM};

pub const NAME: &str = "availability";

/// The agent that each client calls. The counter has one client, so that its results are ordered.
/// A client of `stream` always has a call in flight. If there were only a few, one fault could stall them all, and the agent would
/// seem to be down.
const CLIENTS: [&str; 13] = [
    SITE, SITE, SITE, STREAM, STREAM, STREAM, STREAM, STREAM, STREAM, STREAM, STREAM, STREAM, COUNTER,
];

const BETWEEN_CALLS: Duration = Duration::from_millis(150);
const BETWEEN_READS: Duration = Duration::from_millis(700);

/// How long a client waits for a complete response.
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Availability {
    scrapes: Mutex<Vec<Scrape>>,
}

/// The state that all callers share.
struct Callers {
    http: reqwest::Client,
    balancer: Balancer,
    token: String,
}

impl Callers {
    /// Calls `agent` as its client `number`, until the run stops.
    async fn keep_calling(
        &self,
        ctx: &WorkloadContext,
        mut client: WorkloadClient,
        (agent, number): (&'static str, usize),
        pause: Duration,
    ) {
        ctx.streaks.note(agent, number, false);
        while ctx.stop.run_until_cancelled(sleep(pause)).await.is_some() {
            let outcome = client
                .call(Ask::new(agent, agent, Value::Null), self.call(agent))
                .await;
            let succeeded = outcome.kind == OpKind::Ok && outcome.value.is_some_and(|body| body != BROKEN);
            ctx.streaks.note(agent, number, succeeded);
        }
    }

    async fn call(&self, agent: &str) -> Outcome {
        let (method, failure) = match agent {
            SITE => (Method::GET, OpKind::Fail),
            STREAM => (Method::POST, OpKind::Fail),
            // The agent may have changed its state.
            _ => (Method::POST, OpKind::Info),
        };
        let build = |gateway: &str| {
            self.http
                .request(method, format!("{gateway}/{agent}/"))
                .timeout(PATIENCE)
        };
        self.send(failure, build).await
    }

    /// Sends the request that `build` makes for a gateway's URL. An error is recorded as `failure`.
    async fn send(&self, failure: OpKind, build: impl FnOnce(&str) -> RequestBuilder) -> Outcome {
        let Some(gateway) = self.balancer.choose() else {
            return Outcome::not_yet("no gateway is healthy".into());
        };
        let request = build(gateway);
        let (began, mut notes) = (Instant::now(), Notes::default());
        let answer = async {
            let mut response = request.bearer_auth(&self.token).send().await?;
            let (status, mut body) = (response.status(), Vec::new());
            while let Some(part) = response.chunk().await? {
                body.extend_from_slice(&part);
                if status.is_success() {
                    let now = u64::try_from(began.elapsed().as_millis())?;
                    notes.received_ms.get_or_insert([now; 2])[1] = now;
                }
            }
            anyhow::Ok((status, String::from_utf8_lossy(&body).into_owned()))
        };
        let error = match answer.await {
            Ok((status, text)) if status.is_success() => return Outcome::ok(Some(text.into()), notes),
            Ok((status, text)) => format!("{gateway}: {status}: {text:.300}"),
            Err(error) => format!("{gateway}: {error:#}"),
        };
        Outcome {
            kind: failure,
            notes,
            ..Outcome::not_yet(error)
        }
    }
}

/// Reads whether all replicas of an agent are reported as running, from each manager in turn. Returns `None` if the read failed.
async fn read_status(client: &mut WorkloadClient, agent: &str) -> Option<bool> {
    client.turn_to_next();
    let api = client.manager().api.clone();
    let read = async {
        match api.agent(agent).await {
            Ok(view) => Outcome::ok(Some(json!(view.state == AgentState::Running)), Notes::default()),
            Err(error) => Outcome::of_read(&error),
        }
    };
    let outcome = client.call(Ask::new("status", agent, Value::Null), read).await;
    outcome.value?.as_bool()
}

async fn serve(ctx: &WorkloadContext, scrapes: &Mutex<Vec<Scrape>>) -> Result<()> {
    quorate_security::install_crypto();
    let managers = Arc::new(managers(&ctx.endpoints)?);
    let api = &managers.first().context("there is no manager")?.api;
    let mut agents = AGENTS.to_vec();
    if ctx.slow_work {
        service::chat::create_log(&ctx.agent_files.lives)?;
        agents.extend(SLOW_AGENTS);
    }
    let request = serde_json::from_value(json!({"name": "users", "agents": agents}))?;
    let callers = Callers {
        token: api.create_caller_token(&request).await?.token.to_string(),
        http: reqwest::Client::builder().no_proxy().build()?,
        balancer: Balancer::new(&ctx.gateways),
    };
    for agent in agents {
        api.deploy_agent(&service::spec(&ctx.agent_files, agent, "1")?)
            .await?;
    }
    api.deploy_agent(&service::prepare_report(&ctx.agent_files)?)
        .await?;
    let (callers, managers) = (&callers, &managers);
    let scraped = PlainClient::all(&ctx.endpoints)?;
    let monitoring = async {
        let (all, (), ()) = tokio::join!(
            monitor::watch_metrics(ctx, &scraped),
            monitor::watch_health(ctx, WorkloadClient::new(ctx, NAME, managers, 0)),
            monitor::watch_schedule(ctx, WorkloadClient::new(ctx, NAME, managers, 0)),
        );
        *scrapes.lock().await = all;
    };
    let calls = CLIENTS.into_iter().enumerate().map(|(number, agent)| {
        let client = WorkloadClient::new(ctx, NAME, managers, number);
        callers.keep_calling(ctx, client, (agent, number), BETWEEN_CALLS)
    });
    let slow = async {
        if ctx.slow_work {
            slow::call(ctx, callers, managers).await;
        }
    };
    let reads = AGENTS.map(|agent| async move {
        let mut client = WorkloadClient::new(ctx, NAME, managers, 0);
        while ctx.stop.run_until_cancelled(sleep(BETWEEN_READS)).await.is_some() {
            if let Some(is_running) = read_status(&mut client, agent).await {
                ctx.streaks.note_status(agent, is_running);
            }
        }
    });
    tokio::select! {
        () = callers.balancer.watch(&callers.http) => {}
        _ = futures::future::join4(join_all(calls), join_all(reads), slow, monitoring) => {}
    }
    Ok(())
}

#[async_trait]
impl Workload for Availability {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        if let Err(error) = serve(&ctx, &self.scrapes).await {
            eprintln!("error: the workload `{NAME}` cannot be set up: {error:#}");
        }
    }

    /// The clients keep calling after the last fault, so only the alert rules are left to evaluate.
    async fn final_reads(&self, ctx: WorkloadContext) {
        let scrapes = self.scrapes.lock().await;
        if let Err(error) = monitor::record_alerts(&ctx, &scrapes).await {
            eprintln!("error: the alert rules cannot be evaluated: {error:#}");
        }
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let mut verdicts = checker::availability::check(history, NAME);
        verdicts.extend(checker::alarms::check(history, NAME));
        verdicts.extend(checker::slow::check(history, NAME));
        verdicts.push(checker::enough::check(
            history,
            NAME,
            &[SITE, STREAM, COUNTER, "status"],
        ));
        verdicts
    }
}
