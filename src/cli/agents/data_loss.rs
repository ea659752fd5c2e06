//! Reports the files that an update would delete because they exist only in a replica's copy of the code or of a project's files.
//!
//! This concerns only agents that do not keep those files.
//!
//! It runs `find` beside each replica, and looks for files that were written after the copy was made. That is a check at one
//! moment: it protects neither later writes nor data in a container that fails.
//!
//! A terminal is asked. A script fails if the files are clearly data, and otherwise gets a warning.

use std::{path::Path, time::Duration};

use clap::Args;
use futures::{StreamExt, stream};
use tokio::time::timeout;

use crate::{
    CliError,
    args::confirm::{agreed, can_ask},
    client::{Client, ExecTarget},
    model::{AgentSpec, ExecOutput, Mount, MountKind, error_chain, text::escaped},
};

/// How long one replica is searched, and how many are searched at a time.
const SEARCH_TIME: Duration = Duration::from_secs(20);
const CONCURRENT_SEARCHES: usize = 16;

/// How much of a search's output is read, and how many of its files are named.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
const NAMED_FILES: usize = 5;

const DATABASES: &str = "*.db *.db-wal *.db3 *.db3-wal *.sqlite *.sqlite-wal *.sqlite3 *.sqlite3-wal";
const LANGCHAIN_CACHE: &str = ".langchain.db";
const DATA_DIRECTORIES: &str = "data .data uploads upload media backups";

/// A database in `dist` or `build` counts, because a compiled program may keep it beside itself.
const PACKAGES: &str = "node_modules .venv venv .next";
const SCRATCH_DIRECTORIES: &str = "log logs tmp temp staticfiles";
const SCRATCH_EXTENSIONS: &str = "log pid lock tmp pyc egg-info tsbuildinfo";

/// The runner writes this marker once it has copied the code. A runner that makes no copy writes none.
const IN_CODE: &str = r#"cd "$QUORATE_CODE_DIR" && [ -e ../code.boot-id ] || exit 0; exec find . "$@" -newer ../code.boot-id -print"#;

/// The engine creates this marker with the container. The files of an image and of the project are older.
const IN_WORKING_DIR: &str =
    r#"[ -e /.dockerenv ] || exit 2; exec find "$(pwd -P)" -xdev "$@" -newer /.dockerenv -print"#;
const IN_PATHS: &str = r#"[ -e /.dockerenv ] || exit 2; exec find "$@" -newer /.dockerenv -print"#;

/// The option of the commands that replace an agent's replicas.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct DiscardArgs {
    /// Update even if that deletes data that a replica wrote beside its code or into a copy of the project's files
    #[arg(long)]
    discard_data: bool,
}

/// The context of an update, in addition to its specs.
#[derive(Clone, Copy, Default)]
pub(crate) struct Invocation<'a> {
    /// The single files of a Compose project in the agent's containers, which its spec does not list.
    pub copied_files: &'a [String],
    /// Whether a terminal is treated as a script.
    pub yes: bool,
    /// Whether the spec stays the same.
    pub is_restart: bool,
    /// Whether the runners will save the files beside the code for the next spec.
    pub is_carried_over: bool,
}

/// A command that lists files which an update would delete.
#[derive(Default)]
struct Search {
    command: Vec<String>,
    /// The paths that were mounted to be written to, so that any file in them is data.
    declared: Vec<String>,
    /// Whether even data only causes a warning, because the command has no `--discard-data`.
    only_warns: bool,
    /// Whether it searches the copy of a bundle, where only a database fails a script.
    is_in_code: bool,
    /// How the user can keep such data.
    remedy: &'static str,
}

fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// Whether a file is a log, a cache or something else that its program can do without.
fn is_scratch(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (dir, name) = path.rsplit_once('/').unwrap_or_default();
    let mut extensions = path.split('/').flat_map(|part| part.split('.').skip(1));
    path.split(|one: char| !one.is_ascii_alphabetic())
        .any(|word| word.ends_with("cache") || word == "caches")
        || dir.split('/').any(|part| is_among(SCRATCH_DIRECTORIES, part))
        || extensions.any(|end| is_among(SCRATCH_EXTENSIONS, end))
        || name == "nohup.out"
        || name.starts_with("celerybeat-schedule")
}

/// An expression of `find` that holds if `test` does for one of the values. There must be at least one.
fn any_of<'a>(test: &'a str, values: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let terms = values.flat_map(|value| ["-o", test, value]).skip(1);
    ["("].into_iter().chain(terms).chain([")"]).collect()
}

/// Searches `paths`, or the directory that `script` chooses, for files that pass `test`. It leaves out the directories with one of
/// the names in `skipped`, and the paths in `kept`.
fn find(script: &str, paths: &[&str], skipped: &str, kept: &[&str], test: &[&str]) -> Vec<String> {
    let mut words = [&["sh", "-c", script, "sh"][..], paths].concat();
    words.extend(any_of("-name", skipped.split(' ')));
    words.extend(["-prune", "-o"]);
    words.extend(kept.iter().flat_map(|&path| ["-path", path, "-prune", "-o"]));
    words.extend(["-type", "f", "-size", "+0"]);
    words.extend(test);
    words.into_iter().map(str::to_owned).collect()
}

impl Search {
    /// The searches for what is lost if `next`, or an unknown spec, replaces `current`.
    fn all(current: &AgentSpec, next: Option<&AgentSpec>, invocation: Invocation<'_>) -> Vec<Self> {
        let (mut all, databases) = (Vec::new(), any_of("-name", DATABASES.split(' ')));
        let is_kept = current.keeps_files() || invocation.is_carried_over;
        if current.has_writable_code() && !is_kept && next.is_none_or(|next| !next.runs_as(current)) {
            all.push(Self {
                command: find(IN_CODE, &[], PACKAGES, &[], &[]),
                declared: Vec::new(),
                only_warns: invocation.is_restart,
                is_in_code: true,
                remedy: match next.is_some_and(AgentSpec::keeps_files) {
                    true => "copy it into the project: it is not carried over if files were kept earlier",
                    false => "pass --keep-files to `quorate deploy` or `quorate agent update`",
                },
            });
        }
        if invocation.is_restart || next.is_some_and(|next| next.image_key() == current.image_key()) {
            return all;
        }
        let (mut copies, mut others, mut declared) = (Vec::new(), Vec::new(), Vec::new());
        for one in current.container.iter().flat_map(|container| &container.mounts) {
            match one.kind {
                MountKind::Empty | MountKind::Anonymous => copies.push(one.target.as_str()),
                _ => others.push(one.target.as_str()),
            }
            declared.extend((one.kind == MountKind::Anonymous).then(|| one.target.clone()));
        }
        if current.container.as_ref().is_some_and(|one| one.files.is_some()) {
            copies.extend(invocation.copied_files.iter().map(String::as_str));
            declared.extend_from_slice(invocation.copied_files);
        }
        if !copies.is_empty() {
            all.push(Self {
                command: find(IN_PATHS, &copies, Mount::DISPOSABLE, &others, &[]),
                declared,
                only_warns: false,
                is_in_code: false,
                remedy: "mount a named volume for such files",
            });
        }
        if current.image_upload.is_some() {
            let mounted = [others, copies].concat();
            all.push(Self {
                command: find(IN_WORKING_DIR, &[], PACKAGES, &mounted, &databases),
                declared: Vec::new(),
                only_warns: false,
                is_in_code: false,
                remedy: "move the database to a directory that is a `VOLUME` of the Dockerfile",
            });
        }
        all
    }

    /// Whether a file that is not scratch fails a script. Any other may have been generated, and a hidden one is usually a tool's.
    fn is_stopped_by(&self, path: &str) -> bool {
        let is_database = DATABASES.split(' ').any(|name| path.ends_with(&name[1..]));
        let is_stored = !self.is_in_code && path.split('/').any(|part| is_among(DATA_DIRECTORIES, part));
        let (dir, name) = path.rsplit_once('/').unwrap_or_default();
        let is_hidden = format!("{dir}/").replace("/.data/", "/").contains("/.")
            || name.starts_with('.') && (!is_database || name.starts_with(LANGCHAIN_CACHE));
        let is_declared = self.declared.iter().any(|dir| Path::new(path).starts_with(dir));
        !self.only_warns && (is_declared || !is_hidden && (is_database || is_stored))
    }

    /// The files that it finds in a replica, starting with those that fail a script.
    async fn run(&self, client: &Client, name: &str, ordinal: u32) -> Result<Vec<String>, String> {
        let started = client.exec(ExecTarget::Replica(name, ordinal), self.command.clone(), None);
        let (_input, mut output) = started.await.map_err(|error| error_chain(&error))?;
        let mut listed = Vec::new();
        while listed.len() < MAX_OUTPUT_BYTES {
            match output.next().await.map_err(|error| error_chain(&error))? {
                ExecOutput::Stdout(bytes) => listed.extend_from_slice(&bytes),
                ExecOutput::Stderr(_) | ExecOutput::Alive => {}
                // `find` exits with 1 if a path is missing or unreadable.
                ExecOutput::Exit(0 | 1) => break,
                ExecOutput::Exit(_) => return Err("that needs `sh` and `find` in its container".into()),
                ExecOutput::Error(why) => return Err(why),
            }
        }
        let listed = String::from_utf8_lossy(&listed);
        // The last line may have been cut off.
        let lines = listed.rsplit_once('\n').unwrap_or_default().0.lines();
        let mut files = Vec::from_iter(lines.filter(|path| !is_scratch(path)));
        files.sort_by_cached_key(|path| (!self.is_stopped_by(path), *path));
        // A mounted file is listed again with the directory that it is in.
        files.dedup();
        Ok(files
            .into_iter()
            .take(NAMED_FILES + 1)
            .map(str::to_owned)
            .collect())
    }

    /// A replica that has such files, preferably some that fail a script. One that cannot be searched gets a warning, because it may
    /// need the update to run at all.
    async fn worst_hit(&self, client: &Client, name: &str, ordinals: &[u32]) -> Option<(u32, Vec<String>)> {
        let search = |ordinal| async move {
            (
                ordinal,
                timeout(SEARCH_TIME, self.run(client, name, ordinal)).await,
            )
        };
        let mut results = stream::iter(ordinals.to_vec())
            .map(search)
            .buffer_unordered(CONCURRENT_SEARCHES);
        let (mut hit, mut failure) = (None, None);
        while let Some((ordinal, result)) = results.next().await {
            match result.unwrap_or_else(|_| Err("the search took too long".into())) {
                Ok(files) if files.is_empty() => {}
                Ok(files) if self.is_stopped_by(&files[0]) => return Some((ordinal, files)),
                Ok(files) => hit = Some((ordinal, files)),
                Err(why) => failure = Some((ordinal, why)),
            }
        }
        if let Some((ordinal, why)) = failure {
            eprintln!(
                "warning: cannot check whether the update deletes files that {name}/{ordinal} has written: {}",
                escaped(&why)
            );
        }
        hit
    }
}

/// Warns if an agent has several replicas, which do not share its kept files.
pub(super) fn warn_of_separate_files(spec: &AgentSpec) {
    let listed = Some(spec.kept_files().join(", ")).filter(|listed| !listed.is_empty());
    if let Some(files) = listed
        .or(spec.keeps_home().then(|| "files".into()))
        .filter(|_| spec.replicas > 1)
    {
        eprintln!(
            "warning: each replica of agent {} has its own {}, and does not see the data of the others; run one replica, or use a \
             database server",
            spec.name,
            escaped(&files)
        );
    }
}

/// Warns if a restart would delete files that a replica has written.
pub(super) async fn before_restart(client: &Client, name: &str) -> Result<(), CliError> {
    // The restart itself reports why the agent cannot be read.
    let Ok(agent) = client.agent(name).await else {
        return Ok(());
    };
    let invocation = Invocation {
        is_restart: true,
        yes: true,
        ..Invocation::default()
    };
    DiscardArgs { discard_data: false }
        .check(client, &agent.spec, None, invocation)
        .await
}

/// Whether the files of a replica may not be carried over, because earlier saves return instead.
async fn may_not_carry(client: &Client, current: &AgentSpec) -> Result<bool, CliError> {
    let name = current.name.as_str();
    let has_other_saves =
        |past: &AgentSpec| past.keeps_files() || past.has_state_dir() && !current.has_state_dir();
    let history = client.agent_history(name).await?.items;
    Ok(history.iter().any(|past| has_other_saves(&past.spec)))
}

impl DiscardArgs {
    /// Asks, warns or fails if an update to `next`, or to an unknown spec, would delete files that a replica has written.
    pub(super) async fn check(
        self,
        client: &Client,
        current: &AgentSpec,
        next: Option<&AgentSpec>,
        mut invocation: Invocation<'_>,
    ) -> Result<(), CliError> {
        next.into_iter().for_each(warn_of_separate_files);
        if next.is_some_and(|next| {
            current.keeps_home() && !next.keeps_home() || current.keeps_code() && !next.keeps_code()
        }) {
            eprintln!(
                "warning: agent {0} starts without the files that it has kept; `quorate agent checkpoint get {0}` downloads them",
                current.name
            );
        }
        invocation.is_carried_over = !current.keeps_files()
            && next.is_some_and(AgentSpec::keeps_code)
            && !may_not_carry(client, current).await?;
        let change = if invocation.is_restart {
            "restart"
        } else {
            "update"
        };
        let (name, searches) = (current.name.as_str(), Search::all(current, next, invocation));
        if self.discard_data || searches.is_empty() {
            return Ok(());
        }
        let replicas = client.agent(name).await?.replicas;
        let running = replicas
            .iter()
            .filter(|one| one.placement.is_some() && !one.state.is_terminal());
        let ordinals = Vec::from_iter(running.map(|one| one.ordinal));
        for search in searches {
            let Some((ordinal, mut files)) = Box::pin(search.worst_hit(client, name, &ordinals)).await else {
                continue;
            };
            if let Some(last) = files.get_mut(NAMED_FILES) {
                *last = "and more".into();
            }
            let written = format!(
                "that {name}/{ordinal} has written: {}",
                escaped(&files.join(", "))
            );
            let (what, remedy) = (format!("the update would delete data {written}"), search.remedy);
            let goes_on = if can_ask() && !invocation.yes {
                agreed(&format!("{what}. Delete it?"))
            } else if search.is_stopped_by(&files[0]) {
                false
            } else {
                eprintln!("warning: the {change} deletes files {written}; to keep such a file, {remedy}");
                true
            };
            if !goes_on {
                let download = match search.is_in_code {
                    true => String::new(),
                    false => format!(
                        "download it and any FILE-wal while nothing writes, with `quorate agent exec {name} --replica {ordinal} -- cat FILE`, then "
                    ),
                };
                let next = format!(
                    "nothing was changed; to keep a file, {download}{remedy}; --discard-data lets the update delete the replica's copy"
                );
                return Err(CliError::local(what, next));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "data_loss_tests.rs"]
mod tests;
