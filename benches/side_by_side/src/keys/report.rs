//! The figures, and the processor time that each process used for them.

use std::{path::Path, time::Instant};

use anyhow::Result;
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use serde::Serialize;
use serde_json::json;

use crate::{
    cluster::MEMBERS,
    figure::{self, Figure},
    hub::Containers,
    machine::Machine,
    progress::Progress,
    scale::{Times, own_processor_time},
    spread::{grouped, short},
};

/// The processes of [`processor_seconds`].
const PROCESSES: [&str; 6] = [
    "leader",
    "sender's manager",
    "receiver's manager",
    "sender's runner",
    "receiver's runner",
    "load generator",
];

pub struct Report {
    pub progress: Progress,
    pub figures: Vec<Figure>,
    phases: Vec<Phase>,
}

/// A part of a row whose processor time is reported.
#[derive(Serialize)]
struct Phase {
    name: String,
    seconds: f64,
    processor_seconds: [f64; PROCESSES.len()],
    /// Whether the manager that led at the start of the row still led after the phase.
    same_leader: bool,
}

/// The processor time so far, in the order of [`PROCESSES`].
fn processor_seconds(containers: &Containers) -> [f64; PROCESSES.len()] {
    let manager = |offset| containers.cluster.process((containers.leader + offset) % MEMBERS);
    let [sending, receiving] = &containers.runners;
    let times = [
        manager(0).processor_time(),
        manager(1).processor_time(),
        manager(2).processor_time(),
        sending.process().processor_time(),
        receiving.process().processor_time(),
        own_processor_time(),
    ];
    times.map(|time| time.as_secs_f64())
}

impl Report {
    pub fn new(rows: usize) -> Self {
        Self {
            progress: Progress::new(rows as u64),
            figures: Vec::new(),
            phases: Vec::new(),
        }
    }

    /// Runs `work`, and records its duration and the processor time of each process.
    pub async fn phase<T>(
        &mut self,
        containers: &Containers,
        name: &str,
        work: impl AsyncFnOnce(&Progress) -> Result<T>,
    ) -> Result<T> {
        self.progress.doing(name.to_owned());
        let (began, before) = (Instant::now(), processor_seconds(containers));
        let result = work(&self.progress).await?;
        let (seconds, after) = (began.elapsed().as_secs_f64(), processor_seconds(containers));
        self.phases.push(Phase {
            name: name.to_owned(),
            seconds,
            processor_seconds: std::array::from_fn(|process| after[process] - before[process]),
            same_leader: containers.cluster.leader().await.ok() == Some(containers.leader),
        });
        Ok(result)
    }

    /// Adds the median, the 99th percentile and the maximum. The goal is for the 99th percentile.
    pub fn add_times(&mut self, name: &str, times: Times, goal_ms: f64) {
        let samples = grouped(times.count as f64);
        self.figures.extend([
            Figure::new(format!("{name}: p50"), "ms", None).with(times.p50_ms),
            Figure::new(format!("{name}: p99"), "ms", Some(goal_ms)).with(times.p99_ms),
            Figure::new(format!("{name}: maximum of {samples}"), "ms", None).with(times.last_ms),
        ]);
    }

    /// Prints the tables, and writes the JSON file.
    pub fn finish(self, version: &str, machine: &Machine, json: Option<&Path>) -> Result<()> {
        self.progress.finish();
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN);
        table.set_header([&["processor seconds", "elapsed"][..], &PROCESSES[..]].concat());
        for phase in &self.phases {
            let note = if phase.same_leader {
                ""
            } else {
                " (the leader changed)"
            };
            let mut cells = vec![format!("{}{note}", phase.name), short(phase.seconds)];
            cells.extend(phase.processor_seconds.map(short));
            table.add_row(cells);
        }
        let figures = figure::table(version, machine, "result", &self.figures);
        println!("{figures}\n\n{table}");
        let report = json!({
            "version": version, "machine": machine, "figures": self.figures, "processes": PROCESSES, "phases": self.phases,
        });
        json.map_or(Ok(()), |path| figure::write_json(path, &report))
    }
}
