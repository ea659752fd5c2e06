//! Runs `wrk` and reads its report.

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

pub struct Report {
    pub median_ms: f64,
    pub per_second: f64,
}

/// Fails if any call does.
pub async fn run(url: &str, token: &str, connections: u32, seconds: u32) -> Result<Report> {
    let output = Command::new("wrk")
        .args(["--threads=1", "--latency", "--timeout=60"])
        .args([
            format!("--connections={connections}"),
            format!("--duration={seconds}"),
        ])
        .args(["--header", &format!("Authorization: Bearer {token}"), url])
        .kill_on_drop(true)
        .output();
    let output = output.await.context("cannot run `wrk` (Debian: wrk)")?;
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && !text.contains("Non-2xx") && !text.contains("Socket errors"),
        "calls to {url} failed:\n{text}"
    );
    parse(&text).with_context(|| format!("cannot read the report of `wrk`:\n{text}"))
}

fn parse(text: &str) -> Option<Report> {
    let field = |name| {
        text.lines()
            .find_map(|line| line.trim().strip_prefix(name))
            .map(str::trim)
    };
    let median = field("50%")?;
    let mut units = [("us", 1e-3), ("ms", 1.0), ("s", 1e3)].into_iter();
    let (number, unit) = units.find_map(|(suffix, unit)| Some((median.strip_suffix(suffix)?, unit)))?;
    Some(Report {
        median_ms: number.parse::<f64>().ok()? * unit,
        per_second: field("Requests/sec:")?.parse().ok()?,
    })
}
