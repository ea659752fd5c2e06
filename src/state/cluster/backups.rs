//! Applies the commands about scheduled backups.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{BackupCommand, Outcome},
    model::{BackupDestination, BackupKind, BackupPlan, BackupRecords, BackupReport, Container},
};

impl State {
    pub(super) fn decide_backup(&mut self, command: &BackupCommand) -> Decision {
        match command {
            BackupCommand::Request => Arc::make_mut(&mut self.backups).requested = self.revision,
            BackupCommand::Plan(plan) => self.plan_backups(plan),
            BackupCommand::Report {
                kind,
                location,
                report,
            } => self.record_backup(*kind, location, report),
        }
        Ok(Outcome::Done)
    }

    /// A destination keeps its record as long as its location stays the same.
    fn plan_backups(&mut self, plan: &BackupPlan) {
        let records = Arc::make_mut(&mut self.backups);
        let destinations = plan.targets.iter().map(|(kind, location)| {
            let known = records.destination(*kind).filter(|one| one.location == *location);
            known
                .cloned()
                .unwrap_or_else(|| BackupDestination::new(*kind, location.clone(), self.now))
        });
        records.destinations = destinations.collect();
        records.plan = plan.clone();
    }

    /// Ignores a result that is repeated, that a later one has overtaken, or whose destination was removed.
    fn record_backup(&mut self, kind: BackupKind, location: &str, report: &BackupReport) {
        let mut all = Arc::make_mut(&mut self.backups).destinations.iter_mut();
        let Some(destination) = all.find(|one| one.kind == kind && one.location == location) else {
            return;
        };
        match report {
            BackupReport::Uploading(upload) => destination.upload = Some(upload.clone()),
            BackupReport::Saved(file) if file.revision > destination.attempted() => {
                destination.protected = destination.protected_after(file.revision, file.missing);
                destination.success = Some((**file).clone());
                destination.failures = 0;
                destination.upload = None;
            }
            BackupReport::Failed(failure) if failure.revision > destination.attempted() => {
                destination.failure = Some(failure.clone());
                destination.failures = destination.failures.saturating_add(1);
            }
            BackupReport::Saved(_) | BackupReport::Failed(_) => {}
        }
    }

    /// Brings the next backup forward for a runner that could not join a restored cluster without a new token. The containers of
    /// engines do not count: managers install runners in them.
    pub(crate) fn note_worker_for_backups(&mut self, container: &Container) {
        if container.engine_container.is_none() && !self.backups.destinations.is_empty() {
            Arc::make_mut(&mut self.backups).joined = self.revision;
        }
    }

    /// The results of a lost cluster say nothing about the backups of its successor.
    pub(super) fn forget_backups(&mut self) {
        self.backups = Arc::default();
    }

    pub fn backups(&self) -> &BackupRecords {
        &self.backups
    }
}
