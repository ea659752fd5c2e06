//! The restore of `quorate setup --restore`, which runs `quorate cluster snapshot restore` for the machine's manager.

use std::{path::PathBuf, process::Stdio, time::SystemTime};

use clap::{Args, ValueHint};
use tokio::process::Command;

use super::{
    host::{self, MachineRole, Record, RestoreStep, Service},
    plan::Plan,
    step,
};
use crate::{CliError, model::Timestamp};

/// The options of `setup` for a restore.
#[derive(Debug, Args)]
#[command(next_help_heading = "Restore")]
pub(super) struct RestoreOptions {
    /// Restore the cluster from a backup instead of creating one: a file, a directory, or the URL of an S3 bucket, with the
    /// credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. All of its former managers must be down for good
    #[arg(long = "restore", value_name = "SOURCE", requires = "identity")]
    pub source: Option<String>,
    /// File with the backup key that `quorate setup` printed
    #[arg(long, value_name = "FILE", requires = "source", value_hint = ValueHint::FilePath)]
    identity: Option<PathBuf>,
    /// Use only a backup of the cluster with this id
    #[arg(long, value_name = "ID", requires = "source")]
    cluster: Option<String>,
    /// Minimum time to wait for runners' leases to expire; needed if the fence timeout was increased after the backup
    #[arg(long, value_name = "TIME", requires = "source")]
    wait: Option<String>,
    /// Restore even if something is listening at an old manager's address
    #[arg(long, requires = "source")]
    force: bool,
}

impl RestoreOptions {
    /// Fails if the options do not continue what an earlier run has begun on this machine.
    pub fn check(&self, plan: &Plan, record: Option<&Record>, is_foreground: bool) -> Result<(), CliError> {
        let host = &plan.host;
        let progress = record.and_then(|record| record.restore);
        let is_finished = record.is_some_and(|record| record.ca.is_some());
        let has_manager = host.has_identity(Service::Manager)?;
        let (what, next) = match (&self.source, progress) {
            (None, Some(RestoreStep::Started)) => (
                "a restore on this machine has not finished",
                "repeat it with --restore, or run `quorate leave --local` to start over",
            ),
            (None, _) if !has_manager && host.has_identity(Service::Runner)? => (
                "this machine belonged to a cluster, but its manager's data is gone",
                "add --restore to bring that cluster back from a backup, or run `quorate leave --local` to start over",
            ),
            (None, _) | (Some(_), Some(RestoreStep::Started)) => return Ok(()),
            // A supervisor repeats the command at each boot.
            (Some(_), Some(RestoreStep::Done)) if !is_finished || is_foreground => return Ok(()),
            (Some(_), _) if !has_manager => return Ok(()),
            (Some(_), _) => (
                "this machine already has a cluster, which a restore would replace",
                "omit --restore to keep it, or first run `quorate leave --local --force`, which keeps its data",
            ),
        };
        Err(CliError::local(format!("{what}; nothing was changed"), next))
    }

    /// Fills the manager's data directory from the backup.
    pub async fn run(&self, plan: &mut Plan) -> Result<(), CliError> {
        let (Some(source), Some(identity)) = (&self.source, &self.identity) else {
            return Ok(());
        };
        let begun = plan.record(MachineRole::Founder);
        let record = |step| Record {
            restore: Some(step),
            ..begun.clone()
        };
        plan.host.write_record(&record(RestoreStep::Started))?;
        plan.services.disable(Service::Manager).await?;
        let suffix = format!("incomplete-{}", Timestamp::from(SystemTime::now()).0);
        if let Some(aside) = plan.host.move_aside(Service::Manager, &suffix)? {
            step(&format!(
                "moved an incomplete data directory to {}",
                aside.display()
            ));
        }
        plan.configure_manager()?;
        let (dir, owner) = (
            plan.host.data_dir(Service::Manager)?,
            plan.services.manager_owner(),
        );
        if owner.is_some() && dir.exists() {
            host::give(&dir, (0, 0))?;
        }
        step("restoring the backup");
        let program = std::env::current_exe().unwrap_or("/proc/self/exe".into());
        let mut command = Command::new(program);
        command
            .args(["cluster", "snapshot", "restore", "--new-admin-token", "--config"])
            .arg(plan.host.config_file(Service::Manager))
            .arg("--identity")
            .arg(identity)
            .args(self.cluster.iter().map(|id| format!("--cluster={id}")))
            .args(self.wait.iter().map(|time| format!("--wait={time}")))
            .args(self.force.then_some("--force"))
            .args(["--", source.as_str()])
            .stdout(Stdio::from(std::io::stderr()));
        let status = command.status().await.map_err(|error| {
            CliError::local(
                format!("cannot start the restore: {error}"),
                "run the command again",
            )
        })?;
        if !status.success() {
            return Err(CliError::local(
                "the backup was not restored",
                "fix the cause above, and run the command again",
            ));
        }
        if let Some(owner) = owner {
            host::give(&dir, owner)?;
        }
        plan.host.write_record(&record(RestoreStep::Done))
    }
}
