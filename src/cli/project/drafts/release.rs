//! The job that runs a project's `release` command, and the wrapper with which a replica repeats that command.

use super::{Draft, command_line};
use crate::{
    model::{AgentKind, AgentSpec, DisconnectPolicy, FilesPolicy, RestartPolicy},
    project::infer::commands::Command,
    terminal::error::CliError,
};

/// Runs its arguments, and then prints whether they have changed a database in the working directory, if it can tell. `KEPT` stands for
/// the expressions that leave out volumes, which the agents see too, and `FILES` for the kept files.
///
/// A kept file counts as changed if it exists, and so does any database if the agent `KEEPS_CODE`: the bundle's version may be migrated
/// already, while the agent's is not.
const WATCH_DATABASES: &str = r#"sums() { find "$(pwd -P)" -maxdepth 4 \( -path /proc -o -path /sys KEPT\) -prune -o -type f -size +0 \( -name '*.db' -o -name '*.sqlite*' \) -exec md5sum {} + 2>/dev/null; }
before=$(sums)
"$@" || exit
command -v find >/dev/null && command -v md5sum >/dev/null || exit 0
[ "$before" = "$(sums)" ] && changed=no || changed=a
if KEEPS_CODE && [ -n "$before" ]; then changed=a; fi
for file in FILES; do [ -s "$QUORATE_CODE_DIR/$file" ] && changed=a; done
echo "quorate: the release command changed $changed database file""#;
pub(crate) const REPORT: &str = "quorate: the release command changed ";

/// The `$0` of the shell that repeats the command before an agent's own.
const REPEAT: &str = "quorate-release";

/// A release command, and the job that runs it.
#[derive(Debug)]
pub(crate) struct Release {
    pub job: AgentSpec,
    line: String,
}

/// An agent's program and arguments, without a repeated release command.
pub(crate) fn own_command(spec: &AgentSpec) -> (&String, &[String]) {
    match &spec.args[..] {
        [_, _, name, program, args @ ..] if name == REPEAT => (program, args),
        args => (&spec.command, args),
    }
}

pub(crate) fn is_repeated_by(spec: &AgentSpec) -> bool {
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
            files: Some(FilesPolicy::off()),
            sync: None,
            ..first.companion("release", &command)?.spec
        };
        let mounts = job.container.iter().flat_map(|container| &container.mounts);
        let volumes = mounts.filter(|one| one.is_persistent());
        let words = volumes.flat_map(|one| ["-o", "-path", one.target.trim_end_matches('/')]);
        let kept = shlex::try_join(words).unwrap_or_default() + " ";
        let files = command_line(first.spec.kept_files());
        let script = WATCH_DATABASES
            .replace(
                "KEEPS_CODE",
                &(first.spec.keeps_code() && !first.sets_variable("DATABASE_URL")).to_string(),
            )
            .replace("KEPT", &kept);
        let (start, end) = script.rsplit_once("FILES").unwrap_or_default();
        wrap(&mut job, &format!("{start}{files}{end}"), "sh");
        let line = command_line(&command.words);
        Ok(Some(Self { job, line }))
    }

    pub fn set_repeated(&self, spec: &mut AgentSpec, is_repeated: bool) {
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
}
