//! Runs a project's `release` command as a job, with the new code, before any of its agents is changed.
//!
//! A job that has succeeded is removed. One that has failed stays for its log, until the next deployment runs it again.
//!
//! The job has its own copy of the code, and the files that it writes there are added to the agents' bundle. A database cannot travel
//! that way, because each replica has its own. If the job changes one, each replica runs the command once before it starts.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::{DeployArgs, details::Details, startup};
use crate::{
    CliError,
    agents::{find, goal::Goal, job, pace::Pace, wait},
    client::{AgentAction, Client, Condition, LogFilter, Page, types::AgentView},
    model::{AgentSpec, BundleId, Labels, OutputSource, Timestamp, text::escaped},
    project::{
        blocking,
        bundles::{
            BundleStore,
            output::{self, Output},
            pack::Archive,
        },
        drafts::{
            Draft, RELEASE_INPUT_LABEL,
            release::{REPORT, Release, is_release_job, repeated_release},
        },
    },
};

const POLL: Duration = Duration::from_millis(50);

/// How many of the job's last lines are searched for the report. Standard error may be logged after it.
const LAST_LINES: u64 = 1_000;

/// The largest save of a job that is read into memory.
const MAX_OUTPUT_BYTES: u64 = 1 << 30;

impl Release {
    /// Assumes the result of the last run, so that an unchanged project gives unchanged specs.
    pub async fn recall(&self, client: &Client, drafts: Vec<&mut Draft>) -> Result<(), CliError> {
        let input = self
            .input
            .as_ref()
            .map(|input| BundleId(input.blob.id).to_string());
        for Draft { spec, .. } in drafts {
            let Some(agent) = find(client, &spec.name).await? else {
                continue;
            };
            self.set_repeated(spec, repeated_release(&agent.spec));
            if let Some(bundles) = &agent.spec.bundles
                && agent.spec.labels.get(RELEASE_INPUT_LABEL) == input.as_deref()
            {
                self.set_code(spec, Some(bundles.code));
            }
        }
        Ok(())
    }

    /// Runs the job, and changes the agents' specs so that its files reach their replicas.
    pub async fn run(
        &self,
        client: &Client,
        drafts: Vec<&mut Draft>,
        args: &DeployArgs,
    ) -> Result<(), CliError> {
        run_job(client, self, args).await?;
        let has_database = has_changed_database(client, &self.job).await?;
        let output = match &self.input {
            _ if has_database == Some(true) => Output::Local,
            Some(input) => read_output(client, &self.job, input).await?,
            None => Output::Nothing,
        };
        remove_job(client, &self.job, args).await?;
        let code = match output {
            Output::Local => {
                self.repeat(drafts);
                return Ok(());
            }
            Output::Nothing => None,
            Output::Bundle(code) => {
                client
                    .upload_archive("code with the release command's files", &code)
                    .await?;
                Some(BundleId(code.blob.id))
            }
        };
        for Draft { spec, .. } in drafts {
            self.set_code(spec, code);
            if has_database.is_some() {
                self.set_repeated(spec, None);
            }
        }
        if has_database.is_none() && self.input.is_none() {
            eprintln!(
                "warning: cannot tell whether the release command changed an SQLite file, which the agents would not see; the \
                 check needs `find`, `md5sum` and the job's log"
            );
        }
        Ok(())
    }

    /// Makes each replica run the command once on its own files.
    fn repeat(&self, drafts: Vec<&mut Draft>) {
        let is_kept = drafts
            .first()
            .is_some_and(|draft| draft.spec.keeps_files() || !draft.spec.kept_files().is_empty());
        // A time stays in order when files move to another agent or cluster, which a generation does not.
        let now = Timestamp::from(SystemTime::now()).0 / 1000;
        for Draft { spec, .. } in drafts {
            let number = now.max(repeated_release(spec).unwrap_or(0).saturating_add(1));
            self.set_code(spec, None);
            self.set_repeated(spec, Some(number));
        }
        if is_kept {
            eprintln!(
                "each replica has its own database, so it runs the release command once before it starts"
            );
        } else {
            eprintln!(
                "warning: each replica has its own copy of that database, so it runs the release command before it starts, and \
                 loses the data when it is updated or moved; to keep the data, pass --keep-files"
            );
        }
    }

    /// Gives a spec the bundle with the job's files, or else the project's own.
    fn set_code(&self, spec: &mut AgentSpec, with_output: Option<BundleId>) {
        let (Some(input), Some(bundles)) = (&self.input, &mut spec.bundles) else {
            return;
        };
        let input = BundleId(input.blob.id);
        bundles.code = with_output.unwrap_or(input);
        let others = spec.labels.iter().filter(|(key, _)| *key != RELEASE_INPUT_LABEL);
        let others = others.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let label = with_output.map(|_| (RELEASE_INPUT_LABEL.to_owned(), input.to_string()));
        spec.labels = Labels::lenient(others.chain(label)).0;
    }
}

/// What a job that has succeeded wrote beside its code.
async fn read_output(client: &Client, job: &AgentSpec, input: &Archive) -> Result<Output, CliError> {
    let name = &job.name;
    let replicas = client.agent(name).await?.replicas;
    if let Some(why) = replicas.iter().find_map(|one| one.save_failure.as_ref()) {
        return Err(CliError::local(
            format!(
                "the files of job {name} could not be saved, so no agent was changed: {}",
                escaped(why)
            ),
            "correct that, then deploy again",
        ));
    }
    let saves = client.checkpoints_without_digests(name, &Page::default()).await?;
    match saves.items.iter().max_by_key(|one| one.version) {
        None => Ok(Output::Nothing),
        Some(save) if save.bytes > MAX_OUTPUT_BYTES => Ok(Output::Local),
        Some(save) => {
            let save = client.read_checkpoint(name, save, drop).await?;
            let input = input.clone();
            blocking(move || output::add(&input, &save)).await
        }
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

async fn run_job(client: &Client, release: &Release, args: &DeployArgs) -> Result<(), CliError> {
    let spec = &release.job;
    let name = &spec.name;
    let earlier = find(client, name).await?;
    let is_ours = |job: &AgentView| is_release_job(&job.spec);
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
    // The files of a failed run must not be part of the next one.
    if earlier.is_some() {
        remove_job(client, spec, args).await?;
    }
    eprintln!("running the release command as job {name}");
    let mut started = Box::pin(job::launch(
        client,
        spec,
        &release.secret_env,
        &args.permission()?,
    ))
    .await?;
    // Only the managers know whether the spec is a new generation, because they complete it.
    started.generation = client.agent(name).await?.generation;
    started.revision = 0;
    startup::attend(client, &started, args).await.map_err(|error| {
        error.advised(Some(format!(
            "the release command did not succeed, so no agent was changed; see `quorate agent logs {name}`, then deploy again"
        )))
    })
}

async fn remove_job(client: &Client, spec: &AgentSpec, args: &DeployArgs) -> Result<(), CliError> {
    let name = &spec.name;
    let removed = client.delete_agent(name, Condition::Any).await?;
    let goal = Goal::of(AgentAction::Delete, removed.revision);
    let details = Details::new(args.verbose);
    let observe = |_: &AgentView| details.record_progress(0, Instant::now());
    wait::observing(client, name, goal, args.wait, &Pace::new(POLL), observe, |line| {
        details.add(line)
    })
    .await
    .inspect_err(|_| details.reveal())
    .map(drop)
}
