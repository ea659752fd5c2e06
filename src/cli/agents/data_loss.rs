//! Refuses an update or a restart that would delete files which a replica has written, and which its spec does not keep.
//!
//! Such files are in no save, so the managers cannot judge them. This runs `find` beside each replica instead. That is a check at
//! one moment: it protects neither later writes nor data in a container that fails.

use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::timeout;

use crate::{
    CliError,
    client::{Client, ExecTarget, types::AgentView},
    model::{AgentSpec, ExecOutput, Mount, MountKind, error_chain, save::is_scratch, text::escaped},
};

/// How long one replica is searched, and how many are searched at a time.
const SEARCH_TIME: Duration = Duration::from_secs(20);
const CONCURRENT_SEARCHES: usize = 16;

/// How much of a search's output is read, and how many of its files are named.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
const NAMED_FILES: usize = 5;

/// `dist` and `build` are searched, because a compiled program may keep its database beside itself.
const PACKAGES: &str = "node_modules .venv venv .next __pycache__";

/// The runner writes this marker once it has copied the code. A runner that makes no copy writes none.
const IN_CODE: &str = r#"cd "$QUORATE_CODE_DIR" && [ -e ../code.boot-id ] || exit 0; exec find . "$@" -newer ../code.boot-id -print"#;

/// The system and the entry points of base images write to these at each start.
const SYSTEM_DIRS: &str = "/.quorate /var/lib/quorate/runner/agents /proc /sys /dev /etc /run /tmp /bin /sbin /lib /usr/bin /usr/sbin /usr/lib /usr/local/bin /usr/local/lib /var/cache /var/lock /var/log /var/run /var/tmp /var/lib/apt /var/lib/dpkg";

/// The engine creates this marker with the container. The files of an image and of the project are older.
const IN_IMAGE: &str = r#"[ -e /.dockerenv ] || exit 2; exec find / -xdev "$@" -newer /.dockerenv -print"#;
/// The same without the places that `files.image` keeps.
const OUTSIDE_WORKDIR: &str = r#"[ -e /.dockerenv ] || exit 2; for kept in "$(pwd -P)" "$(cat /.quorate/workdir)" "$HOME"; do [ "${kept:-/}" = / ] || set -- -path "${kept%/}" -prune -o "$@"; done; exec find / -xdev "$@" -newer /.dockerenv -print"#;
const IN_PATHS: &str = r#"[ -e /.dockerenv ] || exit 2; exec find "$@" -newer /.dockerenv -print"#;

/// What replaces an agent's processes.
#[derive(Clone, Copy)]
pub(super) enum Replacement<'a> {
    Restart,
    Update {
        /// It is `None` if a field of a newer manager may have changed.
        next: Option<&'a AgentSpec>,
        /// The single files of a Compose project in the agent's containers, which its spec does not list.
        copied_files: &'a [String],
    },
}

/// A command that lists files which would be deleted.
struct Search {
    command: Vec<String>,
    /// How the user can keep such files.
    remedy: &'static str,
}

impl Search {
    /// Searches `paths`, or the directory that `script` chooses. It leaves out the directories with one of the names in `skipped`,
    /// and the paths in `kept`.
    fn new(script: &str, paths: &[&str], skipped: &str, kept: &[&str], remedy: &'static str) -> Self {
        let mut words = [&["sh", "-c", script, "sh"][..], paths].concat();
        words.extend(
            skipped
                .split(' ')
                .flat_map(|name| ["-name", name, "-prune", "-o"]),
        );
        words.extend(kept.iter().flat_map(|&path| ["-path", path, "-prune", "-o"]));
        words.extend(["-type", "f", "-size", "+0"]);
        let command = words.into_iter().map(str::to_owned).collect();
        Self { command, remedy }
    }

    /// The search of the replicas' copies of the code, unless their files are kept or carried over.
    async fn of_code(
        client: &Client,
        current: &AgentSpec,
        next: Option<&AgentSpec>,
    ) -> Result<Option<Self>, CliError> {
        if !current.has_writable_code()
            || current.keeps_files()
            || next.is_some_and(|next| next.runs_as(current))
        {
            return Ok(None);
        }
        let mut remedy = "pass --keep-files to `quorate deploy` or `quorate agent update`";
        if next.is_some_and(AgentSpec::keeps_code) {
            // The runners save the files for the next spec, unless an earlier save returns instead.
            let has_other_saves =
                |past: &AgentSpec| past.keeps_files() || past.has_state_dir() && !current.has_state_dir();
            let history = client.agent_history(&current.name).await?.items;
            if !history.iter().any(|past| has_other_saves(&past.spec)) {
                return Ok(None);
            }
            remedy = "copy them into the project; they are not carried over, because files were kept earlier";
        }
        Ok(Some(Self::new(IN_CODE, &[], PACKAGES, &[], remedy)))
    }

    /// The searches of a container that is replaced.
    fn of_container(current: &AgentSpec, next: Option<&AgentSpec>, copied_files: &[String]) -> Vec<Self> {
        let mut copies = Vec::new();
        let mut others = Vec::new();
        for one in current.mounts() {
            match one.kind {
                MountKind::Empty | MountKind::Anonymous => copies.push(one.target.as_str()),
                _ => others.push(one.target.as_str()),
            }
        }
        if current.container.as_ref().is_some_and(|one| one.files.is_some()) {
            copies.extend(copied_files.iter().map(String::as_str));
        }
        others.extend(current.kept_copies());
        copies.retain(|path| !others.contains(path));
        let mut all = Vec::new();
        if !copies.is_empty() {
            let remedy = "download them with `quorate agent exec`, and mount a named volume";
            all.push(Self::new(IN_PATHS, &copies, Mount::DISPOSABLE, &others, remedy));
        }
        if current.image_upload.is_some() {
            let (script, remedy) = if current.keeps_image_changes() {
                (
                    OUTSIDE_WORKDIR,
                    "download them with `quorate agent exec`, and give the Dockerfile a `WORKDIR` or a `VOLUME` for them (list disposable ones in `files.exclude`)",
                )
            } else {
                (
                    IN_IMAGE,
                    "download them with `quorate agent exec`, and add them to the project; --set files.image=true keeps later ones",
                )
            };
            let mut ignored = [others, copies].concat();
            ignored.extend(SYSTEM_DIRS.split(' '));
            let mut names = format!("{PACKAGES} .cache .npm");
            let excluded = next
                .unwrap_or(current)
                .files
                .iter()
                .flat_map(|files| &files.exclude);
            for pattern in excluded.map(|one| one.trim_end_matches('/')) {
                if pattern.starts_with('/') {
                    ignored.push(pattern);
                } else if !pattern.contains(['/', ' ', '!']) {
                    names = format!("{names} {pattern}");
                }
            }
            all.push(Self::new(script, &[], &names, &ignored, remedy));
        }
        all
    }

    /// The files that it finds in a replica, without logs and caches.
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
        let mut files = Vec::from_iter(lines.filter(|path| !is_scratch(path)).map(str::to_owned));
        files.sort_unstable();
        // A mounted file is listed again with the directory that it is in.
        files.dedup();
        Ok(files)
    }

    /// A replica that has such files. One that cannot be searched gets a warning, because it may need the change to run at all.
    async fn first_hit(&self, client: &Client, agent: &AgentView) -> Option<(u32, Vec<String>)> {
        let name = agent.name.as_str();
        let replicas = agent.replicas.iter();
        let running = replicas.filter(|one| one.placement.is_some() && !one.state.is_terminal());
        let search = |ordinal| async move {
            (
                ordinal,
                timeout(SEARCH_TIME, self.run(client, name, ordinal)).await,
            )
        };
        let mut results = stream::iter(Vec::from_iter(running.map(|one| one.ordinal)))
            .map(search)
            .buffer_unordered(CONCURRENT_SEARCHES);
        let mut failure = None;
        while let Some((ordinal, result)) = results.next().await {
            match result.unwrap_or_else(|_| Err("the search took too long".into())) {
                Ok(files) if files.is_empty() => {}
                Ok(files) => return Some((ordinal, files)),
                Err(why) => failure = Some((ordinal, why)),
            }
        }
        let (ordinal, why) = failure?;
        let why = escaped(&why);
        eprintln!(
            "warning: cannot check whether the change deletes files that {name}/{ordinal} has written: {why}"
        );
        None
    }
}

/// Fails if the replacement would delete files that a replica has written.
pub(super) async fn check(
    client: &Client,
    agent: &AgentView,
    replacement: Replacement<'_>,
) -> Result<(), CliError> {
    let current = &agent.spec;
    let (change, next, mut searches) = match replacement {
        Replacement::Restart => ("restart", None, Vec::new()),
        Replacement::Update { next: Some(next), .. } if next.image_key() == current.image_key() => {
            ("update", Some(next), Vec::new())
        }
        Replacement::Update { next, copied_files } => {
            ("update", next, Search::of_container(current, next, copied_files))
        }
    };
    searches.extend(Search::of_code(client, current, next).await?);
    for search in searches {
        if let Some((ordinal, mut files)) = Box::pin(search.first_hit(client, agent)).await {
            let more = if files.len() > NAMED_FILES {
                " and more"
            } else {
                ""
            };
            files.truncate(NAMED_FILES);
            let files = escaped(&files.join(", ")).into_owned();
            return Err(CliError::local(
                format!(
                    "the {change} would delete files that {}/{ordinal} has written: {files}{more}",
                    agent.name
                ),
                format!(
                    "nothing was changed; to keep them, {}; to delete them, pass --discard-data",
                    search.remedy
                ),
            ));
        }
    }
    Ok(())
}
