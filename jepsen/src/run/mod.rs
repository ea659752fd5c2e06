//! One test: a cluster, load and faults, healing, final reads, judgement.

mod prepare;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use self::prepare::{agent_files, binary, chosen, directory, planted};
use crate::checker::Verdict;
use crate::cluster::{Cluster, Exit, Needs, Watch, Watched};
use crate::history::Recorder;
use crate::judge;
use crate::machine::Machine;
use crate::nemesis::{Lane, LeftOut, NemesisContext, Plan, RECOVERS_WITHIN, SMALL_QUOTA, Strike, drive};
use crate::options::RunOptions;
use crate::report;
use crate::workload::{self, AgentFiles, Pace, Workload, WorkloadContext};

/// How long a fresh cluster may take to serve.
const FOUNDED_WITHIN: Duration = Duration::from_secs(30);
/// How long operations under way may take to come to an end.
const LOAD_ENDS_WITHIN: Duration = Duration::from_secs(60);
/// How long a cluster that is late is waited for.
const LATE_WITHIN: Duration = Duration::from_secs(20);
/// How long the final reads may take.
const FINAL_READS_WITHIN: Duration = Duration::from_secs(60);
/// The same, of a cluster that does not serve.
const LAST_TRY_WITHIN: Duration = Duration::from_secs(3);
/// Runners, where something is to happen in containers: two that are silent are no mass silence yet.
const RUNNERS: u64 = 4;
/// The runners of the `availability` workload: four machines with three each.
const SERVICE_RUNNERS: u64 = 12;
/// How long a fault stays at the least and at the most.
const STAYS: (f64, f64) = (1.5, 4.0);

/// What came of a run.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// Whether everything holds, and was proven.
    pub passed: bool,
    pub verdicts: Vec<Verdict>,
    pub strikes: Vec<Strike>,
    /// After the last fault was undone, until all served again.
    pub recovered_in: Option<Duration>,
}

/// What happened, before it is judged.
pub struct Events {
    pub strikes: Vec<Strike>,
    pub exits: Vec<Exit>,
    /// Why the cluster was not serving in time, or how long it took.
    pub recovery: std::result::Result<Duration, String>,
    /// The lines of the logs that [`judge::is_alarming`] picks.
    pub alarming: Vec<String>,
    pub watched: Watched,
    pub planned: Vec<&'static str>,
    /// Whether faults of several lanes were about at once.
    pub crowded: bool,
    pub seconds: f64,
}

/// Runs one test, and judges it.
///
/// # Errors
/// It could not be run.
pub async fn run(options: &RunOptions, machine: &Machine) -> Result<Outcome> {
    let seed = options.seed.unwrap_or_else(rand::random);
    let workloads = chosen(&options.workload)?;
    let plan = Plan::of(&options.nemesis, &|tools| machine.lacks(tools))?;
    let service = workloads.iter().any(|one| one.name() == workload::AVAILABILITY);
    ensure!(
        service || !plan.tools.service,
        "these faults need `--workload availability`"
    );
    let runs = |name: &str| workloads.iter().any(|one| one.name() == name);
    let mut variants = [workload::FILES, workload::FILES_SYNC, workload::FILES_LINK]
        .into_iter()
        .filter(|name| runs(name));
    let files_workload = variants.next();
    ensure!(
        variants.next().is_none(),
        "`files`, `files-sync` and `files-link` have the same agents, so choose one of them"
    );
    let files = files_workload.is_some();
    ensure!(
        files || !plan.tools.files,
        "these faults need `--workload files`, `files-sync` or `files-link`"
    );
    ensure!(
        !(files && plan.tools.calendar),
        "`files` compares the dates of saves with the real time, so it cannot run under `week` faults"
    );
    if service {
        workload::promtool()?;
    }
    let shiftable = machine.static_binary.as_deref().filter(|_| plan.tools.calendar);
    let binary = binary(shiftable.or(options.binary.as_deref()))?;
    let dir = directory(options, seed)?;
    eprintln!(
        "run {} (seed {seed}): {} under {} {}",
        dir.display(),
        options.workload.join(", "),
        options.nemesis.join(", "),
        match options.strikes {
            Some(strikes) => format!("{strikes} times"),
            None => format!("for {} s", options.time),
        }
    );
    eprintln!("  network: {}", machine.network());
    for left_out in &plan.left_out {
        eprintln!("  left out {left_out}");
    }
    let history = dir.join("history.jsonl");
    let recorder = Recorder::create(&history)
        .with_context(|| format!("{} cannot be written", history.display()))
        .map(Arc::new)?;
    let agent_files = agent_files(&dir)?;
    let mut settings = Vec::new();
    if plan.tools.adoption {
        // The engine is on a network of this run alone.
        settings.extend(["adoption.enabled=true", "adoption.plain_tcp=true"].map(str::to_owned));
        let binary = machine.static_binary.iter();
        settings.extend(binary.map(|path| format!("adoption.binary={}", path.display())));
    }
    if runs(workload::ROLLOUTS) || runs(workload::BANK) || files {
        // These write little, and their runs need snapshots too.
        settings.push("raft.snapshot_every=100".to_owned());
    }
    settings.extend(plan.tools.quota.then(|| SMALL_QUOTA.to_owned()));
    settings.extend(options.set.iter().cloned());
    let agents_run = [
        workload::CONTAINERS,
        workload::ROLLOUTS,
        workload::MOVES,
        workload::BUNDLES,
        workload::BANK,
        workload::BACKLOG,
        workload::FILES,
        workload::FILES_SYNC,
        workload::FILES_LINK,
        workload::JOBS,
    ]
    .into_iter()
    .any(runs);
    let needs = Needs {
        managers: options.nodes,
        spare: plan.tools.spare,
        runners: if service {
            SERVICE_RUNNERS
        } else if plan.tools.runners || agents_run {
            RUNNERS
        } else {
            0
        },
        engine: plan.tools.engines,
        agent_files: agent_files.clone(),
        service,
        files: files_workload,
        volumes: plan.tools.volumes,
        disks: plan.tools.disks,
        clocks: plan.tools.clocks,
        calendar: plan.tools.calendar,
        environment: options.planted.iter().map(|name| planted(name)).collect(),
        settings,
        network: machine.network,
    };
    let cluster = Cluster::start(&dir, &binary, &needs, Arc::clone(&recorder)).await?;
    let test = Test {
        cluster,
        recorder,
        workloads,
        agent_files,
        binary,
        alarm: CancellationToken::new(),
        seed,
        slow_work: plan.tools.slow_work,
        options,
        network: machine.network(),
        left_out: plan.left_out.iter().map(LeftOut::to_string).collect(),
    };
    let events = test.carry_out(plan).await?;
    let outcome = test.judge(&dir, events)?;
    if let Some(engine) = &test.cluster.engine {
        engine.end().await?;
    }
    for runner in &test.cluster.runners {
        if service || files || needs.volumes {
            runner.kill_with_agents().await?;
        }
        runner.kill().await?;
    }
    for node in &test.cluster.nodes {
        node.kill().await?;
    }
    test.cluster.clean_up(outcome.passed);
    Ok(outcome)
}

struct Test<'a> {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    workloads: Vec<Arc<dyn Workload>>,
    agent_files: AgentFiles,
    binary: PathBuf,
    alarm: CancellationToken,
    seed: u64,
    slow_work: bool,
    options: &'a RunOptions,
    network: String,
    left_out: Vec<String>,
}

impl Test<'_> {
    async fn carry_out(&self, plan: Plan) -> Result<Events> {
        self.cluster
            .settle(FOUNDED_WITHIN)
            .await
            .context("a fresh cluster does not serve")?;
        let planned = plan.lanes.iter().flatten().map(|fault| fault.name()).collect();
        let crowded = plan.lanes.len() > 1;
        let mut supervisor = JoinSet::new();
        supervisor.spawn(Arc::clone(&self.cluster).supervise());
        supervisor.spawn(Watch::look(Arc::clone(&self.cluster)));
        let begin = Instant::now();
        let stop = CancellationToken::new();
        let mut load = self.load(&stop);
        let strikes = self.strike(plan).await?;
        stop.cancel();
        let seconds = begin.elapsed().as_secs_f64();
        let ended = timeout(LOAD_ENDS_WITHIN, async {
            while let Some(joined) = load.join_next().await {
                joined.context("a workload broke down")?;
            }
            anyhow::Ok(())
        });
        ended.await.context("operations did not come to an end")??;
        self.cluster.heal().await?;
        let recovery = self.cluster.settle(RECOVERS_WITHIN).await;
        // Late is judged as late; what was lost is still to be seen, unless nothing serves any more or it ends here.
        let ends = self.options.until_wrong && strikes.iter().any(|strike| strike.violation.is_some());
        let serves = recovery.is_ok() || !ends && self.cluster.settle(LATE_WITHIN).await.is_ok();
        self.final_reads(if serves {
            FINAL_READS_WITHIN
        } else {
            LAST_TRY_WITHIN
        })
        .await?;
        supervisor.abort_all();
        Ok(Events {
            strikes,
            exits: self.cluster.ended_by_themselves(),
            recovery: recovery.map_err(|why| format!("{why:#}")),
            alarming: self.alarming_lines(),
            watched: self.cluster.watch.watched(),
            planned,
            crowded,
            seconds,
        })
    }

    fn context(&self, stop: CancellationToken, index: u64) -> WorkloadContext {
        let rate = self.options.rate as f64 / self.workloads.len().max(1) as f64;
        WorkloadContext {
            endpoints: self.cluster.endpoints(),
            recorder: Arc::clone(&self.recorder),
            pace: Arc::new(Pace::new(rate)),
            stop,
            alarm: self.alarm.clone(),
            seed: self.seed.wrapping_add(index),
            agent_files: self.agent_files.clone(),
            product: self.binary.clone(),
            places: self.cluster.places(),
            gateways: self.cluster.gateways(),
            streaks: Arc::clone(&self.cluster.streaks),
            slow_work: self.slow_work,
        }
    }

    fn load(&self, stop: &CancellationToken) -> JoinSet<()> {
        let mut load = JoinSet::new();
        for (index, workload) in (1..).zip(&self.workloads) {
            let (workload, context) = (Arc::clone(workload), self.context(stop.clone(), index));
            load.spawn(async move { workload.run(context).await });
        }
        load
    }

    /// Lets faults strike as long as the run lasts, or as often as they shall.
    async fn strike(&self, plan: Plan) -> Result<Vec<Strike>> {
        let time = Duration::from_secs(self.options.time);
        let stop = if self.options.until_wrong {
            self.alarm.child_token()
        } else {
            CancellationToken::new()
        };
        let alone = plan.lanes.len() == 1;
        let mut lanes = JoinSet::new();
        for (index, faults) in (1000..).zip(plan.lanes) {
            // Every fault gets its turn; a turn is a stay, a pause of half of it, and what recovery takes.
            let turn = time.as_secs_f64() / faults.len().max(1) as f64;
            let hold = self
                .options
                .stay
                .unwrap_or_else(|| Duration::from_secs_f64((turn * 0.4).clamp(STAYS.0, STAYS.1)));
            let seed = self.seed.wrapping_add(index);
            let field = Arc::new(NemesisContext::new(Arc::clone(&self.cluster), hold, seed));
            let lane = Lane {
                faults,
                alone,
                quiet: hold / 2,
                until_wrong: self.options.until_wrong,
                strikes: self.options.strikes,
            };
            lanes.spawn(drive(lane, field, stop.clone()));
        }
        if self.options.strikes.is_none() || lanes.is_empty() {
            stop.clone().run_until_cancelled(tokio::time::sleep(time)).await;
            stop.cancel();
        }
        let mut strikes = Vec::new();
        while let Some(lane) = lanes.join_next().await {
            strikes.extend(lane.context("a nemesis broke down")?);
        }
        Ok(strikes)
    }

    async fn final_reads(&self, within: Duration) -> Result<()> {
        let stop = CancellationToken::new();
        let mut reads = JoinSet::new();
        for (index, workload) in (2000..).zip(&self.workloads) {
            let (workload, mut context) = (Arc::clone(workload), self.context(stop.clone(), index));
            // Nothing is to be spared now.
            context.pace = Arc::new(Pace::new(2000.0));
            reads.spawn(async move { workload.final_reads(context).await });
        }
        let late = tokio::time::sleep(within);
        tokio::pin!(late);
        loop {
            tokio::select! {
                joined = reads.join_next() => match joined {
                    Some(joined) => joined.context("final reads broke down")?,
                    None => return Ok(()),
                },
                // What was not read is told by the workloads' checkers, with the key and the manager.
                () = &mut late, if !stop.is_cancelled() => stop.cancel(),
            }
        }
    }

    fn alarming_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (whose, log) in self.cluster.logs() {
            let log = fs::read(log).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let bad = log.lines().filter(|line| judge::is_alarming(line));
            lines.extend(bad.map(|line| format!("{whose}: {line}")));
        }
        lines
    }

    fn judge(&self, dir: &Path, events: Events) -> Result<Outcome> {
        let history = self
            .recorder
            .history()
            .context("the history cannot be read back")?;
        let mut verdicts = judge::harness(&history, &events);
        for workload in &self.workloads {
            verdicts.extend(workload.check(&history));
        }
        let run = report::Run {
            name: dir
                .file_name()
                .map_or_else(String::new, |name| name.to_string_lossy().into_owned()),
            workloads: self.workloads.iter().map(|one| one.name().to_owned()).collect(),
            nemeses: self.options.nemesis.clone(),
            nodes: self.options.nodes,
            rate: self.options.rate,
            seconds: events.seconds.round() as u64,
            seed: self.seed,
            network: self.network.clone(),
            left_out: self.left_out.clone(),
            planted: self.options.planted.clone(),
            more: json!({"strikes": events.strikes, "exits": events.exits}),
        };
        let summary =
            report::write(dir, &run, &history, &verdicts).context("the report cannot be written")?;
        println!("{summary}");
        println!("everything of it is in {}", dir.display());
        Ok(Outcome {
            passed: summary.passes(),
            verdicts,
            strikes: events.strikes,
            recovered_in: events.recovery.ok(),
        })
    }
}
