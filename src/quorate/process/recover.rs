//! `quorate cluster recover` and `quorate cluster snapshot restore`, from their arguments to their exit codes.

use std::{path::Path, sync::Arc, time::Duration};

use tokio::runtime::Builder;

use super::{args, block_on, end};
use crate::{
    backup_store::{Source, SourceError},
    config::ManagerConfig,
    node::{Recovery, RecoveryError, Restore, RestoreError},
    security,
    security::backup::Key,
};

/// Makes a cluster of the manager in `dir` if `agrees` does, which is told what will happen; gives the exit code. It
/// waits for the fence before, and for `wait` at least.
pub fn recover(dir: &Path, force: bool, wait: Duration, agrees: impl FnOnce(&str) -> bool) -> u8 {
    recover_with(dir, force, wait, false, agrees)
}

/// As [`recover`], with the choice of [`Recovery::keep_running`].
pub fn recover_with(
    dir: &Path,
    force: bool,
    wait: Duration,
    keep_running: bool,
    agrees: impl FnOnce(&str) -> bool,
) -> u8 {
    block_on(Builder::new_current_thread(), async {
        let recovered = ask_and_recover(dir, force, wait, keep_running, agrees).await;
        Ok(recovered.unwrap_or_else(|error| end::failed(&error, end::FAILED)))
    })
}

async fn ask_and_recover(
    dir: &Path,
    force: bool,
    wait: Duration,
    keep_running: bool,
    agrees: impl FnOnce(&str) -> bool,
) -> Result<u8, RecoveryError> {
    let recovery = Recovery::prepare(dir, force, Arc::new(end::halt)).await?;
    let (id, revision) = (recovery.id, recovery.revision());
    let others: Vec<_> = recovery.others().iter().map(ToString::to_string).collect();
    let others = others.join(", ");
    if !agrees(&format!(
        "Manager {id} will be the only manager of a new cluster. Changes after revision {revision} will be lost. \
         These managers will be removed, and must never be started again: {others}."
    )) {
        end::say("cancelled: answer `y` or pass --yes to confirm");
        return Ok(end::FAILED);
    }
    let wait = wait.max(recovery.fence());
    end::say(&format!(
        "waiting {wait:?} for the leases of the lost cluster to expire"
    ));
    let cluster = recovery.keep_running(keep_running).carry_out(wait).await?;
    println!(
        "manager {id} is the only manager of cluster {cluster}, with all changes up to revision {revision}"
    );
    println!("next: move the data of the other managers ({others}) aside, start this one, and join new ones");
    Ok(end::OK)
}

/// What is to be restored, and where.
pub struct Restoring<'a> {
    /// The backup file, or a directory or S3 URL whose newest backup is used.
    pub file: &'a Path,
    /// What opens it.
    pub key: Key,
    /// The configuration file of the new manager.
    pub config: Option<&'a Path>,
    /// More of its keys, as `KEY=VALUE`.
    pub set: &'a [String],
    /// Its data directory, in place of the configuration's.
    pub data_dir: Option<&'a Path>,
    /// The cluster that the backup has to be of.
    pub cluster: Option<&'a str>,
    /// Whether it does not matter who listens where the old managers were.
    pub force: bool,
    /// How long to wait for leases to end, at least.
    pub wait: Duration,
    /// See [`Restore::keep_running`].
    pub keep_running: bool,
    /// Whether to add an admin token, and write it to the data directory.
    pub new_admin_token: bool,
}

/// Makes a cluster of a backup if `agrees` does, which is told what will happen; gives the exit code.
pub fn restore(asked: Restoring<'_>, agrees: impl FnOnce(&str) -> bool) -> u8 {
    let data_dir = asked.data_dir.map(|dir| dir.to_string_lossy());
    let sources = args::sources(asked.config, asked.set).flag("--data-dir", "data_dir", data_dir);
    let config = match sources.load::<ManagerConfig>() {
        Ok(config) => config,
        Err(error) => return end::failed(&error, end::USAGE),
    };
    security::install_crypto();
    block_on(Builder::new_current_thread(), async {
        let restored = ask_and_restore(&config, asked, agrees).await;
        Ok(restored.unwrap_or_else(|error| end::failed(&error, end::FAILED)))
    })
}

async fn ask_and_restore(
    config: &ManagerConfig,
    asked: Restoring<'_>,
    agrees: impl FnOnce(&str) -> bool,
) -> Result<u8, RestoreError> {
    Restore::check_empty(&config.data_dir)?;
    // The temporary directory may be too small for a download.
    let source = match Source::find(asked.file, asked.cluster, &config.data_dir, end::say).await {
        Ok(source) => source,
        Err(error @ SourceError::Usage(_)) => return Ok(end::failed(&error, end::USAGE)),
        Err(error) => return Ok(end::failed(&error, end::FAILED)),
    };
    let restore = Restore::prepare(config, (&source.path, asked.key), asked.cluster, asked.force).await?;
    for warning in restore.manifest.warnings() {
        end::say(&warning);
    }
    let (old, revision) = (&restore.manifest.cluster_id, restore.manifest.revision);
    if !agrees(&format!(
        "The manager in {} will be the only manager of a new cluster. Changes to cluster {old} after revision {revision} \
         will be lost. The old cluster's managers must never be started again.",
        config.data_dir.display()
    )) {
        end::say("cancelled: answer `y` or pass --yes to confirm");
        return Ok(end::FAILED);
    }
    let wait = asked.wait.max(restore.fence());
    end::say(&format!(
        "waiting {wait:?} for the leases of the old cluster to expire"
    ));
    let restore = restore
        .keep_running(asked.keep_running)
        .new_admin_token(asked.new_admin_token);
    let (cluster, id) = restore.carry_out(wait, Arc::new(end::halt)).await?;
    println!(
        "manager {id} is the only manager of cluster {cluster}, with all changes up to revision {revision}"
    );
    println!("next: start this manager with the same configuration, and join new managers");
    println!(
        "it does not write to the original's bucket and other destinations: {}",
        crate::model::TO_RESUME
    );
    Ok(end::OK)
}
