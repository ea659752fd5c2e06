//! Runs `wrk` and reads its report.

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// The calls per second. Fails if any call does.
pub async fn rate(url: &str, token: &str, connections: u32, seconds: u32) -> Result<f64> {
    let output = Command::new("wrk")
        .args(["--threads=1", "--timeout=60"])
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
    let rate = text
        .lines()
        .find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
    rate.with_context(|| format!("cannot read the report of `wrk`:\n{text}"))
}
