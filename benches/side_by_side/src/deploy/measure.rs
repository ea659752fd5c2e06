//! The measurements with one agent. Each checks that the work was done before it reports a figure.

use std::{fs, time::Instant};

use anyhow::{Result, ensure};
use rand::{RngExt, distr::Alphanumeric};

use super::{
    Figure, reference,
    stage::{AGENT, Finished, Stage},
};

const MIB: f64 = (1 << 20) as f64;

/// The other files of the small project, and the size of each.
const FILES: usize = 50;
const FILE_BYTES: usize = 4096;

/// Creates and syncs the large file at the first start. Prints its checksum and size.
const LARGE_FILE: &str =
    r#"{ test -e data || { head -c "$1" /dev/urandom >data && sync data; }; } && cksum <data"#;

/// Writes the project's script, which reports the value of the shell expression `line`.
fn write_script(stage: &Stage, line: &str) -> Result<()> {
    fs::create_dir_all(stage.dir.join(AGENT))?;
    let script = format!("echo {line} >\"$1\"\nexec sleep 86400\n");
    Ok(fs::write(stage.dir.join(AGENT).join("main.sh"), script)?)
}

async fn deploy(stage: &Stage) -> Result<Finished> {
    let marker = stage.marker().display().to_string();
    stage
        .command(&["deploy", AGENT, "-o", "json", "--", "/bin/sh", "main.sh", &marker])
        .await
}

/// Deploys the project, whose new process must report `expected`. Also returns the seconds until it did.
async fn deploy_change(stage: &Stage, expected: &str) -> Result<(Finished, f64)> {
    let began = Instant::now();
    let running = async {
        let line = stage.take_marker().await?;
        ensure!(
            line == expected,
            "the agent reported `{line}` instead of `{expected}`"
        );
        Ok(began.elapsed().as_secs_f64())
    };
    tokio::try_join!(deploy(stage), running)
}

pub async fn latency(stage: &Stage, rounds: u32) -> Result<Vec<Figure>> {
    write_script(stage, "0")?;
    for number in 0..FILES {
        let text: Vec<u8> = rand::rng().sample_iter(Alphanumeric).take(FILE_BYTES).collect();
        fs::write(stage.dir.join(AGENT).join(format!("module-{number}.txt")), text)?;
    }
    deploy_change(stage, "0").await?;
    let mut figures = [
        Figure::new("one-line change: until the new process runs", "s", Some(2.0)),
        Figure::new("one-line change: until the command exits", "s", None),
        Figure::new("one-line change: sent by the client", "KiB", None),
        Figure::new("unchanged: until the command exits", "s", None),
        Figure::new("unchanged: sent by the client", "KiB", None),
        Figure::new("unchanged: restarts", "", Some(0.0)),
    ];
    let sent = || stage.from_client.take_sent() as f64 / 1024.0;
    for round in 1..=rounds {
        write_script(stage, &round.to_string())?;
        sent();
        let (changed, running) = deploy_change(stage, &round.to_string()).await?;
        let (sent_changed, before) = (sent(), stage.api.agent(AGENT).await?);
        let unchanged = deploy(stage).await?;
        let after = stage.api.agent(AGENT).await?;
        let has_restarted = (before.generation, before.epoch) != (after.generation, after.epoch);
        let values = [
            running,
            changed.took.as_secs_f64(),
            sent_changed,
            unchanged.took.as_secs_f64(),
            sent(),
            f64::from(has_restarted || stage.marker().exists()),
        ];
        for (figure, value) in figures.iter_mut().zip(values) {
            figure.values.push(value);
        }
    }
    Ok(figures.into())
}

/// The client starts for the occasion, so all of its memory counts as growth.
fn memory(what: &str, client: u64, [managers, runner]: [u64; 2]) -> Vec<Figure> {
    let figure = |(who, bytes): (&str, u64)| {
        Figure::new(format!("{what}: growth of {who}"), "MiB", Some(64.0)).with(bytes as f64 / MIB)
    };
    [
        ("the client", client),
        ("any manager", managers),
        ("the runner", runner),
    ]
    .map(figure)
    .into()
}

/// The time of the reference, and that of each step with its ratio to the reference. Times are in seconds.
fn compared(what: &str, reference: f64, steps: &[(&str, f64)]) -> Vec<Figure> {
    let mut figures = vec![
        Figure::new(
            format!("{what}: reference (tar, zstd, three synced copies)"),
            "s",
            None,
        )
        .with(reference),
    ];
    for &(step, seconds) in steps {
        let ratio = Figure::new(format!("{what}: {step}, to the reference"), "x", Some(2.0));
        figures.push(Figure::new(format!("{what}: {step}"), "s", None).with(seconds));
        figures.push(ratio.with(seconds / reference));
    }
    figures
}

pub async fn bundle(stage: &Stage, mib: u64, reference: f64) -> Result<Vec<Figure>> {
    write_script(stage, "$(wc -c <data)")?;
    reference::write_data(&stage.dir.join(AGENT).join("data"), mib)?;
    let size = (mib << 20).to_string();
    let ((client, seconds), growth) = stage.growth_during(deploy_change(stage, &size)).await?;
    let sent = stage.from_client.take_sent();
    ensure!(sent >= mib << 20, "only {sent} bytes of the bundle were uploaded");
    let what = format!("bundle of {mib} MiB");
    let mut figures = memory(&what, client.memory, growth);
    figures.extend(compared(&what, reference, &[("until the process runs", seconds)]));
    Ok(figures)
}

pub async fn state(stage: &Stage, mib: u64, reference: f64) -> Result<Vec<Figure>> {
    let work = async {
        let written = stage
            .deploy_stateful(LARGE_FILE, &[&(mib << 20).to_string()])
            .await?;
        let began = Instant::now();
        stage.stop().await?;
        let saved = began.elapsed().as_secs_f64();
        let restored = stage.start_again().await?;
        let times = [
            ("stop and save", saved),
            (
                "restore, start and checksum",
                began.elapsed().as_secs_f64() - saved,
            ),
        ];
        ensure!(
            restored == written,
            "the checksum was `{written}`, and is `{restored}` after the restore"
        );
        let download = ["agent", "checkpoint", "get", AGENT, "--out", "state.tar"];
        Ok((stage.command(&download).await?, times))
    };
    let ((client, times), growth) = stage.growth_during(work).await?;
    let what = format!("state directory of {mib} MiB");
    let mut figures = memory(&what, client.memory, growth);
    figures.extend(compared(&what, reference, &times));
    Ok(figures)
}
