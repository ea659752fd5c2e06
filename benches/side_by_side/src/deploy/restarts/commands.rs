//! A one-line deploy beside many packaged files, and a job that prints much.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use hyper::Method;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use tokio::{process::Command, time::sleep};

use super::{
    rounds, seconds,
    site::{Alone, Replacement},
    stage::{Stage, output_of},
};
use crate::figure::Figure;

const PROJECT: &str = "web";

/// A deploy does not trust the times of files that are younger than two seconds. Installed packages are older.
const PACKAGE_AGE: Duration = Duration::from_secs(3);

/// The length of a line of the job, which divides a mebibyte.
const LINE_BYTES: usize = 128;

/// Writes files of about 4 kB that compress about four to one. Returns their bytes.
fn write_packages(project: &Path, count: u64) -> Result<usize> {
    let mut rng = SmallRng::seed_from_u64(1);
    let words = Vec::from_iter((0..800).map(|_| format!("{:08x} ", rng.random::<u32>())));
    let mut bytes = 0;
    for number in 0..count {
        let dir = project.join(format!("node_modules/p{}/lib{}", number / 40, number / 10 % 4));
        let text = String::from_iter((0..444).map(|_| words[rng.random_range(0..words.len())].as_str()));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join(format!("f{number}.js")), &text)?;
        bytes += text.len();
    }
    fs::write(project.join("package.json"), "{}")?;
    Ok(bytes)
}

async fn rsync(program: &Path, from: &Path, to: &Path) -> Result<()> {
    // The slash selects the directory's contents.
    let copied = output_of(Command::new(program).arg("-a").arg(from.join("")).arg(to)).await;
    copied.map(drop).context("rsync failed")
}

/// The seconds until the new process responded, which must have this version.
fn until_served(seen: &Replacement, version: &str) -> Result<f64> {
    let served = seen.response.split(' ').next().unwrap_or_default();
    ensure!(
        served == version,
        "the server has the version {served} instead of {version}"
    );
    Ok(seen.until_served)
}

pub async fn deploy(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let project = stage.write_server(PROJECT, "v0")?;
    let packages = format!(
        "{} {}",
        options.packages,
        write_packages(&project, options.packages)?
    );
    let copy = stage.dir.join("copy");
    let mut peer = match rsync(&options.rsync, &project, &copy).await {
        Ok(()) => Some(Alone::start(&copy, &stage.gateways)?),
        Err(error) => {
            eprintln!("no comparison: {error:#}; `make tools ARGS=bench` installs it");
            None
        }
    };
    sleep(PACKAGE_AGE).await;
    stage.deploy(PROJECT, &[]).await?;
    let mut site = stage.site(PROJECT);
    let what = format!("one line beside {} files", options.packages);
    rounds(options, async |round| {
        stage.settle(PROJECT).await?;
        // Each version has another size, because rsync may miss a change within the same second.
        let version = format!("v0{}", "+".repeat(round as usize));
        stage.write_server(PROJECT, &version)?;
        stage.from_client.take_sent();
        let seen = site.watch(stage.deploy(PROJECT, &["--no-wait"])).await?;
        let sent = stage.from_client.take_sent() as f64 / 1024.0;
        let ours = until_served(&seen, &version)?;
        let found = site.call(Method::GET, "/count/node_modules").await?;
        ensure!(
            found == packages,
            "node_modules has the files and bytes `{found}` instead of `{packages}`"
        );
        let mut figures = vec![
            seconds(format!("{what}: until it is served"), None, ours),
            seconds(format!("{what}: gap"), None, seen.gap),
            Figure::new(format!("{what}: sent by the client"), "KiB", Some(100.0)).with(sent),
        ];
        if let Some((alone, direct)) = &mut peer {
            // The runner's work after a deploy must not slow the peer.
            stage.settle(PROJECT).await?;
            let step = async {
                rsync(&options.rsync, &project, &copy).await?;
                alone.restart().await
            };
            let theirs = until_served(&direct.watch(step).await?, &version)?;
            figures.extend([
                seconds(format!("{what}: rsync and a restart"), None, theirs),
                Figure::new(format!("{what}: to rsync and a restart"), "x", Some(1.5)).with(ours / theirs),
            ]);
        }
        Ok(figures)
    })
    .await
}

pub async fn job(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let mib = stage.options.output_mib;
    let script = format!("yes {} | head -c {}", "x".repeat(LINE_BYTES - 1), mib << 20);
    let into_file = format!("{script} >output");
    let what = format!("a job prints {mib} MiB");
    rounds(stage.options, async |_| {
        let began = Instant::now();
        let output = stage
            .output(&["agent", "run", "--rm", "--", "sh", "-c", &script])
            .await?;
        let ours = began.elapsed().as_secs_f64();
        ensure!(
            output.len() as u64 == mib << 20,
            "{} of the job's {} bytes arrived",
            output.len(),
            mib << 20
        );
        let began = Instant::now();
        output_of(
            Command::new("sh")
                .args(["-c", &into_file])
                .current_dir(&stage.dir),
        )
        .await?;
        let alone = began.elapsed().as_secs_f64();
        Ok(vec![
            seconds(format!("{what}: until `agent run` exits"), Some(0.5), ours),
            seconds(format!("{what}: alone, into a file"), None, alone),
        ])
    })
    .await
}
