//! `quorate agent run`: a job from its deployment to its exit code. The job does not depend on this process.

use std::{pin::pin, time::Duration};

use clap::Args;
use serde_json::json;
use tokio::{signal::unix::SignalKind, time::sleep};

use super::{
    find, logs, replace,
    spec::SpecArgs,
    submit::{
        Source, Submission, Submitted,
        permission::{AllowArgs, Permission},
    },
    wait::{LOOK, RoomWatch},
};
use crate::{
    CliError, Context,
    client::{Client, Condition},
    connection::timeouts::{self, patiently},
    interrupt::{self, Interrupts},
    model::{
        AgentKind, AgentSpec, AgentState, Desired, FilesPolicy, Name,
        text::{escaped, for_people},
    },
    project::credentials::env::SecretEnv,
    terminal::units::lifetime,
};

/// What to run.
#[derive(Debug, Args)]
pub struct Run {
    /// Job name; a finished job with the same name is run again, with its files [default: a random name]
    #[arg(long, conflicts_with = "file")]
    pub(crate) name: Option<Name>,
    /// Delete the job afterwards, including its files and its recorded exit code
    #[arg(long)]
    rm: bool,
    /// Stop the job after it has run this long, such as 10m, and exit with code 124
    #[arg(long, value_name = "SPAN", value_parser = lifetime)]
    timeout: Option<u64>,
    /// Timeout for each request to the managers (called --timeout in other commands)
    // It has the id of that option, and so takes its place and gives it its value.
    #[arg(id = "request_timeout", long = "request-timeout", value_name = "TIME", value_parser = timeouts::timeout)]
    _request_timeout: Option<Duration>,
    #[command(flatten)]
    allow: AllowArgs,
    #[command(flatten)]
    pub(crate) spec: SpecArgs,
}

pub(super) async fn run(context: &Context, asked: Run) -> Result<(), CliError> {
    let mut fields = asked.spec.read()?;
    fields.patches.push(json!({"kind": AgentKind::Job}));
    fields
        .patches
        .extend(asked.timeout.map(|seconds| json!({"timeout_seconds": seconds})));
    let mut spec = fields.named(
        asked
            .name
            .or_else(|| format!("run-{:08x}", rand::random::<u32>()).parse().ok()),
    )?;
    if spec.schedule.is_some() {
        return Err(CliError::usage(
            "`agent run` runs a job once, but this spec has a `schedule`",
            "use `quorate deploy` or `quorate agent deploy`",
        ));
    }
    let client = &context.client;
    // Nobody could read the files of a new job that is deleted at its end. A job that has run before starts with its own.
    if asked.rm && spec.files.is_none() && !spec.is_sync() && find(client, &spec.name).await?.is_none() {
        spec.files = Some(FilesPolicy::off());
    }
    let name = &spec.name;
    // Caught before the job exists, so that no signal leaves it running.
    let mut interrupts = Interrupts::catch()
        .map_err(|error| CliError::local(format!("cannot handle signals: {error}"), "nothing was started"))?;
    let permission = replace::permission(asked.allow, &asked.spec)?;
    let mut launching = pin!(async {
        launch(client, &spec, &fields.secret_env, &permission)
            .await
            .map(drop)
    });
    let early = tokio::select! {
        launched = &mut launching => launched.map(|()| None)?,
        signal = interrupts.next() => Some(signal),
    };
    let (ended, interrupted) = if let Some(signal) = early {
        unless_interrupted(&mut interrupts, name, launching).await?;
        (CliError::exit(interrupt::exit_code(signal)), true)
    } else {
        tokio::select! {
            ended = attend(context, name) => (ended, false),
            signal = interrupts.next() => (CliError::exit(interrupt::exit_code(signal)), true),
        }
    };
    let clean_up = async {
        if asked.rm {
            client.delete_agent(name, Condition::Any).await?;
        } else if interrupted {
            client.stop_agent(name, Condition::Any).await?;
        }
        Ok(())
    };
    unless_interrupted(&mut interrupts, name, clean_up).await?;
    ended
}

/// Finishes a step, unless the user presses Ctrl-C. Other signals are ignored: a closed terminal and `timeout` each send two.
async fn unless_interrupted(
    interrupts: &mut Interrupts,
    name: &str,
    step: impl Future<Output = Result<(), CliError>>,
) -> Result<(), CliError> {
    tokio::select! {
        done = step => done,
        () = async { while interrupts.next().await != SignalKind::interrupt() {} } => {
            let next = format!("`quorate agent rm {name}` stops and removes the job");
            Err(CliError::local(format!("interrupted: job {name} may still be running"), next))
        }
    }
}

/// Deploys the job, or runs the finished job of that name again.
pub(crate) async fn launch(
    client: &Client,
    spec: &AgentSpec,
    secret_env: &SecretEnv,
    permission: &Permission,
) -> Result<Submitted, CliError> {
    let name = &spec.name;
    let submission = Submission::prepare(client, Source::Job(spec.clone(), secret_env.clone()), None).await?;
    let known = submission.agent().cloned();
    if let Some(known) = &known
        && (known.spec.kind != AgentKind::Job
            || known.schedule.is_some()
            || !known.replicas.iter().all(|replica| replica.state.is_terminal()))
    {
        return Err(CliError::usage(
            format!("agent {name} already exists and is not a finished job"),
            "choose another name",
        ));
    }
    let approved = submission.review(client, permission, &[]).await?;
    // This runs nothing, because the job has finished. An emergency stop rejects it before the spec has changed.
    if known
        .as_ref()
        .is_some_and(|known| known.desired == Desired::Paused)
    {
        client.start_agent(name, Condition::Any).await?;
    }
    let submitted = approved.submit(client).await?;
    // The update alone starts the job only if it changes the process.
    let is_same_process = |current: &AgentSpec| {
        let mut next = spec.clone();
        next.inherit_defaults(current);
        next.runs_as(current)
    };
    if known.is_some_and(|known| is_same_process(&known.spec) || known.desired == Desired::Stopped) {
        client.start_agent(name, Condition::Any).await?;
    }
    Ok(submitted)
}

async fn attend(context: &Context, name: &str) -> Result<(), CliError> {
    let client = &context.client;
    until_started(client, name).await?;
    let is_complete = logs::follow_job(context, name).await?;
    loop {
        // The log may have ended only because nobody reads this process's output any more.
        let agent = patiently(async || client.agent(name).await).await?;
        if agent.desired == Desired::Running
            && !agent.replicas.iter().all(|replica| replica.state.is_terminal())
        {
            sleep(LOOK).await;
            continue;
        }
        let Some(failed) = agent.replicas.iter().find(|replica| replica.exit_code != Some(0)) else {
            return is_complete.then_some(()).ok_or_else(|| CliError::local(format!("job {name} has succeeded, but some of its output was lost"), "if the reader was slow, redirect the output to a file; otherwise check the job's container and its disk"));
        };
        eprintln!("job {name} has failed: {}", escaped(&for_people(&failed.reason)));
        return CliError::exit(failed.exit_code.unwrap_or(1));
    }
}

/// Waits until a replica has a process or has had one, and says what for if that takes a while.
async fn until_started(client: &Client, name: &str) -> Result<(), CliError> {
    let (mut room, mut told) = (RoomWatch::default(), String::new());
    loop {
        let agent = patiently(async || client.agent(name).await).await?;
        let waits = |state: AgentState| state < AgentState::Running || state == AgentState::Unschedulable;
        if agent.restarts > 0 || !agent.replicas.iter().all(|replica| waits(replica.state)) {
            return Ok(());
        }
        room.check(client, &agent).await?;
        if agent.state == AgentState::Starting && told != agent.reason {
            eprintln!("-- {}", escaped(&for_people(&agent.reason)));
            told = agent.reason;
        }
        sleep(LOOK / 4).await;
    }
}
