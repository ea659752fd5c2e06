//! Turns the options of a run into its workloads, its binary and its directories.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};

use crate::judge;
use crate::options::RunOptions;
use crate::workload::{self, AgentFiles, Workload};

/// How a binary that was built with planted bugs is told which one to have.
pub(super) fn planted(name: &str) -> (String, String) {
    ("QUORATE_PLANTED".to_owned(), name.to_owned())
}

pub(super) fn chosen(names: &[String]) -> Result<Vec<Arc<dyn Workload>>> {
    let known = workload::known();
    if names.iter().any(|name| name == "all") {
        let all = workload::all();
        let wanted =
            |name: &str| all.iter().any(|one| one.name() == name) || names.iter().any(|one| one == name);
        return Ok(known.into_iter().filter(|one| wanted(one.name())).collect());
    }
    names
        .iter()
        .map(|name| {
            let found = known.iter().find(|workload| workload.name() == name);
            found
                .cloned()
                .with_context(|| format!("there is no workload `{name}`; `jepsen list` has them"))
        })
        .collect()
}

/// The binary that is tested: the one asked for, or the one beside this program.
pub(super) fn binary(asked: Option<&Path>) -> Result<PathBuf> {
    let path = match asked {
        Some(path) => path.to_owned(),
        None => std::env::current_exe()
            .context("this program's own path is not known")?
            .with_file_name("quorate"),
    };
    ensure!(
        path.is_file(),
        "{} is not there: build it with `cargo build --release`, or name another by --binary",
        path.display()
    );
    path.canonicalize().context("the binary's path has no end")
}

pub(super) fn directory(options: &RunOptions, seed: u64) -> Result<PathBuf> {
    let name = format!(
        "{}-{}-{:08x}",
        judge::stamp(std::time::SystemTime::now()),
        options.nemesis.join("+"),
        seed >> 32
    );
    let dir = options.store.join(name);
    if dir.exists() {
        bail!("{} is there already", dir.display());
    }
    fs::create_dir_all(&dir).with_context(|| format!("{} cannot be made", dir.display()))?;
    dir.canonicalize().context("the run's directory has no end")
}

/// Agents run this very program.
pub(super) fn agent_files(dir: &Path) -> Result<AgentFiles> {
    let lives = dir.join("lives");
    let made = fs::create_dir(&lives).and_then(|()| {
        // Each agent may have a user of its own.
        fs::set_permissions(&lives, fs::Permissions::from_mode(0o1777))
    });
    made.context("a directory for the lives of agents can't be made")?;
    let program = std::env::current_exe().context("this program's own path is not known")?;
    Ok(AgentFiles { program, lives })
}
