//! Runs a project's `release` command as a job, with the new code, before any of its agents is changed.
//!
//! A job that has succeeded is removed. One that has failed stays for its log, until the next deployment runs it again.
//!
//! The job has its own copy of the code. If the command migrates an SQLite file there, no agent would see the result, so each
//! replica then runs the command again before it starts.

use std::time::Duration;

use super::{commands::Command, specs::Draft, startup, submit::Submitted};
use crate::{
    cli::{
        CliError,
        agents::{find, goal::Goal, job, wait},
    },
    client::{AgentAction, Client, Condition, LogFilter, types::AgentView},
    model::{AgentKind, AgentSpec, DisconnectPolicy, OutputSource, RestartPolicy},
};

const POLL: Duration = Duration::from_millis(50);

/// Runs its arguments, and then prints whether they have changed a database in the working directory, if it can tell. `KEPT` stands for
/// the expressions that leave out volumes, which the agents see too, and `FILES` for the kept files.
///
/// A kept file counts as changed if it exists: the bundle's version may be migrated already, while the agent's is not.
const WATCH_DATABASES: &str = r#"sums() { find "$(pwd -P)" -maxdepth 4 \( -path /proc -o -path /sys KEPT\) -prune -o -type f -size +0 \( -name '*.db' -o -name '*.sqlite*' \) -exec md5sum {} + 2>/dev/null; }
before=$(sums)
"$@" || exit
command -v find >/dev/null && command -v md5sum >/dev/null || exit 0
[ "$before" = "$(sums)" ] && changed=no || changed=a
for file in FILES; do [ -s "$QUORATE_CODE_DIR/$file" ] && changed=a; done
echo "quorate: the release command changed $changed database file""#;
const REPORT: &str = "quorate: the release command changed ";

/// How many of the job's last lines are searched for the report. Standard error may be logged after it.
const LAST_LINES: u64 = 1_000;

/// The `$0` of the shell that repeats the command before an agent's own.
const REPEAT: &str = "quorate-release";

/// A release command, and the job that runs it.
#[derive(Debug)]
pub(super) struct Release {
    pub job: AgentSpec,
    line: String,
}

/// An agent's program and arguments, without a repeated release command.
pub(super) fn own_command(spec: &AgentSpec) -> (&String, &[String]) {
    match &spec.args[..] {
        [_, _, name, program, args @ ..] if name == REPEAT => (program, args),
        args => (&spec.command, args),
    }
}

fn is_repeated_by(spec: &AgentSpec) -> bool {
    own_command(spec).1.len() < spec.args.len()
}

/// Makes a spec run a shell script, with `name` as `$0` and the spec's own command as the arguments.
fn wrap(spec: &mut AgentSpec, script: &str, name: &str) {
    let (program, args) = own_command(spec);
    let front = ["-c", script, name, program.as_str()].map(str::to_owned);
    spec.args = front.into_iter().chain(args.iter().cloned()).collect();
    spec.command = "sh".into();
}

impl Release {
    /// The job has the settings of `first`. An empty command gives none, which is how a setting turns off that of the `Procfile`.
    pub fn of(first: &Draft, command: Option<Command>) -> Result<Option<Self>, CliError> {
        let Some(command) = command.filter(|command| !command.words.is_empty()) else {
            return Ok(None);
        };
        let mut job = AgentSpec {
            kind: AgentKind::Job,
            restart: RestartPolicy::Never,
            on_disconnect: DisconnectPolicy::Exclusive,
            ..first.companion("release", &command)?.spec
        };
        let mounts = job.container.iter().flat_map(|container| &container.mounts);
        let volumes = mounts.filter(|one| one.is_persistent());
        let words = volumes.flat_map(|one| ["-o", "-path", one.target.trim_end_matches('/')]);
        let kept = shlex::try_join(words).unwrap_or_default() + " ";
        let files = super::specs::command_line(first.spec.kept_files());
        let script = WATCH_DATABASES.replace("KEPT", &kept);
        let (start, end) = script.rsplit_once("FILES").unwrap_or_default();
        wrap(&mut job, &format!("{start}{files}{end}"), "sh");
        let line = super::specs::command_line(&command.words);
        Ok(Some(Self { job, line }))
    }

    fn set_repeated(&self, spec: &mut AgentSpec, is_repeated: bool) {
        if is_repeated {
            // An MCP server's standard input and output belong to its protocol.
            wrap(
                spec,
                &format!(r#"{} </dev/null >&2 && exec "$@""#, self.line),
                REPEAT,
            );
        } else {
            let (program, args) = own_command(spec);
            (spec.command, spec.args) = (program.clone(), args.to_vec());
        }
    }

    /// Assumes the result of the last run, so that an unchanged project gives unchanged specs.
    pub async fn recall(&self, client: &Client, drafts: Vec<&mut Draft>) -> Result<(), CliError> {
        for Draft { spec, .. } in drafts {
            let agent = find(client, &spec.name).await?;
            self.set_repeated(spec, agent.is_some_and(|agent| is_repeated_by(&agent.spec)));
        }
        Ok(())
    }

    /// Runs the job, and makes the agents repeat the command if they need its files.
    pub async fn run(&self, client: &Client, drafts: Vec<&mut Draft>, seconds: u64) -> Result<(), CliError> {
        let Some(is_local) = run_job(client, &self.job, seconds).await? else {
            eprintln!(
                "warning: cannot tell whether the release command changed an SQLite file, which the agents would not see; the \
                 check needs `find`, `md5sum` and the job's log"
            );
            return Ok(());
        };
        let is_kept = drafts
            .first()
            .is_some_and(|draft| !draft.spec.kept_files().is_empty());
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
                 loses the data when it is updated or moved; to keep the data, list the file in `keep_files` in quorate.toml"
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
async fn run_job(client: &Client, spec: &AgentSpec, seconds: u64) -> Result<Option<bool>, CliError> {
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
    job::launch(client, spec).await?;
    let started = Submitted {
        spec: spec.clone(),
        generation: client.agent(name).await?.generation,
        revision: earlier.map_or(0, |job| job.version + 1),
        changed: true,
    };
    startup::attend(client, &started, seconds).await.map_err(|error| {
        error.advised(Some(format!(
            "the release command did not succeed, so no agent was changed; see `quorate agent logs {name}`, then deploy again"
        )))
    })?;
    let is_local = has_changed_database(client, spec).await?;
    let removed = client.delete_agent(name, Condition::Any).await?;
    let goal = Goal::of(AgentAction::Delete, removed.revision);
    wait::observing(client, name, goal, seconds, POLL, |_| ())
        .await
        .map(|_| is_local)
}
