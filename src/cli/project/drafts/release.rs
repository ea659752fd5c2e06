//! The job that runs a project's `release` command, and the wrapper with which each replica runs it once on its own database.

use super::{Draft, command_line};
use crate::{
    model::{AgentKind, AgentSpec, DisconnectPolicy, EntryPoint, FilesPolicy, RestartPolicy},
    project::credentials::env::SecretEnv,
    project::{bundles::pack::Archive, infer::commands::Command},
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

/// The start of that shell's script. The number of the release follows.
const NUMBER: &str = "quorate_release=";

/// Runs `COMMAND` unless the marker has this release's number or a later one, as it does after a restart or a rollback.
///
/// The marker is among the files that the command changes, so a move and a restore treat both alike. It is written last, so an
/// interrupted command runs again, and before the agent can change any data. An MCP server's standard input and output belong to its
/// protocol.
const ONCE: &str = r#"quorate_marker="DIRECTORY/.quorate-released"
if ! { read -r quorate_done <"$quorate_marker" && [ "$quorate_done" -ge "$quorate_release" ]; } 2>/dev/null; then
COMMAND </dev/null >&2 || exit
echo "$quorate_release" >"$quorate_marker" && sync "$quorate_marker" 2>/dev/null
fi
exec "$@""#;

/// The job's files that are of no use to an agent. LevelDB and RocksDB keep data in numbered logs.
const NO_OUTPUT: [&str; 3] = ["*.log", "![0-9]*.log", "*.pid"];

/// A release command, and the job that runs it.
#[derive(Debug)]
pub(crate) struct Release {
    pub job: AgentSpec,
    /// The project's own bundle, if the job saves what it writes beside that code.
    pub input: Option<Archive>,
    pub secret_env: SecretEnv,
    /// What an agent without a command runs, if the project has a Dockerfile.
    pub entry_point: Option<EntryPoint>,
    line: String,
}

/// Whether an agent is the job of a release command, and not a user's agent with the same name.
pub(crate) fn is_release_job(spec: &AgentSpec) -> bool {
    spec.kind == AgentKind::Job && spec.args.get(1).is_some_and(|script| script.contains(REPORT))
}

/// An agent's program and arguments, without a repeated release command.
pub(crate) fn own_command(spec: &AgentSpec) -> (&String, &[String]) {
    match &spec.args[..] {
        [_, _, name, program, args @ ..] if name == REPEAT => (program, args),
        args => (&spec.command, args),
    }
}

/// The number of the release that an agent's replicas repeat. The wrapper of 0.4.0, which ran at every start, counts as 0.
pub(crate) fn repeated_release(spec: &AgentSpec) -> Option<u64> {
    let [_, script, name, _, ..] = &spec.args[..] else {
        return None;
    };
    let number = || script.lines().next()?.strip_prefix(NUMBER)?.parse().ok();
    (name == REPEAT).then(|| number().unwrap_or(0))
}

/// Without `words`, the spec runs its image's default command.
fn set_command(spec: &mut AgentSpec, words: &[String]) {
    spec.command = words.first().cloned().unwrap_or_default();
    spec.args = words.iter().skip(1).cloned().collect();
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
        let keeps_code = first.spec.keeps_code() || first.spec.has_kept_image();
        let script = WATCH_DATABASES
            .replace(
                "KEEPS_CODE",
                &(keeps_code && !first.sets_variable("DATABASE_URL")).to_string(),
            )
            .replace("KEPT", &kept);
        let (start, end) = script.rsplit_once("FILES").unwrap_or_default();
        wrap(&mut job, &format!("{start}{files}{end}"), "sh");
        let line = command_line(&command.words);
        Ok(Some(Self {
            job,
            input: None,
            secret_env: first.inputs.secret_env.clone(),
            entry_point: None,
            line,
        }))
    }

    /// Makes the job save what it writes beside its code. A job with a container of its own would save its service's volumes too.
    pub fn collect_output(&mut self, input: &Archive) {
        if self.job.has_writable_code() && self.job.container.is_none() {
            self.job.files = Some(Box::new(FilesPolicy {
                exclude: NO_OUTPUT.map(String::from).into(),
                ..FilesPolicy::default()
            }));
            self.input = Some(input.clone());
        }
    }

    /// Makes each replica run the command once for the release with this number, or with `None` not at all.
    pub fn set_repeated(&self, spec: &mut AgentSpec, number: Option<u64>) {
        let Some(number) = number else {
            if repeated_release(spec).is_none() {
                return;
            }
            let (program, args) = own_command(spec);
            let words = [std::slice::from_ref(program), args].concat();
            let is_default = self
                .entry_point
                .as_ref()
                .is_some_and(|one| one.command(&[]) == words);
            set_command(spec, if is_default { &[] } else { &words });
            return;
        };
        if let Some(entry_point) = self.entry_point.as_ref().filter(|_| spec.command.is_empty()) {
            set_command(spec, &entry_point.command(&spec.args));
        }
        // Without `files`, the database outlives the copy of the code only through a link into the state directory.
        let directory = if spec.keeps_files() || spec.kept_files().is_empty() {
            "${QUORATE_CODE_DIR:-.}"
        } else {
            "$QUORATE_STATE_DIR"
        };
        let script = ONCE
            .replace("DIRECTORY", directory)
            .replace("COMMAND", &self.line);
        wrap(spec, &format!("{NUMBER}{number}\n{script}"), REPEAT);
    }
}
