//! Tells a machine from a copy of it, which has the same ids and keys, so that `leave` on a copy cannot remove the original.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::host::{Host, Service, read_json};
use crate::{
    CliError,
    client::types::{ContainerView, ManagerView},
};

/// The file `start.json`, as `runner::containers::incarnation` writes it.
#[derive(Default, Deserialize)]
struct LastStart {
    number: u64,
    /// Zero once the start has been admitted.
    claim: u64,
}

/// The file `address.json`, as `process::address` writes it.
#[derive(Deserialize)]
struct ManagerAddress {
    address: String,
    is_copy: bool,
}

/// The id of the lock in a runner's directory, as `runner::containers::incarnation` computes it.
fn lock_id(dir: &Path) -> Option<String> {
    let file = fs::metadata(dir.join("lock")).ok()?;
    let hash = Sha256::new()
        .chain_update(fs::read("/proc/sys/kernel/random/boot_id").ok()?)
        .chain_update(file.dev().to_be_bytes())
        .chain_update(file.ino().to_be_bytes())
        .finalize();
    Some(format!("{:016x}", u64::from_be_bytes(*hash.first_chunk()?)))
}

fn is_running(dir: &Path) -> bool {
    fs::File::open(dir.join("lock")).is_ok_and(|file| file.try_lock().is_err())
}

/// Fails unless `runner` and `member` are the ones on this machine.
pub(super) fn check_is_original(
    host: &Host,
    runner: &ContainerView,
    member: Option<&ManagerView>,
) -> Result<(), CliError> {
    let dir = host.data_dir(Service::Runner)?;
    let start: LastStart = read_json(&dir.join("start.json")).unwrap_or_default();
    let manager = read_json::<ManagerAddress>(&host.data_dir(Service::Manager)?.join("address.json"));
    let is_here = match &runner.start_lock {
        Some(lock) => lock_id(&dir).as_ref() == Some(lock),
        // The runner has not reported a lock.
        None => start.claim == 0 && is_running(&dir),
    };
    // A copy that boots while its original is off has the latest runner, but the cluster does not accept its manager's address.
    let is_registered_elsewhere = |own: &ManagerAddress| member.is_some_and(|one| one.session != own.address);
    let evidence = if manager.as_ref().is_ok_and(|manager| manager.is_copy) {
        "its manager was found on another machine"
    } else if manager.as_ref().is_ok_and(is_registered_elsewhere) {
        "its manager is registered at another address"
    } else if start.number < runner.start_number {
        "its runner has started elsewhere since"
    } else if runner.manager.is_some() && !is_here {
        "its runner is connected from elsewhere"
    } else if runner.cloned.is_some() && start.claim != 0 {
        "the cluster has not admitted the runner here"
    } else {
        return Ok(());
    };
    let name = &runner.name;
    Err(CliError::local(
        format!("this machine seems to be a copy of `{name}`: {evidence}; nothing was changed"),
        format!(
            "run `sudo quorate leave --local` to reset only this machine; `quorate leave {name}` removes the original"
        ),
    ))
}
