//! Runs a project's `release` command as a job, with the new code, before any of its agents is changed.
//!
//! A job that has succeeded is removed. One that has failed stays for its log, until the next deployment runs it again.
//!
//! The job has its own copy of the code. If the command migrates an SQLite file there, no agent would see the result, so each
//! replica then runs the command again before it starts.

use std::time::Duration;

use tokio::time::Instant;

use super::{DeployArgs, details::Details, startup};
use crate::{
    CliError,
    agents::{find, goal::Goal, job, wait},
    client::{AgentAction, Client, Condition, LogFilter, types::AgentView},
    model::{AgentKind, AgentSpec, OutputSource},
    project::drafts::{
        Draft,
        release::{REPORT, Release, is_repeated_by, own_command},
    },
};

const POLL: Duration = Duration::from_millis(50);

/// How many of the job's last lines are searched for the report. Standard error may be logged after it.
const LAST_LINES: u64 = 1_000;

impl Release {
    /// Assumes the result of the last run, so that an unchanged project gives unchanged specs.
    pub async fn recall(&self, client: &Client, drafts: Vec<&mut Draft>) -> Result<(), CliError> {
        for Draft { spec, .. } in drafts {
            let agent = find(client, &spec.name).await?;
            self.set_repeated(spec, agent.is_some_and(|agent| is_repeated_by(&agent.spec)));
        }
        Ok(())
    }

    /// Runs the job, and makes the agents repeat the command if they need its files.
    pub async fn run(
        &self,
        client: &Client,
        drafts: Vec<&mut Draft>,
        args: &DeployArgs,
    ) -> Result<(), CliError> {
        let Some(is_local) = run_job(client, &self.job, args).await? else {
            eprintln!(
                "warning: cannot tell whether the release command changed an SQLite file, which the agents would not see; the \
                 check needs `find`, `md5sum` and the job's log"
            );
            return Ok(());
        };
        let is_kept = drafts
            .first()
            .is_some_and(|draft| draft.spec.keeps_code() || !draft.spec.kept_files().is_empty());
        for Draft { spec, .. } in drafts {
            if is_local && own_command(spec).0.is_empty() {
                return Err(CliError::local(
                    format!(
                        "the release command changed a database file that agent {} would not see, so no agent was changed",
                        spec.name
                    ),
                    "use a database server, or run the command from the image's entry point and remove `release`",
                ));
            }
            self.set_repeated(spec, is_local);
        }
        if is_local && is_kept {
            eprintln!("each replica has its own database, so it repeats the release command when it starts");
        } else if is_local {
            eprintln!(
                "warning: each replica has its own copy of that database, so it repeats the release command when it starts, and \
                 loses the data when it is updated or moved; to keep the data, pass --keep-files, or use a `VOLUME` with a Dockerfile"
            );
        }
        Ok(())
    }
}

async fn has_changed_database(client: &Client, job: &AgentSpec) -> Result<Option<bool>, CliError> {
    let filter = LogFilter {
        replica: Some(1),
        tail: Some(LAST_LINES),
        ..LogFilter::default()
    };
    let mut log = client.agent_logs(&job.name, filter).await?;
    while let Some(line) = log.next().await? {
        if line.source != OutputSource::Note
            && let Some((_, what)) = line.text.split_once(REPORT)
        {
            return Ok(Some(what.starts_with("a ")));
        }
    }
    Ok(None)
}

/// Returns whether the job changed a database in its working directory, if that is known.
async fn run_job(client: &Client, spec: &AgentSpec, args: &DeployArgs) -> Result<Option<bool>, CliError> {
    let name = &spec.name;
    let earlier = find(client, name).await?;
    let is_ours = |job: &AgentView| {
        job.spec.kind == AgentKind::Job && (job.spec.bundles.is_some() || job.spec.image_upload.is_some())
    };
    let has_ended = |job: &AgentView| job.replicas.iter().all(|replica| replica.state.is_terminal());
    if let Some(job) = earlier.as_ref().filter(|job| !is_ours(job) || !has_ended(job)) {
        return Err(CliError::local(
            match is_ours(job) {
                true => format!("the release command of another deployment is still running as job {name}"),
                false => format!("the release command runs as job {name}, but another agent has that name"),
            },
            format!("wait until it has ended, or remove it with `quorate agent rm {name}`"),
        ));
    }
    eprintln!("running the release command as job {name}");
    let mut started = Box::pin(job::launch(client, spec)).await?;
    // Only the managers know whether the spec is a new generation, because they complete it.
    started.generation = client.agent(name).await?.generation;
    started.revision = earlier.map_or(0, |job| job.version + 1);
    startup::attend(client, &started, args).await.map_err(|error| {
        error.advised(Some(format!(
            "the release command did not succeed, so no agent was changed; see `quorate agent logs {name}`, then deploy again"
        )))
    })?;
    let is_local = has_changed_database(client, spec).await?;
    let removed = client.delete_agent(name, Condition::Any).await?;
    let goal = Goal::of(AgentAction::Delete, removed.revision);
    let details = Details::new(args.verbose);
    let observe = |_: &AgentView| details.record_progress(0, Instant::now());
    wait::observing(client, name, goal, args.wait, POLL, observe, |line| {
        details.add(line)
    })
    .await
    .inspect_err(|_| details.reveal())
    .map(|_| is_local)
}
