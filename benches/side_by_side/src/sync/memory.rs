//! The soak: the managers' memory while an agent takes small writes at a fixed rate.
//!
//! Slow and failed calls and changes of the leader are reported, and do not end it. The exit of a manager does.

use std::{
    cell::RefCell,
    fs,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use anyhow::Result;
use futures::future::join_all;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep_until, timeout},
};

use super::{
    load::{Tally, write_steadily},
    stage::{Settings, Stage},
};
use crate::{
    bundle,
    cluster::{MEMBERS, Target},
    figure::Figure,
    scale::Times,
};

const MIB: f64 = 1_048_576.0;

/// How long a manager may take to report its role.
const ROLE_LIMIT: Duration = Duration::from_secs(5);

/// One manager at one time. Sizes are in MiB.
struct Manager {
    role: &'static str,
    resident: f64,
    /// The part of `resident` that is not a mapped file.
    anonymous: f64,
    disk: f64,
}

struct Sample {
    minute: f64,
    managers: Vec<Manager>,
    /// The runner's resident memory, in MiB.
    runner: f64,
    /// The calls since the sample before.
    acknowledged: usize,
    failed: usize,
}

pub async fn soak(stage: &mut Stage<'_>) -> Result<Vec<Figure>> {
    let site = stage.serve("default", Settings::Default, &[], 0).await?;
    let rate = stage.options.rate;
    let tally = RefCell::new(Tally::default());
    let samples = tokio::select! {
        samples = observe(stage, &tally) => samples?,
        never = write_steadily(&site, rate, &tally) => match never {},
    };
    Ok(figures(&samples))
}

/// Takes and prints the samples. The first is from the start.
async fn observe(stage: &mut Stage<'_>, tally: &RefCell<Tally>) -> Result<Vec<Sample>> {
    let interval = stage.options.sample_seconds;
    let began = Instant::now();
    let mut samples = Vec::new();
    for number in 0..=(stage.options.minutes * 60).div_ceil(interval) {
        sleep_until(began + Duration::from_secs(number * interval)).await;
        stage.base.cluster.all_alive()?;
        let calls = tally.take();
        let minute = began.elapsed().as_secs_f64() / 60.0;
        let managers = join_all((0..MEMBERS).map(|member| inspect(stage, member))).await;
        let sample = Sample {
            minute,
            managers: managers.into_iter().collect::<Result<_>>()?,
            runner: stage.runner().memory().resident as f64 / MIB,
            acknowledged: calls.times.len(),
            failed: calls.failed,
        };
        print(&sample, calls)?;
        samples.push(sample);
    }
    Ok(samples)
}

async fn inspect(stage: &Stage<'_>, member: usize) -> Result<Manager> {
    let cluster = &stage.base.cluster;
    let role = match timeout(ROLE_LIMIT, cluster.target.status(member)).await {
        Ok(Ok(status)) if status.leader == Some(status.id) => "leader",
        Ok(Ok(status)) if status.leader.is_some() => "follower",
        _ => "unknown",
    };
    let dir = bundle::data_dir(&stage.base.dir, member);
    let disk = spawn_blocking(move || disk_usage(&dir)).await?;
    let process = cluster.process(member);
    Ok(Manager {
        role,
        resident: process.memory().resident as f64 / MIB,
        anonymous: process.anonymous_memory() as f64 / MIB,
        disk: disk as f64 / MIB,
    })
}

/// The allocated bytes below `dir`. A file that is deleted meanwhile counts as empty.
fn disk_usage(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

fn print(sample: &Sample, calls: Tally) -> io::Result<()> {
    let mut out = io::stdout().lock();
    write!(out, "minute {:5.1}", sample.minute)?;
    for (id, manager) in (1..).zip(&sample.managers) {
        write!(
            out,
            " | {id} {:8} rss {:6.1} anon {:6.1} disk {:6.1}",
            manager.role, manager.resident, manager.anonymous, manager.disk
        )?;
    }
    write!(out, " | runner rss {:5.1} MiB", sample.runner)?;
    write!(out, " | {} writes, {} failed", sample.acknowledged, sample.failed)?;
    if let Some(times) = Times::of(calls.times) {
        write!(
            out,
            ", p50 {:.1} ms, longest {:.0} ms",
            times.p50_ms, times.last_ms
        )?;
    }
    if let Some(error) = calls.last_error {
        write!(out, "; last error: {error:#}")?;
    }
    writeln!(out)?;
    out.flush()
}

/// There must be two samples or more.
fn figures(samples: &[Sample]) -> Vec<Figure> {
    let last = &samples[samples.len() - 1];
    let third = &samples[(samples.len() - 1) * 2 / 3..];
    let figure = |name: &str, unit, value| Figure::new(format!("soak: {name}"), unit, None).with(value);
    let trend = |name: &str, value: &dyn Fn(&Sample) -> f64| {
        let points = Vec::from_iter(third.iter().map(|sample| (sample.minute, value(sample))));
        figure(
            &format!("{name}, slope of the last third"),
            "MiB/min",
            slope(&points),
        )
    };
    let mut figures = Vec::new();
    for (member, manager) in last.managers.iter().enumerate() {
        let name = format!("manager {} ({})", member + 1, manager.role);
        figures.extend([
            figure(&format!("{name}, resident at the end"), "MiB", manager.resident),
            trend(&format!("{name}, resident"), &|sample| {
                sample.managers[member].resident
            }),
            trend(&format!("{name}, disk"), &|sample| sample.managers[member].disk),
        ]);
    }
    let leader = |sample: &Sample| {
        sample
            .managers
            .iter()
            .position(|manager| manager.role == "leader")
    };
    let mut leaders = Vec::from_iter(samples.iter().filter_map(leader));
    leaders.dedup();
    let acknowledged: usize = samples.iter().map(|sample| sample.acknowledged).sum();
    let failed: usize = samples.iter().map(|sample| sample.failed).sum();
    figures.extend([
        trend("runner, resident", &|sample| sample.runner),
        figure(
            "acknowledged writes",
            "/s",
            acknowledged as f64 / (last.minute * 60.0),
        ),
        figure("failed calls", "", failed as f64),
        figure(
            "changes of the leader between samples",
            "",
            leaders.len().saturating_sub(1) as f64,
        ),
    ]);
    figures
}

/// The slope of the least-squares line through these points.
fn slope(points: &[(f64, f64)]) -> f64 {
    let mean = points.iter().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let covariance: f64 = points.iter().map(|(x, y)| (x - mean) * y).sum();
    let variance: f64 = points.iter().map(|(x, _)| (x - mean).powi(2)).sum();
    covariance / variance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn the_slope_leaves_out_the_first_two_thirds() {
        let resident = [0.0, 50.0, 90.0, 120.0, 130.0, 132.0, 134.0];
        let sample = |(minute, resident): (u8, f64)| Sample {
            minute: minute.into(),
            managers: vec![Manager {
                role: "leader",
                resident,
                anonymous: 0.0,
                disk: 7.0,
            }],
            runner: 0.0,
            acknowledged: 0,
            failed: 0,
        };
        let figures = figures(&Vec::from_iter((0..).zip(resident).map(sample)));
        assert_eq!(
            Vec::from_iter(figures[..3].iter().map(Figure::median)),
            [134.0, 2.0, 0.0]
        );
    }
}
