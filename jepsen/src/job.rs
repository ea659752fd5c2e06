//! The program that jobs run, and the ledger in which it records every start and finish outside the cluster.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};

use crate::beat;
use crate::workload::AgentFiles;

const START: &str = "start";
const FINISH: &str = "finish";

/// While a file of this name is in the shared directory, jobs hang or fail.
pub(crate) const HANG: &str = "jobs-hang";
pub(crate) const FAIL: &str = "jobs-fail";

/// The ledger of one job. Each line has an event, the monotonic time, the epoch and the process id.
pub(crate) struct JobLedger(PathBuf);

/// The numbers of processes that started, and that completed their work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tally {
    pub starts: u64,
    pub finishes: u64,
}

impl JobLedger {
    pub fn of(lives: &Path, job: &str) -> Self {
        Self(lives.join(format!("{job}.ledger")))
    }

    /// The harness creates the file, because each attempt may run as another user.
    pub fn create(&self) -> io::Result<()> {
        File::create(&self.0)?.set_permissions(Permissions::from_mode(0o666))
    }

    fn append(&self, event: &str) -> Result<()> {
        let epoch = beat::own("QUORATE_EPOCH")?;
        let line = format!("{event} {} {epoch} {}\n", beat::now()?, std::process::id());
        Ok(File::options()
            .append(true)
            .open(&self.0)?
            .write_all(line.as_bytes())?)
    }

    pub fn tally(&self) -> io::Result<Tally> {
        let text = fs::read_to_string(&self.0)?;
        let count = |event: &str| text.lines().filter(|line| line.starts_with(event)).count() as u64;
        Ok(Tally {
            starts: count(START),
            finishes: count(FINISH),
        })
    }
}

/// The spec of a job that works for `millis`, and whose first `failures` attempts fail.
pub(crate) fn spec(files: &AgentFiles, name: &str, millis: u64, failures: u64) -> Value {
    json!({
        "name": name, "kind": "job", "command": files.program, "files": {"keep": false},
        "args": ["job", files.lives, millis.to_string(), failures.to_string()],
    })
}

/// Runs one attempt, and returns whether it succeeded.
pub(crate) fn act(lives: &Path, millis: u64, failures: u64) -> Result<bool> {
    let ledger = JobLedger::of(lives, &beat::own("QUORATE_AGENT")?);
    ledger.append(START)?;
    sleep(Duration::from_millis(millis));
    while lives.join(HANG).exists() {
        sleep(Duration::from_millis(100));
    }
    if ledger.tally()?.starts <= failures || lives.join(FAIL).exists() {
        return Ok(false);
    }
    ledger.append(FINISH)?;
    Ok(true)
}
