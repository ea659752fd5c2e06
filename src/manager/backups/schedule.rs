//! The leader's loop: publishes the plan, makes the backups that are due, and records their results.
//!
//! Nothing is recorded for an attempt that is interrupted, so the next leader finds the backup still due. If a leader dies between
//! storing a backup and recording it, there is one backup more.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::join;
use metrics::gauge;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, info, warn};

use super::{Caller, Snapshots, snapshot::Snapshot};
use crate::{
    backup_store::{BackupName, Bucket, Retention, S3Access, SaveError, Written, directory},
    blobs::Blobs,
    command::{BackupCommand, ClusterCommand, Command, ControllerKind, Principal},
    config::{BackupsConfig, ManagerConfig},
    consensus::{Consensus, DEADLINE},
    model::{
        BackupDestination, BackupFailure, BackupFile, BackupKind, BackupPlan, BackupReport, BackupUpload,
        Revision, Suspended, Timestamp, error_chain, text::sanitize,
    },
    security::{Keyring, backup::Seal},
    state::State,
    telemetry::{BACKUP_AGE, BACKUP_FAILURES, BACKUP_INTERVAL},
};

const TICK: Duration = Duration::from_millis(500);

/// How long new settings wait for the abort of an upload that used the old ones.
const ABORT: Duration = Duration::from_secs(5);

const MAX_REASON_CHARS: usize = 500;

/// Pruning stops after S3 has refused this many deletions.
const MAX_REFUSED_DELETIONS: usize = 100;

/// Makes the scheduled backups while this manager leads.
pub struct Scheduler {
    pub consensus: Consensus,
    pub keyring: Arc<Keyring>,
    pub blobs: Arc<Blobs>,
    pub settings: watch::Receiver<Arc<ManagerConfig>>,
}

/// An open destination.
enum Store {
    Directory(PathBuf),
    S3(Box<Bucket>),
}

impl Scheduler {
    /// Runs until it is dropped.
    pub async fn run(self) {
        join(self.lead(), self.export_metrics()).await;
    }

    /// Restarts the schedule, and cancels a running backup, whenever the leadership or the backup settings change.
    async fn lead(&self) {
        let (mut leadership, mut settings) = (self.consensus.watch_leadership(), self.settings.clone());
        let mut reconfigured = 0;
        while leadership.wait_for(Option::is_some).await.is_ok() {
            let config = settings.borrow_and_update().clone();
            let changed = async {
                settings
                    .wait_for(|now| now.backups != config.backups)
                    .await
                    .is_ok()
            };
            let has_new_settings = tokio::select! {
                biased;
                _ = leadership.changed() => false,
                true = changed => true,
                () = self.follow(&config, reconfigured) => false,
            };
            if has_new_settings {
                reconfigured = self.consensus.state().revision();
                // After a change of the bucket, no later attempt could do this.
                let _ = timeout(ABORT, self.abort_recorded_upload(&config.backups)).await;
            }
        }
    }

    /// A destination that last failed before the revision `reconfigured`, or before a change of the cluster's settings, is retried
    /// without a delay.
    async fn follow(&self, config: &ManagerConfig, reconfigured: Revision) {
        loop {
            for kind in BackupKind::ALL {
                let state = self.consensus.state();
                if state.cluster_id().is_none() {
                    break;
                }
                let (records, plan) = (state.backups(), plan_of(&config.backups, &state));
                if plan != records.plan {
                    // The settings follow the state with a short delay. If they are about to change, that cancels this plan.
                    sleep(TICK).await;
                    self.propose(BackupCommand::Plan(plan)).await;
                } else if let Some(destination) = records.destination(kind)
                    && (records.is_due(destination, signing_ca(&state), now())
                        || (destination.failures > 0
                            && destination.attempted() < reconfigured.max(state.settings().version)))
                {
                    Box::pin(self.attempt(config, &state, destination)).await;
                }
            }
            sleep(TICK).await;
        }
    }

    async fn attempt(&self, config: &ManagerConfig, state: &State, destination: &BackupDestination) {
        let snapshots = Snapshots {
            consensus: &self.consensus,
            keyring: &self.keyring,
            blobs: &self.blobs,
        };
        let snapshot = match snapshots.take(state, Caller::Scheduler) {
            Ok(snapshot) => snapshot,
            Err(busy) => return debug!(%busy, "a backup is due, and has to wait"),
        };
        let kind = destination.kind;
        let report = match self.save(config, state, destination, snapshot).await {
            Ok(file) => {
                info!(destination = %kind, file = %file.path, bytes = file.bytes, "saved a backup");
                BackupReport::Saved(Box::new(file))
            }
            Err(error) => {
                let reason = sanitize(&error_chain(&error), MAX_REASON_CHARS);
                warn!(destination = %kind, error = %reason, "a backup failed, and will be retried");
                BackupReport::Failed(BackupFailure {
                    at: now(),
                    revision: state.revision(),
                    manager: self.consensus.id(),
                    reason,
                })
            }
        };
        self.report(destination, report).await;
    }

    async fn save(
        &self,
        config: &ManagerConfig,
        state: &State,
        destination: &BackupDestination,
        snapshot: Snapshot,
    ) -> Result<BackupFile, SaveError> {
        let (backups, at) = (&config.backups, now());
        // The default directory belongs to this manager's data directory, so the original does not use it.
        let is_shared = destination.kind == BackupKind::S3 || backups.dir.is_some();
        if is_shared && state.settings().suspends(Suspended::Backups) {
            return Err(SaveError::Suspended);
        }
        let name = BackupName::new(at, state.cluster_id().unwrap_or_default(), state.revision());
        let seal = Seal::for_recipients(&backups.recipients)?;
        let access = S3Access::of_settings(&backups.s3).filter(|_| destination.kind == BackupKind::S3);
        let (written, path, store) = match access {
            Some(access) => {
                let bucket = Box::new(Bucket::open(&access).await?);
                let written = self.upload(&bucket, destination, &name, snapshot, seal).await?;
                (written, format!("{}/{name}", access.url), Store::S3(bucket))
            }
            None => {
                let dir = backups.directory(&config.data_dir);
                let written = directory::save(&dir, &name, snapshot, seal).await?;
                let path = dir.join(name.to_string()).display().to_string();
                (written, path, Store::Directory(dir))
            }
        };
        for warning in written.manifest.warnings() {
            warn!("{warning}");
        }
        let missing = written.manifest.missing.len() as u64;
        let retention = Retention {
            keep: backups.keep as usize,
            every: backups.every,
            protected: destination.protected_after(state.revision(), missing),
        };
        let prune_error = store.prune(&retention, &name).await.err();
        let prune_error = prune_error.map(|error| sanitize(&error_chain(&error), MAX_REASON_CHARS));
        Ok(BackupFile {
            at,
            revision: state.revision(),
            manager: self.consensus.id(),
            path,
            bytes: written.file.bytes,
            ca: signing_ca(state),
            recipients: state.backups().plan.recipients,
            missing,
            prune_error,
        })
    }

    /// Records the upload before its first part is sent, so that any later leader can abort it.
    async fn upload(
        &self,
        bucket: &Bucket,
        destination: &BackupDestination,
        name: &BackupName,
        snapshot: Snapshot,
        seal: Seal,
    ) -> Result<Written, SaveError> {
        // During an outage this fails first, so the record of an interrupted upload stays until S3 is back.
        let upload = bucket.begin(name.to_string()).await?;
        // A server that refuses to abort must not prevent all further backups.
        if let Some(interrupted) = &destination.upload
            && let Err(error) = bucket.abort(interrupted).await
        {
            warn!(%error, name = %interrupted.name, "an unfinished upload stays in the bucket");
        }
        self.report(destination, BackupReport::Uploading(upload.clone()))
            .await;
        let written = bucket.upload(&upload, snapshot, seal).await;
        if written.is_err() {
            abort_once(bucket, &upload).await;
        }
        written
    }

    async fn abort_recorded_upload(&self, config: &BackupsConfig) {
        let state = self.consensus.state();
        if let Some(destination) = state.backups().destination(BackupKind::S3)
            && let Some(upload) = &destination.upload
            && let Some(access) = S3Access::of_settings(&config.s3)
            && let Ok(bucket) = Bucket::open(&access).await
        {
            abort_once(&bucket, upload).await;
        }
    }

    async fn report(&self, destination: &BackupDestination, report: BackupReport) {
        self.propose(BackupCommand::Report {
            kind: destination.kind,
            location: destination.location.clone(),
            report,
        })
        .await;
    }

    /// Repeats a command until this manager has applied it. Losing the leadership cancels that.
    async fn propose(&self, command: BackupCommand) {
        let command = Command::Cluster(ClusterCommand::Backup(command));
        loop {
            let by = Principal::Loop(ControllerKind::Backup);
            if let Ok(reply) = self.consensus.propose(by, None, command.clone()).await {
                let applied = self.consensus.at_least(reply.revision, Instant::now() + DEADLINE);
                if applied.await.is_ok() {
                    return;
                }
            }
            sleep(TICK).await;
        }
    }

    /// Every manager exports the same values, and zeros for a destination that is not configured.
    async fn export_metrics(&self) {
        loop {
            for kind in BackupKind::ALL {
                let state = self.consensus.objects();
                let records = state.backups();
                let values = records.destination(kind).map(|one| {
                    [
                        one.age(now()).as_secs_f64(),
                        records.plan.every.as_secs_f64(),
                        f64::from(one.failures),
                    ]
                });
                let names = [BACKUP_AGE, BACKUP_INTERVAL, BACKUP_FAILURES];
                for (name, value) in names.into_iter().zip(values.unwrap_or_default()) {
                    gauge!(name, "destination" => kind.to_string()).set(value);
                }
            }
            sleep(TICK).await;
        }
    }
}

impl Store {
    /// Deletes the expired backups, and returns the first error. One that is locked does not prevent the deletion of the others.
    async fn prune(&self, retention: &Retention, saved: &BackupName) -> Result<(), SaveError> {
        let mut errors: Vec<SaveError> = Vec::new();
        match self {
            Self::Directory(dir) => {
                let failed = |error| SaveError::Directory(dir.clone(), error);
                for name in retention.expired(saved, directory::list(dir).await.map_err(failed)?) {
                    let removed = tokio::fs::remove_file(dir.join(name.to_string())).await;
                    errors.extend(removed.map_err(failed).err());
                }
            }
            // A key that may not delete does not have to list either.
            Self::S3(_) if retention.keep == 0 => {}
            Self::S3(bucket) => {
                // The oldest come first, because their locks end first.
                for name in retention.expired(saved, bucket.list().await?).into_iter().rev() {
                    match bucket.delete(&name.to_string()).await {
                        Err(error) if error.is_temporary() || errors.len() >= MAX_REFUSED_DELETIONS => {
                            return Err(error.into());
                        }
                        deleted => errors.extend(deleted.err().map(SaveError::from)),
                    }
                }
            }
        }
        errors.into_iter().next().map_or(Ok(()), Err)
    }
}

async fn abort_once(bucket: &Bucket, upload: &BackupUpload) {
    if let Err(error) = bucket.abort(upload).await {
        debug!(%error, "cannot abort an upload now; the next attempt tries again");
    }
}

fn plan_of(config: &BackupsConfig, state: &State) -> BackupPlan {
    let request = state.backups().requested;
    if config.recipients.is_empty() {
        return BackupPlan {
            request,
            ..BackupPlan::default()
        };
    }
    // The default directory can differ between managers, and is still one destination.
    let dir = config.dir.as_ref().map(|dir| dir.display().to_string());
    let dir = dir.unwrap_or_else(|| "DATA_DIR-backups".into());
    let directory = config.local.then_some((BackupKind::Directory, dir));
    let s3 = S3Access::of_settings(&config.s3).map(|access| (BackupKind::S3, access.url.to_string()));
    BackupPlan {
        every: config.every,
        recipients: crc32fast::hash(config.recipients.concat().as_bytes()),
        targets: directory.into_iter().chain(s3).collect(),
        request,
    }
}

fn signing_ca(state: &State) -> [u8; 32] {
    state.authority().cas.last().map_or([0; 32], |ca| ca.fingerprint)
}

fn now() -> Timestamp {
    SystemTime::now().into()
}
