//! `quorate backup`: shows scheduled backups, starts one, and adds an S3 bucket.

use std::{collections::BTreeMap, time::Duration};

use clap::{Args, Subcommand};
use indicatif::ProgressBar;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    CliError, Context,
    backup_store::{Bucket, S3Access},
    client::{
        Client,
        types::{BackupDestinationView, BackupStatus},
    },
    model::{BackupKind, Revision},
    output::{Row, age, bytes, or_dash, print_lines},
};

const POLL: Duration = Duration::from_millis(250);

/// How long the managers may be unavailable while a command waits for a backup.
const OUTAGE: Duration = Duration::from_secs(30);

/// How long this machine tries the bucket before it leaves that to the leader.
const PROBE: Duration = Duration::from_secs(5);

const TURN_ON: &str = "create a key with `age-keygen -o backup.key`, and run `quorate cluster settings backups.recipients=age1…`";

const S3_KEYS: [&str; 4] = [
    "backups.s3.url",
    "backups.s3.region",
    "backups.s3.access_key",
    "backups.s3.secret_key",
];

/// The subcommands of `quorate backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Show the last backup and the last error of each destination
    #[command(visible_alias = "ls")]
    Status,
    /// Back up to every destination now, and wait until the backups are verified (requires the admin role)
    Now,
    /// Also send backups to an S3 bucket, and wait until the first one is verified there (requires the admin role). The
    /// credentials are read from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and stored in the cluster
    S3(S3Args),
}

/// The arguments of `quorate backup s3`.
#[derive(Debug, Args)]
pub struct S3Args {
    /// `s3://BUCKET/PREFIX` for AWS, or `https://HOST[:PORT]/BUCKET/PREFIX` for another server; the bucket must exist
    #[arg(required_unless_present = "remove")]
    url: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// Stop sending backups to S3, and forget the credentials; the backups in the bucket stay
    #[arg(long, conflicts_with_all = ["url", "region"])]
    remove: bool,
}

impl Row for BackupDestinationView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["DESTINATION", "AGE", "SIZE", "MANAGER", "FILE", "PROBLEM"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let file = self.last_success.as_ref();
        vec![
            self.kind.to_string(),
            or_dash(file.map(|file| age(file.at))),
            or_dash(file.map(|file| bytes(file.bytes))),
            or_dash(file.map(|file| file.manager)),
            or_dash(file.map(|file| &file.file)),
            or_dash(self.problem.as_ref()),
        ]
    }
}

/// The lines about backups in `cluster status`.
pub(super) fn summary(status: &BackupStatus) -> String {
    let lines = status.destinations.iter().map(|one| {
        let last = one.last_success.as_ref();
        let last = last.map_or_else(|| "none yet".into(), |file| format!("{} ago", age(file.at)));
        let problem = one.problem.as_ref().map(|problem| format!("; {problem}"));
        format!(
            "last backup ({}): {last}{}\n",
            one.kind,
            problem.unwrap_or_default()
        )
    });
    let lines: String = lines.collect();
    if lines.is_empty() { lines } else { lines + "\n" }
}

pub(crate) async fn run(context: &Context, verb: BackupCommand) -> Result<(), CliError> {
    let Context { client, output } = context;
    match verb {
        BackupCommand::Status => {
            let status = client.backups().await?;
            if status.destinations.is_empty() && output.is_table() {
                return print_lines(&format!("backups are off; {TURN_ON}\n"));
            }
            output.rows(&status.destinations, &status)
        }
        BackupCommand::Now => {
            let status = back_up(client).await?;
            output.rows(&status.destinations, &status)?;
            status
                .destinations
                .iter()
                .try_for_each(|one| succeeded(one, "fix the cause; the leader retries by itself"))
        }
        BackupCommand::S3(S3Args {
            url: Some(url),
            region,
            ..
        }) => add_s3(context, &url, region).await,
        BackupCommand::S3(_) => {
            let unset = S3_KEYS.map(|key| (key.to_owned(), None));
            let changed = client.change_settings(BTreeMap::from(unset)).await?;
            output.changed("backups are no longer sent to S3", &changed)
        }
    }
}

async fn add_s3(context: &Context, url: &str, region: Option<String>) -> Result<(), CliError> {
    let Context { client, output } = context;
    let access = S3Access::of_environment(url);
    let mut access = access.map_err(|why| CliError::usage(why, "see `quorate backup s3 --help`"))?;
    if access.session_token.is_some() {
        return Err(CliError::usage(
            "AWS_SESSION_TOKEN is set, and temporary credentials would expire",
            "create a permanent access key for the bucket, and unset AWS_SESSION_TOKEN",
        ));
    }
    access.region = region.unwrap_or(access.region);
    if !has_recipients(client).await? {
        return Err(backups_are_off());
    }
    // This catches typing errors. Other errors may be specific to this machine, so they are left to the manager.
    let probe = timeout(PROBE, async { Bucket::open(&access).await?.probe().await });
    if let Ok(Err(error)) = probe.await
        && error.is_misconfiguration()
    {
        return Err(CliError::local(
            error.to_string(),
            "correct that and run the command again; no setting was changed",
        ));
    }
    let url = access.url.to_string();
    let values = [
        &*url,
        &*access.region,
        &*access.access_key,
        access.secret_key.expose(),
    ];
    let changes = S3_KEYS.into_iter().zip(values);
    let changes = changes.map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
    let changed = client.change_settings(changes.collect()).await;
    changed.map_err(|error| match error.code() == Some("target_unreachable") {
        true => CliError::local(
            error.to_string(),
            "correct that and run the command again; backups still go to the previous bucket",
        ),
        false => CliError::from(error),
    })?;

    let status = back_up(client).await?;
    output.rows(&status.destinations, &status)?;
    let mut all = status.destinations.iter();
    match all.find(|one| one.kind == BackupKind::S3 && one.location == url) {
        Some(s3) => succeeded(
            s3,
            "the settings are stored, and the leader keeps retrying; run this command again to correct them, or with --remove",
        ),
        None => Err(CliError::local(
            format!("the settings are stored, but the leader does not send backups to {url}"),
            "remove `backups.s3` from the managers' configuration files, which override the cluster's settings",
        )),
    }
}

/// Whether recipients are set, in the leader's own configuration or in the cluster.
async fn has_recipients(client: &Client) -> Result<bool, CliError> {
    let stored = client.settings().await?.values.remove("backups.recipients");
    Ok(stored.is_some_and(|keys| keys.contains("age1")) || !client.backups().await?.destinations.is_empty())
}

fn backups_are_off() -> CliError {
    CliError::local("backups are off, because `backups.recipients` is empty", TURN_ON)
}

/// Requests a backup, and returns the status once every destination has a result.
async fn back_up(client: &Client) -> Result<BackupStatus, CliError> {
    let request = client.request_backup().await?.revision;
    let spinner = ProgressBar::new_spinner().with_message("backing up; this continues if you interrupt it");
    let mut answered = Instant::now();
    let status = loop {
        match client.backups().await {
            Ok(status) if has_results(&status, request) => break status,
            Ok(_) => answered = Instant::now(),
            Err(error) if error.is_passing() && answered.elapsed() < OUTAGE => {}
            Err(error) => {
                spinner.finish_and_clear();
                return Err(CliError::local(
                    format!("the backup was requested, but its result is not known: {error}"),
                    "run `quorate backup status` later",
                ));
            }
        }
        spinner.tick();
        sleep(POLL).await;
    };
    spinner.finish_and_clear();
    if status.destinations.is_empty() {
        return Err(backups_are_off());
    }
    Ok(status)
}

fn has_results(status: &BackupStatus, request: Revision) -> bool {
    let has_result = |one: &BackupDestinationView| {
        let saved = one.last_success.as_ref().map(|file| file.revision);
        let failed = one.last_failure.as_ref().map(|failure| failure.revision);
        saved.max(failed) >= Some(request)
    };
    status.request >= request && status.destinations.iter().all(has_result)
}

fn succeeded(destination: &BackupDestinationView, next: &str) -> Result<(), CliError> {
    match &destination.last_failure {
        Some(failure) if destination.failures > 0 => Err(CliError::local(
            format!(
                "the backup to {} failed: {}",
                destination.location, failure.reason
            ),
            next,
        )),
        _ => Ok(()),
    }
}
