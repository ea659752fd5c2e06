//! Clients run one job after another, and follow two schedules. Each read of a status is recorded with the job's ledger.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use futures::future::try_join_all;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::attempt::Outcome;
use super::client::{Ask, WorkloadClient, managers};
use super::plain::outcome;
use super::{PlainClient, Workload, WorkloadContext};
use crate::checker::jobs::{JobKind, Observation};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};
use crate::job::{self, JobLedger};

pub const NAME: &str = "jobs";

/// The kind of each client's jobs, and whether they have a schedule. There are enough to keep every runner busy.
const CLIENTS: [(JobKind, bool); 10] = [
    (JobKind::Plain, true),
    (JobKind::AtMostOnce, true),
    (JobKind::Plain, false),
    (JobKind::Plain, false),
    (JobKind::Plain, false),
    (JobKind::AtMostOnce, false),
    (JobKind::AtMostOnce, false),
    (JobKind::AtMostOnce, false),
    (JobKind::Retried, false),
    (JobKind::Failing, false),
];

const BETWEEN_READS: Duration = Duration::from_millis(300);

#[derive(Default)]
pub struct Jobs {
    deployed: Mutex<Vec<Job>>,
}

struct Job {
    name: String,
    kind: JobKind,
    scheduled: bool,
    /// All runs of a schedule, by number. The status has only the last ten.
    runs: BTreeMap<u64, Value>,
}

impl Job {
    fn spec(&self, ctx: &WorkloadContext, millis: u64) -> Value {
        let failures = match self.kind {
            JobKind::Plain | JobKind::AtMostOnce => 0,
            JobKind::Retried => 1,
            JobKind::Failing => u64::MAX,
        };
        let mut spec = job::spec(&ctx.agent_files, &self.name, millis, failures);
        match self.kind {
            JobKind::AtMostOnce => spec["at_most_once"] = json!(true),
            JobKind::Retried => spec["restart"] = json!("on_failure"),
            JobKind::Plain | JobKind::Failing => {}
        }
        if self.scheduled {
            spec["schedule"] = json!({"cron": "*/4 * * * * *"});
        }
        spec
    }

    async fn observe(&mut self, lives: &Path, manager: &PlainClient) -> Result<Value> {
        let ledger = JobLedger::of(lives, &self.name);
        let starts = ledger.tally()?.starts;
        let view = manager.get(&format!("agents/{}", self.name)).await?;
        let mut seen = Observation {
            kind: self.kind,
            scheduled: self.scheduled,
            starts,
            finishes: ledger.tally()?.finishes,
            ..Observation::default()
        };
        let mut add = |run: &Value, has_ended: bool, has_succeeded: bool| {
            seen.runs += 1;
            seen.ended += u64::from(has_ended);
            seen.successes += u64::from(has_succeeded);
            seen.attempts += run["attempts"].as_u64().unwrap_or_default();
        };
        if self.scheduled {
            for run in view["schedule"]["runs"]
                .as_array()
                .context("the job has no schedule")?
            {
                self.runs.insert(
                    run["number"].as_u64().context("a run has no number")?,
                    run.clone(),
                );
            }
            for run in self.runs.values().filter(|run| run["result"] != "skipped") {
                add(run, run["result"] != "running", run["result"] == "succeeded");
            }
        } else {
            let replica = &view["replicas"][0];
            let has_ended = matches!(
                replica["state"].as_str(),
                Some("stopped" | "failed" | "crash_loop")
            );
            add(
                replica,
                has_ended,
                replica["state"] == "stopped" && replica["exit_code"] == 0,
            );
        }
        Ok(json!(seen))
    }
}

/// A client that uses each manager in turn.
struct Operator<'a> {
    ctx: &'a WorkloadContext,
    client: WorkloadClient,
    managers: Vec<PlainClient>,
}

impl<'a> Operator<'a> {
    fn new(ctx: &'a WorkloadContext, number: usize) -> Result<Self> {
        Ok(Self {
            ctx,
            client: WorkloadClient::new(ctx, NAME, &Arc::new(managers(&ctx.endpoints)?), number),
            managers: PlainClient::all(&ctx.endpoints)?,
        })
    }

    /// Waits for the next turn. Returns false when the run stops.
    async fn pause(&self) -> bool {
        self.ctx
            .stop
            .run_until_cancelled(sleep(BETWEEN_READS))
            .await
            .is_some()
    }

    async fn deploy(&mut self, job: &Job) -> bool {
        // Some jobs end while their runner is away, and others outlast its lease.
        let millis = if job.scheduled {
            2500
        } else {
            self.client.rng.random_range(200..12_000)
        };
        let (manager, spec) = (&self.managers[self.client.own], job.spec(self.ctx, millis));
        let write = async {
            match manager.post("agents", &spec).await {
                Ok(()) => Outcome::ok(None, Notes::default()),
                Err(error) => Outcome {
                    kind: OpKind::Info,
                    ..Outcome::not_yet(format!("{error:#}"))
                },
            }
        };
        self.client
            .call(Ask::new("deploy", &job.name, json!(millis)), write)
            .await
            .kind
            == OpKind::Ok
    }

    async fn status(&mut self, job: &mut Job) -> Option<Observation> {
        self.client.turn_to_next();
        let name = job.name.clone();
        let read = outcome(job.observe(&self.ctx.agent_files.lives, &self.managers[self.client.own]));
        let seen = self
            .client
            .call(Ask::new("status", &name, Value::Null), read)
            .await;
        serde_json::from_value(seen.value?).ok()
    }

    /// Deploys a job, and follows it until it ends or the run stops. Returns whether it is known to exist.
    async fn follow(&mut self, job: &mut Job) -> bool {
        let mut exists = false;
        while self.pause().await {
            // Repeating an uncertain deployment is safe, because a name is taken only once.
            exists = exists || self.deploy(job).await;
            let seen = self.status(job).await;
            exists |= seen.is_some();
            if seen.is_some_and(|seen| !seen.scheduled && seen.ended > 0) {
                break;
            }
        }
        exists
    }
}

impl Jobs {
    async fn keep_running(&self, ctx: &WorkloadContext, number: usize) -> Result<()> {
        let (kind, scheduled) = CLIENTS[number];
        let (mut operator, mut count) = (Operator::new(ctx, number)?, 0);
        while !ctx.stop.is_cancelled() {
            count += 1;
            let name = format!("job-{number}-{count}");
            JobLedger::of(&ctx.agent_files.lives, &name).create()?;
            let mut job = Job {
                name,
                kind,
                scheduled,
                runs: BTreeMap::new(),
            };
            if operator.follow(&mut job).await {
                self.deployed.lock().await.push(job);
            }
        }
        Ok(())
    }

    async fn settle(&self, ctx: &WorkloadContext) -> Result<()> {
        let mut operator = Operator::new(ctx, 0)?;
        operator.client = operator.client.for_last_reads();
        let mut jobs = self.deployed.lock().await;
        let mut successes = BTreeMap::new();
        // The second pass finds jobs that started again while the first waited for others.
        for _ in 0..2 {
            let mut waiting: Vec<&mut Job> = jobs.iter_mut().collect();
            while !waiting.is_empty() && operator.pause().await {
                for job in std::mem::take(&mut waiting) {
                    let seen = ctx.stop.run_until_cancelled(operator.status(job)).await.flatten();
                    let first = successes.entry(job.name.clone());
                    if !seen.is_some_and(|seen| seen.is_settled(*first.or_insert(seen.successes))) {
                        waiting.push(job);
                    }
                }
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Workload for Jobs {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        let clients = (0..CLIENTS.len()).map(|number| self.keep_running(&ctx, number));
        if let Err(error) = try_join_all(clients).await {
            eprintln!("error: the workload `{NAME}` cannot be set up: {error:#}");
        }
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        if let Err(error) = self.settle(&ctx).await {
            eprintln!("error: the final reads of `{NAME}` cannot be set up: {error:#}");
        }
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let mut verdicts = checker::jobs::check(history, NAME);
        verdicts.push(checker::enough::check(history, NAME, &["deploy", "status"]));
        verdicts
    }
}
