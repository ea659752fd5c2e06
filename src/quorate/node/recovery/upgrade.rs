//! `quorate cluster upgrade-data`: writes today's data directories for the managers of a cluster of release `0d13ebb`.
//!
//! The old directories are only read. The new ones are built in a hidden directory, read back, and then published by one
//! rename. A crash therefore leaves all of them or none, and the next run discards the unfinished work.

use std::{
    ffi::OsString,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use crate::{
    consensus::{Fatal, RecoveredState, Stores},
    legacy::{self, Converted, OldManager},
    model::{ManagerId, Revision},
    node::access::identity,
    security::{Keyring, MANAGER_CERT_FILE, MANAGER_KEY_FILE, files},
    state::State,
};

/// Why no data directories were written. The old ones are unchanged in every case.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// The target exists.
    #[error("{} already exists; set --to to a directory that does not exist yet", .0.display())]
    Exists(PathBuf),
    /// The target is inside a directory that must not change.
    #[error("{} is inside an old data directory; set --to to a directory outside it", .0.display())]
    Inside(PathBuf),
    /// The old directories are unreadable or incomplete.
    #[error("cannot convert the old data directories of the managers")]
    Read(#[source] io::Error),
    /// The new directories could not be written, or did not read back as written.
    #[error("cannot write the new data directories for `quorate cluster upgrade-data`")]
    Write(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The result of an upgrade.
#[derive(Debug)]
pub struct Upgraded {
    /// The state that all new directories hold.
    pub state: State,
    /// The last revision of the old cluster.
    pub revision: Revision,
    /// Each manager's old and new directory.
    pub dirs: Vec<(ManagerId, PathBuf, PathBuf)>,
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> UpgradeError {
    UpgradeError::Write(error.into())
}

/// Converts the stopped managers in `old` into `to/manager-ID`. They must be all members but the `lost` ones. Blocks.
///
/// # Errors
/// [`UpgradeError`]. The command can be repeated.
pub async fn upgrade_data(
    old: &[PathBuf],
    lost: &[ManagerId],
    to: &Path,
    fatal: Fatal,
) -> Result<Upgraded, UpgradeError> {
    let managers: io::Result<Vec<_>> = old.iter().map(|dir| OldManager::lock(dir)).collect();
    let managers = managers.map_err(UpgradeError::Read)?;
    let (parent, staging) = staging_for(to, old)?;
    if staging.exists() {
        fs::remove_dir_all(&staging).map_err(failed)?;
    }
    files::make_dir(&staging).map_err(failed)?;
    let built = build(&managers, lost, &staging, fatal).await;
    let (state, revision) = built.inspect_err(|_| drop(fs::remove_dir_all(&staging)))?;
    fs::rename(&staging, to).map_err(failed)?;
    File::open(parent)
        .and_then(|dir| dir.sync_all())
        .map_err(failed)?;
    let dirs = managers
        .into_iter()
        .map(|old| (old.id, old.dir, dir_of(to, old.id)));
    Ok(Upgraded {
        revision,
        state,
        dirs: dirs.collect(),
    })
}

fn dir_of(root: &Path, id: ManagerId) -> PathBuf {
    root.join(format!("manager-{id}"))
}

/// The parent of `to`, and the hidden directory in it that becomes `to`.
fn staging_for(to: &Path, old: &[PathBuf]) -> Result<(PathBuf, PathBuf), UpgradeError> {
    let absolute = std::path::absolute(to).map_err(failed)?;
    let (Some(parent), Some(name), false) = (absolute.parent(), absolute.file_name(), to.exists()) else {
        return Err(UpgradeError::Exists(to.to_owned()));
    };
    let parent = parent
        .canonicalize()
        .map_err(|error| failed(format!("{}: {error}", parent.display())))?;
    if old
        .iter()
        .flat_map(fs::canonicalize)
        .any(|dir| parent.starts_with(dir))
    {
        return Err(UpgradeError::Inside(to.to_owned()));
    }
    let hidden = OsString::from_iter([".".as_ref(), name, ".unfinished-upgrade".as_ref()]);
    let staging = parent.join(hidden);
    Ok((parent, staging))
}

/// Returns the new state, and the last revision of the old cluster.
async fn build(
    managers: &[OldManager],
    lost: &[ManagerId],
    root: &Path,
    fatal: Fatal,
) -> Result<(State, Revision), UpgradeError> {
    let mut cluster = legacy::convert(managers, lost, root).map_err(UpgradeError::Read)?;
    // The conversion counts as one entry.
    let revision = cluster.state.revision() - 1;
    cluster.state.raise_to_floor();
    cluster.state.check().map_err(failed)?;
    for manager in managers {
        let dir = dir_of(root, manager.id);
        write(&cluster, manager, &dir, fatal.clone()).await?;
        verify(&cluster, manager.id, &dir, fatal.clone()).await?;
    }
    File::open(root).and_then(|dir| dir.sync_all()).map_err(failed)?;
    Ok((cluster.state, revision))
}

async fn write(cluster: &Converted, old: &OldManager, dir: &Path, fatal: Fatal) -> Result<(), UpgradeError> {
    files::make_dir(dir).map_err(failed)?;
    // The conversion has checked that each directory is a member's.
    identity::restored(dir, old.id, &cluster.members[&old.id]).map_err(failed)?;
    let tls = identity::tls_dir(dir);
    Keyring::create(&tls, &cluster.ca).map_err(failed)?;
    for name in [MANAGER_KEY_FILE, MANAGER_CERT_FILE] {
        // A manager replaces a key or certificate that is missing.
        if let Ok(content) = fs::read(identity::tls_dir(&old.dir).join(name)) {
            files::write(&tls.join(name), &content, files::Access::Secret).map_err(failed)?;
        }
    }
    let stores = Stores::open(dir, fatal).await.map_err(failed)?;
    let (voters, members) = (cluster.voters.clone(), cluster.members.clone());
    stores
        .seed(old.id, cluster.state.clone(), voters, members)
        .await
        .map_err(failed)
}

/// Opens `dir` as a manager does, and compares it with what was to be written.
async fn verify(cluster: &Converted, id: ManagerId, dir: &Path, fatal: Fatal) -> Result<(), UpgradeError> {
    let (found, keyring) = identity::manager_of(dir).map_err(failed)?;
    let stores = Stores::open(dir, fatal).await.map_err(failed)?;
    let log = stores.log.clone();
    let read = RecoveredState::read(stores).await.map_err(failed)?;
    log.close().await;
    read.state.check().map_err(failed)?;
    let same = found == id
        && keyring.ca().fingerprint() == cluster.ca.fingerprint()
        && read.members == cluster.members
        && bytes_of(&read.state)? == bytes_of(&cluster.state)?;
    if !same {
        return Err(failed(format!(
            "the converted data of manager {id} failed verification: reading it back gave different data"
        )));
    }
    Ok(())
}

fn bytes_of(state: &State) -> Result<Vec<u8>, UpgradeError> {
    let mut bytes = Vec::new();
    state.write_to(&mut bytes).map_err(failed)?;
    Ok(bytes)
}
