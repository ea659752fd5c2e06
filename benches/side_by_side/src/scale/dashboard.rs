//! The dashboard of a large cluster, in Chromium.
//!
//! This module deploys the replicas and keeps the cluster changing. `tests/python/dashboard/measure.py` drives the browser, and
//! prints its figures as JSON.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use quorate_model::DisconnectPolicy;
use serde::{Deserialize, Serialize};
use tokio::{process::Command, time::sleep};

use super::{
    agents::{
        calls::{Caller, Change, Crowd},
        group::{self, Group},
    },
    container::name_of,
    options::Options,
    rows::{NONE, Row, mebibytes},
    stage::Stage,
};
use crate::{
    cluster::MEMBERS,
    progress::Progress,
    spread::{Spread, grouped, short},
};

/// The root of the repository, relative to this crate.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The pause between two changes while the page is open.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// The figures of the dashboard.
#[derive(Debug, Clone, Serialize)]
pub struct Dashboard {
    pub replicas: usize,
    #[serde(flatten)]
    pub browser: BrowserFigures,
}

/// The output of `measure.py`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BrowserFigures {
    pub chromium: String,
    /// From the navigation to the overview with its data, for each load with an empty cache.
    pub first_view_ms: Vec<f64>,
    pub views: Vec<View>,
    /// The JS heap after all views were visited, after a garbage collection.
    pub heap_after_views: u64,
    /// The largest sample of the JS heap, including garbage.
    pub heap_peak: u64,
    /// The JS heap at the end of the live phase, after a garbage collection.
    pub heap_after_live: u64,
    pub live_seconds: f64,
    pub largest_response_path: String,
    pub largest_response_bytes: u64,
}

/// The times from the navigation within the page to a view with its data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct View {
    pub path: String,
    pub ms: Vec<f64>,
}

/// Checks that the browser's tools are installed, so that a run fails before its long setup.
///
/// # Errors
/// Playwright is not installed.
pub fn check_tools() -> Result<()> {
    ensure!(
        Path::new(ROOT).join("target/playwright/bin/playwright").exists(),
        "measuring the dashboard needs Chromium and Playwright: run `make tools`, \
         or choose other measures with --only"
    );
    Ok(())
}

/// Deploys the replicas, measures the page while the cluster changes, and removes the replicas.
///
/// # Errors
/// The replicas do not start or stop, or the page fails.
pub async fn run(stage: &Stage, options: &Options, progress: &Progress) -> Result<Dashboard> {
    let (replicas, clients) = (options.agents.replicas, options.agents.clients);
    progress.doing(format!("{replicas} replicas are deployed for the dashboard"));
    let target = &stage.cluster.target;
    let member = (stage.cluster.leader().await? + 1) % MEMBERS;
    let mut follower = Caller::of(target, member).await?;
    let agents = Group::large("shown", replicas, DisconnectPolicy::default());
    agents.deploy(Crowd::of(target, clients).await?, progress).await?;
    agents.until_running(&mut follower, progress).await?;

    progress.doing("Chromium loads the dashboard".to_owned());
    let (agent, container) = (agents.name(0), name_of(0));
    let browser = tokio::select! {
        figures = browse(stage, member, options, &agent, &container) => figures?,
        error = keep_changing(&mut follower, &container) => return Err(error),
    };

    let mut follower = Caller::of(target, member).await?;
    follower
        .make(&Change::of_container(&container, "uncordon"))
        .await?;
    agents.delete(Crowd::of(target, clients).await?, progress).await?;
    group::until_none(&mut follower).await?;
    progress.done("the dashboard was measured");
    Ok(Dashboard { replicas, browser })
}

async fn browse(
    stage: &Stage,
    member: usize,
    options: &Options,
    agent: &str,
    container: &str,
) -> Result<BrowserFigures> {
    let target = &stage.cluster.target;
    // The script runs in its own directory.
    let bundled = |name| std::path::absolute(target.bundled_path(name));
    let output = Command::new(Path::new(ROOT).join("tests/python/run"))
        .arg("dashboard.measure")
        .arg(format!("--endpoint=https://{}", target.addresses()[member].api))
        .args(["--agent", agent, "--container", container])
        .arg(format!("--live={}", options.live))
        .arg("--ca")
        .arg(bundled("ca.pem")?)
        .arg("--token-file")
        .arg(bundled("admin.token")?)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .context("cannot run tests/python/run")?;
    ensure!(
        output.status.success(),
        "measuring the dashboard failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).context("measure.py printed unexpected output")
}

/// Cordons and uncordons a container until a call fails, so that the page has events to follow.
async fn keep_changing(manager: &mut Caller, container: &str) -> anyhow::Error {
    loop {
        for verb in ["cordon", "uncordon"] {
            if let Err(error) = manager.make(&Change::of_container(container, verb)).await {
                return error;
            }
            sleep(CHANGE_INTERVAL).await;
        }
    }
}

/// The rows of the report's table.
pub fn rows(dashboard: &Dashboard) -> Vec<Row> {
    let figures = &dashboard.browser;
    let spread = |times: &[f64]| {
        Spread::of(times.to_vec()).map_or_else(|| NONE.to_owned(), |spread| spread.text(short, " ms"))
    };
    let mut rows = vec![(
        format!(
            "dashboard with {} replicas, Chromium {}, empty cache → first view, median of {}",
            grouped(dashboard.replicas as f64),
            figures.chromium,
            figures.first_view_ms.len()
        ),
        spread(&figures.first_view_ms),
    )];
    let views = figures.views.iter();
    rows.extend(views.map(|view| (format!("→ /ui{}", view.path), spread(&view.ms))));
    rows.extend([
        (
            "JS heap after all views".to_owned(),
            mebibytes(figures.heap_after_views),
        ),
        (
            format!("JS heap after {:.0} s of live updates", figures.live_seconds),
            mebibytes(figures.heap_after_live),
        ),
        (
            "largest JS heap, including garbage".to_owned(),
            mebibytes(figures.heap_peak),
        ),
        (
            format!("largest API response, {}", figures.largest_response_path),
            format!("{} kB", short(figures.largest_response_bytes as f64 / 1e3)),
        ),
    ]);
    rows
}
