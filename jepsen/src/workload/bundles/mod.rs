//! Deploys, moves, rolls back and restarts agents that have bundles and state directories.
//!
//! Each agent has one client. The [agents](crate::stateful) record the code and the state that they find in an evidence file,
//! and the clients add the checkpoints that they download. Bundles are built with the product's archive code; the command
//! `quorate deploy` is not involved.

mod operator;
mod release;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use futures::future::try_join_all;
use quorate_client::{Client, ClientError, Condition};
use quorate_model::digest::Digest;
use quorate_model::{AgentState, BundleId, Desired};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use self::operator::Operator;
use super::attempt::Outcome;
use super::client::{Ask, LastRead, WorkloadClient, managers, read_at_the_end};
use super::{Workload, WorkloadContext};
use crate::beat;
use crate::checker::bundles::{Evidence, MISSING, RECENT, Release};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes};
use crate::stateful::{Event, Line};

pub const NAME: &str = "bundles";

const AGENTS: [&str; 3] = ["stateful-1", "stateful-2", "stateful-3"];

/// How long clients may continue after the faults, to make each kind of change once. This keeps a short run on a slow machine
/// from proving nothing.
const OVERTIME: Duration = Duration::from_secs(50);

/// The time for each of the two kinds of final reads.
const READS_WITHIN: Duration = Duration::from_secs(28);

/// The workload.
#[derive(Debug, Default)]
pub struct Bundles {
    /// The next edition.
    editions: AtomicU64,
    /// The bundles of each agent's acknowledged deploys, oldest first.
    deployed: Mutex<BTreeMap<&'static str, Vec<[String; 2]>>>,
}

impl Bundles {
    fn note_deploy(&self, agent: &'static str, release: &Release) {
        let mut deployed = self.deployed.lock().unwrap_or_else(PoisonError::into_inner);
        deployed.entry(agent).or_default().push(release.bundles.clone());
    }

    /// The bundles of an agent that must be downloadable.
    fn recent(&self, agent: &str) -> Vec<String> {
        let deployed = self.deployed.lock().unwrap_or_else(PoisonError::into_inner);
        let all = deployed.get(agent).into_iter().flatten();
        all.rev().take(RECENT).flatten().cloned().collect()
    }

    async fn operate(&self, ctx: &WorkloadContext) -> Result<()> {
        let path = evidence(ctx);
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(&path, "")?;
        // Each agent may have its own user.
        fs::set_permissions(path.with_file_name(""), Permissions::from_mode(0o755))?;
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        let managers = Arc::new(managers(&ctx.endpoints)?);
        let operators = AGENTS.into_iter().enumerate().map(|(number, agent)| {
            let client = WorkloadClient::new(ctx, NAME, &managers, number);
            Operator::new(self, ctx, client, agent).run()
        });
        let operators: Vec<_> = operators.collect();
        let overtime = async {
            ctx.stop.cancelled().await;
            sleep(OVERTIME).await;
        };
        tokio::select! {
            done = try_join_all(operators) => done.map(drop),
            () = overtime => Ok(()),
        }
    }
}

/// The evidence file. The clients keep their temporary files next to it.
fn evidence(ctx: &WorkloadContext) -> PathBuf {
    ctx.agent_files.lives.join(NAME).join("evidence")
}

/// The evidence, without a last line that is still being written.
fn read_evidence(ctx: &WorkloadContext) -> Result<Evidence> {
    let text = fs::read_to_string(evidence(ctx))?;
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let lines = complete.map(serde_json::from_str).collect::<Result<_, _>>()?;
    Ok(Evidence {
        now: beat::now()?,
        lines,
    })
}

async fn read(
    client: &mut WorkloadClient,
    f: &str,
    key: &str,
    request: impl Future<Output = Result<Value, ClientError>>,
) -> Outcome {
    let answer = async {
        match request.await {
            Ok(value) => Outcome::ok(Some(value), Notes::default()),
            Err(error) => Outcome::of_read(&error),
        }
    };
    client.call(Ask::new(f, key, Value::Null), answer).await
}

/// Downloads a bundle, and records the SHA-256 of what arrived.
async fn download(client: &mut WorkloadClient, id: &str) -> Outcome {
    let api = client.manager().api.clone();
    let request = async {
        let id = id
            .parse::<BundleId>()
            .map_err(|error| ClientError::Setup(error.to_string()))?;
        let mut body = match api.download_bundle(id).await {
            Err(error) if error.code() == Some("not_found") => return Ok(json!(MISSING)),
            other => other?,
        };
        let mut digest = Digest::default();
        while let Some(part) = body.next().await? {
            digest.update(&part);
        }
        Ok(json!(digest.finish().id.to_string()))
    };
    read(client, "download", id, request).await
}

/// Succeeds if the agent's current generation runs, and its process has reported its start.
async fn runs(api: &Client, ctx: &WorkloadContext, name: &str) -> Result<Value, ClientError> {
    let view = api.agent(name).await?;
    if view.desired != Desired::Running {
        // The run ended between a stop and a start, or a stop with an unknown outcome took effect late.
        api.start_agent(name, Condition::Any).await?;
    }
    let is_start = |line: &Line| {
        line.agent == name && matches!(line.event, Event::Started { epoch, .. } if epoch == view.epoch)
    };
    let is_current = view
        .replicas
        .iter()
        .all(|one| one.generation == Some(view.generation));
    let has_started = read_evidence(ctx).is_ok_and(|evidence| evidence.lines.iter().any(is_start));
    if view.state == AgentState::Running && is_current && has_started {
        return Ok(json!(view.epoch));
    }
    let state = format!(
        "it is {:?} under epoch {}: {}",
        view.state, view.epoch, view.reason
    );
    Err(ClientError::Answer(state))
}

/// A final read.
enum Last<'a> {
    Runs(&'a WorkloadContext, &'a str),
    Download(String),
    Evidence(&'a WorkloadContext),
}

#[async_trait]
impl LastRead for Last<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        match self {
            Self::Runs(ctx, agent) => read(client, "runs", agent, runs(&api, ctx, agent)).await,
            Self::Download(id) => download(client, id).await,
            Self::Evidence(ctx) => {
                let answer = async {
                    match read_evidence(ctx) {
                        Ok(evidence) => Outcome::ok(Some(json!(evidence)), Notes::default()),
                        Err(error) => Outcome::not_yet(format!("{error:#}")),
                    }
                };
                client.call(Ask::on_all("evidence", Value::Null), answer).await
            }
        }
    }
}

#[async_trait]
impl Workload for Bundles {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        if let Err(error) = self.operate(&ctx).await {
            eprintln!("error: the workload `{NAME}` stopped early: {error:#}");
        }
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        let agents = AGENTS.map(|agent| Last::Runs(&ctx, agent));
        let bundles: BTreeSet<_> = AGENTS.iter().flat_map(|agent| self.recent(agent)).collect();
        let bundles: Vec<_> = bundles.into_iter().map(Last::Download).collect();
        // The checkers report the reads that are missing.
        let _ = timeout(READS_WITHIN, read_at_the_end(&ctx, NAME, &agents)).await;
        let _ = timeout(READS_WITHIN, read_at_the_end(&ctx, NAME, &bundles)).await;
        read_at_the_end(&ctx, NAME, &[Last::Evidence(&ctx)]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let kinds = ["deploy", "migrate", "rollback", "stop", "checkpoint"];
        let mut verdicts = vec![checker::enough::check(history, NAME, &kinds)];
        verdicts.extend(checker::bundles::check(history, NAME));
        verdicts.push(checker::containers::run_at_the_end(history, NAME));
        verdicts
    }
}
