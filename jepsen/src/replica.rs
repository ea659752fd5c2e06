//! A replica of an agent, as the workload `rollouts` deploys it. It [beats](crate::beat), and says which spec it was started
//! with and which version of the secret it has.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, process, thread};

use anyhow::{Context, Result};
use nix::sys::signal::{SigSet, Signal};

use crate::beat::{self, Holdings};
use crate::canary;

/// The name of the secret.
pub const SECRET: &str = "canary";

/// How long it goes on after it was asked to stop. A successor that is started too early then acts beside it.
const LINGERS: Duration = Duration::from_millis(300);

/// How long a broken one lives.
const CRASHES_AFTER: Duration = Duration::from_millis(100);

/// The name under which a replica's lives are written down.
pub fn name(agent: &str, ordinal: u32) -> String {
    format!("{agent}@{ordinal}")
}

/// The agent and the ordinal in such a name.
pub fn parts(name: &str) -> Option<(&str, u32)> {
    let (agent, ordinal) = name.rsplit_once('@')?;
    Some((agent, ordinal.parse().ok()?))
}

/// Beats until it is stopped or, if it is `broken`, until it crashes. `edition` tells its spec from the agent's other specs.
///
/// # Errors
/// It is no agent, or can't write.
pub fn act(dir: &Path, edition: u64, broken: bool) -> Result<()> {
    let ordinal = beat::own("QUORATE_REPLICA")?;
    let ordinal = ordinal.parse().context("QUORATE_REPLICA is no number")?;
    let name = name(&beat::own("QUORATE_AGENT")?, ordinal);
    let secret = PathBuf::from(beat::own("QUORATE_SECRETS")?).join(SECRET);
    // All variables are looked at, so that an agent also tells of a secret that it should not have.
    let variable = env::vars_os().find(|(_, value)| canary::is_in(&value.to_string_lossy()));
    let mut holdings = Holdings {
        edition,
        variable: variable.map_or(0, |(_, value)| canary::fingerprint(value.as_bytes())),
        file: 0,
    };
    end_in_time(broken)?;
    beat::beat_as(dir, &name, || {
        if let Ok(value) = fs::read(&secret) {
            holdings.file = canary::fingerprint(&value);
        }
        Some(holdings)
    })
}

/// Starts the thread that ends this process.
fn end_in_time(broken: bool) -> Result<()> {
    let stop = SigSet::from(Signal::SIGTERM);
    stop.thread_block().context("SIGTERM can't be blocked")?;
    thread::spawn(move || {
        let stopped = !broken && stop.wait().is_ok();
        thread::sleep(if stopped { LINGERS } else { CRASHES_AFTER });
        process::exit(i32::from(!stopped));
    });
    Ok(())
}
