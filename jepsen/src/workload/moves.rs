//! Exclusive agents that count are moved again and again: never two live copies, and no count lost.
//!
//! All their processes add what they do to one file, the evidence, so that no word of a manager or runner is believed.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use quorate_client::types::MigrateRequest;
use quorate_client::{Client, ClientError, Page};
use quorate_model::{AgentSpec, AgentState};

use super::attempt::Outcome;
use super::client::{Ask, LastRead, Step, WorkloadClient, drive, read_at_the_end};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes};

pub const NAME: &str = "moves";

/// Clients.
const CLIENTS: usize = 3;

/// The agents. Figures are told by what stands before the dash.
const AGENTS: [&str; 5] = ["cold-1", "standby-1", "slow-1", "cold-2", "standby-2"];

/// Makes an agent slow to end, so that a successor which starts too early is seen. `$0` is the evidence.
const SLOW: &str = r#"trap : TERM; "$@"; sleep 0.5
echo "$QUORATE_AGENT/$QUORATE_REPLICA $QUORATE_EPOCH lingered 0" >>"$0""#;

/// Between two looks at a migration.
const AGAIN: Duration = Duration::from_millis(100);

/// How long migrations may take to end after the faults, and then agents to run.
const WITHIN: Duration = Duration::from_secs(25);

/// The workload.
#[derive(Debug, Default)]
pub struct Moves {
    next: AtomicUsize,
}

/// It lies where agents can write in the containers of an engine, too.
fn evidence(ctx: &WorkloadContext) -> PathBuf {
    ctx.agent_files.lives.join("evidence")
}

fn spec(ctx: &WorkloadContext, name: &str) -> Result<AgentSpec, serde_json::Error> {
    let (product, evidence) = (
        ctx.product.display().to_string(),
        evidence(ctx).display().to_string(),
    );
    let mut words: Vec<&str> = Vec::new();
    if name.starts_with("slow") {
        words.extend(["/bin/sh", "-c", SLOW, evidence.as_str()]);
    }
    words.extend([
        product.as_str(),
        "example-agent",
        "--count",
        "--every=100",
        "--fill=2000",
    ]);
    words.extend(["--evidence", evidence.as_str()]);
    let command = words.remove(0);
    let handover = if name.starts_with("standby") {
        "standby"
    } else {
        "cold"
    };
    serde_json::from_value(json!({
        "name": name, "command": command, "args": words, "restart": "always", "stop_grace_seconds": 2,
        "handover": handover, "files": {"keep": false},
    }))
}

/// One operation on an agent. Gives what was answered, or why nothing was.
async fn call(
    client: &mut WorkloadClient,
    (f, agent): (&str, &str),
    failed: fn(&ClientError) -> Outcome,
    answer: impl Future<Output = Result<Value, ClientError>>,
) -> Outcome {
    let answer = async {
        match answer.await {
            Ok(value) => Outcome::ok(Some(value), Notes::default()),
            Err(error) => failed(&error),
        }
    };
    client.call(Ask::new(f, agent, Value::Null), answer).await
}

struct Moving<'a>(&'a Moves, &'a WorkloadContext);

impl Moving<'_> {
    async fn deploy(&self, client: &mut WorkloadClient, agent: &str) {
        let api = client.manager().api.clone();
        let deployed = async {
            let spec = spec(self.1, agent).map_err(|error| ClientError::Setup(error.to_string()))?;
            api.deploy_agent(&spec).await.map(|created| json!(created.id))
        };
        call(client, ("deploy", agent), Outcome::of_write, deployed).await;
    }

    /// Follows a migration to its end, or to that of the run. One in five is cancelled on its way.
    async fn follow(&self, client: &mut WorkloadClient, agent: &str, id: &str) {
        let api = client.manager().api.clone();
        if client.rng.random_bool(0.2) {
            let after = Duration::from_millis(client.rng.random_range(0..100));
            sleep(after).await;
            let cancelled = async { api.cancel_migration(id).await.map(|_| json!(id)) };
            call(client, ("cancel", agent), Outcome::of_write, cancelled).await;
        }
        while !self.1.stop.is_cancelled() {
            sleep(AGAIN).await;
            let step = async {
                let view = api.migration(id).await;
                view.map(|view| json!({"id": id, "step": view.step, "over": view.step.is_terminal()}))
            };
            let seen = call(client, ("follow", agent), Outcome::of_read, step).await;
            if seen.value.is_some_and(|seen| seen["over"] == true) {
                return;
            }
        }
    }
}

#[async_trait]
impl Step for Moving<'_> {
    async fn step(&self, client: &mut WorkloadClient) {
        // Agents are to count between two moves.
        sleep(AGAIN * 3).await;
        let agent = AGENTS[self.0.next.fetch_add(1, Ordering::Relaxed) % AGENTS.len()];
        let (api, asked) = (client.manager().api.clone(), MigrateRequest::default());
        let begun = async { api.migrate(agent, &asked).await.map(|begun| json!(begun.id)) };
        let begun = call(client, ("migrate", agent), Outcome::of_write, begun).await;
        if let Some(id) = begun.value.as_ref().and_then(Value::as_str) {
            self.follow(client, agent, id).await;
        } else if begun.error.as_deref() == Some("not_found") {
            self.deploy(client, agent).await;
        }
    }
}

/// What is read at the end.
enum Last<'a> {
    /// All migrations, once they are over.
    Migrations,
    /// That an agent runs, once the evidence also has it save a count after so many bytes.
    Runs(&'a WorkloadContext, &'a str, usize),
    /// The lines of the evidence.
    Evidence(&'a WorkloadContext),
}

/// What the agents have written, but for a line that is not whole yet.
fn written(ctx: &WorkloadContext) -> String {
    let mut text = fs::read_to_string(evidence(ctx)).unwrap_or_default();
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    text
}

/// Each as `[agent, step, downtime]`.
async fn migrations(api: &Client) -> Result<Outcome, ClientError> {
    let (mut all, mut page) = (Vec::new(), Page::default());
    loop {
        let list = api.migrations(&page).await?;
        // A failover is listed as done, but shows nothing about planned moves.
        for one in list.items.iter().filter(|one| json!(one.cause) != "failover") {
            if !one.step.is_terminal() {
                return Ok(Outcome::not_yet(format!("{} waits: {}", one.id, one.reason)));
            }
            all.push(json!([one.agent_name, one.step, one.downtime_millis]));
        }
        page.after = list.next;
        if page.after.is_none() {
            return Ok(Outcome::ok(Some(Value::Array(all)), Notes::default()));
        }
    }
}

async fn runs(api: &Client, ctx: &WorkloadContext, name: &str, since: usize) -> Result<Outcome, ClientError> {
    let agent = api.agent(name).await?;
    let (text, own) = (written(ctx), format!("{name}/"));
    let mut lines = text.get(since..).unwrap_or_default().lines();
    Ok(if agent.state != AgentState::Running {
        Outcome::not_yet(format!("{:?}: {}", agent.state, agent.reason))
    } else if lines.any(|line| line.starts_with(&own) && line.contains(" saved ")) {
        Outcome::ok(Some(json!(agent.epoch)), Notes::default())
    } else {
        Outcome::not_yet("it is said to run, and saves no count".to_owned())
    })
}

#[async_trait]
impl LastRead for Last<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let ask = match *self {
            Last::Migrations => Ask::on_all("migrations", Value::Null),
            Last::Runs(_, agent, _) => Ask::new("runs", agent, Value::Null),
            Last::Evidence(_) => Ask::on_all("evidence", Value::Null),
        };
        let answer = async {
            let outcome = match *self {
                Last::Migrations => migrations(&api).await,
                Last::Runs(ctx, agent, since) => runs(&api, ctx, agent, since).await,
                Last::Evidence(ctx) => Ok(Outcome::ok(Some(json!(written(ctx))), Notes::default())),
            };
            outcome.unwrap_or_else(|error| Outcome::of_read(&error))
        };
        client.call(ask, answer).await
    }
}

#[async_trait]
impl Workload for Moves {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        // Each agent may have a user of its own.
        let path = evidence(&ctx);
        let made =
            fs::write(&path, "").and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o666)));
        if let Err(error) = made {
            return eprintln!("error: {} can't be made: {error}", path.display());
        }
        drive(&ctx, NAME, CLIENTS, &Moving(self, &ctx)).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        // What is late is told by the checkers; the evidence is wanted all the same.
        let _ = timeout(WITHIN, read_at_the_end(&ctx, NAME, &[Last::Migrations])).await;
        let since = written(&ctx).len();
        let agents = AGENTS.map(|agent| Last::Runs(&ctx, agent, since));
        let _ = timeout(WITHIN, read_at_the_end(&ctx, NAME, &agents)).await;
        read_at_the_end(&ctx, NAME, &[Last::Evidence(&ctx)]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let [copies, counts] = checker::moves::evidence(history, NAME);
        vec![
            checker::enough::check(history, NAME, &["deploy", "migrate"]),
            copies,
            counts,
            checker::moves::migrations(history, NAME),
            checker::containers::run_at_the_end(history, NAME),
        ]
    }
}
