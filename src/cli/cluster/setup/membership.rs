//! Asks this machine's runner for its name in the cluster, and whether the managers can use its Docker Engine.
//!
//! `join` has no API token. It creates a file in the runner's data directory, which the runner then keeps up to date.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::Deserialize;
use tokio::time::sleep;

use super::host;
use crate::{
    CliError,
    security::files::{self, Access},
};

const FILE: &str = "membership.json";

/// How long the engine may take to be connected.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The content of the file, as `runner::streams::engine` writes it.
#[derive(Debug, Deserialize)]
struct Report {
    name: String,
    /// Completes the sentence "The Docker Engine ...".
    engine_problem: Option<String>,
    /// Whether waiting cannot help.
    is_final: bool,
}

/// A request for a report. Create it before the runner starts.
pub(super) struct Inquiry(PathBuf);

impl Inquiry {
    pub fn new(data_dir: &Path) -> Result<Self, CliError> {
        let inquiry = Self(data_dir.join(FILE));
        inquiry.clear()?;
        Ok(inquiry)
    }

    /// Whether an earlier command was killed before it had acted on its report.
    pub fn was_interrupted(data_dir: &Path) -> bool {
        data_dir.join(FILE).exists()
    }

    /// Discards the report, so that the runner's next process writes another.
    pub fn clear(&self) -> Result<(), CliError> {
        host::write(&self.0, "", Access::Secret)
    }

    /// Waits until the runner's engine, if it has one, is connected. Returns the runner's name.
    pub async fn runner_name(&self) -> Result<String, CliError> {
        let started = Instant::now();
        let problem = loop {
            let text = files::read(&self.0).unwrap_or_default();
            let (problem, is_final) = match serde_json::from_str::<Report>(&text) {
                Ok(report) => match report.engine_problem {
                    None => return Ok(report.name),
                    Some(problem) => (format!("its Docker Engine {problem}"), report.is_final),
                },
                Err(_) => (
                    "the managers have not confirmed its name and its engine".to_owned(),
                    false,
                ),
            };
            if is_final || started.elapsed() > TIMEOUT {
                break problem;
            }
            sleep(Duration::from_millis(200)).await;
        };
        Err(CliError::local(
            format!("this machine's runner has joined the cluster, but {problem}"),
            "fix that, and run the command again; with --no-docker, agents run only as plain processes here",
        ))
    }
}

impl Drop for Inquiry {
    fn drop(&mut self) {
        // A file that stays only makes the runner report once more at each start.
        let _ = host::remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_rejected_engine_fails_the_command() {
        let dir = tempfile::tempdir().unwrap();
        let inquiry = Inquiry::new(dir.path()).unwrap();
        let file = inquiry.0.clone();
        let report =
            json!({"name": "w1", "engine_problem": "was not added: no permission", "is_final": true});
        std::fs::write(&file, report.to_string()).unwrap();
        let error = format!("{:?}", inquiry.runner_name().await.unwrap_err());
        assert!(error.contains("Engine was not added: no permission"), "{error}");
        drop(inquiry);
        assert!(!file.exists());
    }
}
