//! `quorate agent restore` and `quorate agent files`, which use a replica's history of saves.

use std::{
    io::{Seek, Write},
    path::PathBuf,
    time::Duration,
};

use clap::Args;
use tokio::time::{Instant, sleep};

use super::{
    checkpoint::{deliver, temporary_file, temporary_file_failed},
    wait::{LOOK, RoomWatch, look, progress},
};
use crate::{
    CliError, Context,
    client::{
        Client, EventFilter, Page,
        checkpoints::SavePath,
        types::{AgentView, CheckpointView, RestoreRequest, RestoreView, SavedFile},
    },
    connection::timeouts::patiently,
    model::{AgentState, Desired, ObjectKind, text::escaped},
    model::{IMAGE_FILES_PREFIX, SAVED_WORKDIR, save::SAVED_CODE},
    output::{Row, age, all_pages, bytes, moment, or_dash},
    terminal::units::lifetime,
};

/// A process that cannot use the restored files is running for a moment, too.
const SETTLE: Duration = Duration::from_secs(1);

/// The arguments of `quorate agent restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// Agent name or ID
    pub(crate) name: String,
    /// Save to restore: a time such as '10m ago' or 2027-01-02T12:40:00Z, or a version from `quorate agent checkpoint ls`
    #[arg(long, value_name = "TIME")]
    to: String,
    /// Number of the replica to restore; required with a time if the agent has several
    #[arg(long)]
    replica: Option<u32>,
    /// How long to wait for the replica to run again
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_value = "15m", default_missing_value = "15m")]
    wait: u64,
}

/// The arguments of `quorate agent files`.
#[derive(Debug, Args)]
pub struct Files {
    /// Agent name or ID
    pub(crate) name: String,
    /// File or directory, as listed or relative to the code [default: all files]
    path: Option<String>,
    /// Save to read: a time such as '10m ago' or 2027-01-02T12:40:00Z, or a version [default: the latest]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Number of the replica [default: the one that has the version, or 1]
    #[arg(long)]
    replica: Option<u32>,
    /// Download the file, or a tar archive of the directory, to this file; `-` is standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(super) async fn restore(context: &Context, asked: Restore) -> Result<(), CliError> {
    let (Context { client, output }, name) = (context, &asked.name);
    let agent = client.agent(name).await?;
    if agent.spec.replicas > 1 && asked.replica.is_none() && asked.to.trim().parse::<u64>().is_err() {
        return Err(CliError::usage(
            format!(
                "agent {name} has {} replicas, each with its own files",
                agent.spec.replicas
            ),
            "choose one with `--replica`",
        ));
    }
    let request = RestoreRequest {
        to: asked.to.clone(),
        replica: asked.replica,
    };
    let restored = client.restore_agent(name, &request).await?;
    let CheckpointView {
        replica,
        version,
        saved_at,
        ..
    } = restored.save;
    let save = format!("save {version} of {} ({} ago)", moment(saved_at), age(saved_at));
    if agent.desired != Desired::Running || agent.spec.is_job() || replica > agent.spec.replicas {
        let sentence = format!("{name}/{replica} is not running; its next start will be from {save}");
        return output.print_result(&sentence, &restored);
    }
    eprintln!("restoring {name}/{replica} to {save}");
    await_start(client, &agent, &restored, asked.wait).await?;
    check_not_cancelled(client, name, restored.revision).await?;
    let replaced = replaced_version(client, name, &restored).await?;
    let undo =
        replaced.map(|version| format!("; to undo this, run `quorate agent restore {name} --to {version}`"));
    let sentence = format!("{name}/{replica} runs from {save}{}", undo.unwrap_or_default());
    output.print_result(&sentence, &restored)
}

/// Waits until the replica runs under an epoch that began after the restore.
async fn await_start(
    client: &Client,
    before: &AgentView,
    restored: &RestoreView,
    seconds: u64,
) -> Result<(), CliError> {
    let (name, ordinal) = (&before.name, restored.save.replica);
    let (began, mut room) = (Instant::now(), RoomWatch::default());
    let (mut shown, mut running) = (String::new(), None);
    let left = || Duration::from_secs(seconds).saturating_sub(began.elapsed());
    let stopped = || {
        CliError::local(
            format!("{name}/{ordinal} was stopped or removed before it ran from the save"),
            "if it starts again, it is restored then; `quorate events` shows what happened",
        )
    };
    loop {
        let agent = look(client, &before.id.to_string(), left()).await?;
        let agent = agent
            .filter(|agent| agent.desired == Desired::Running)
            .ok_or_else(stopped)?;
        let replica = agent
            .replicas
            .iter()
            .find(|one| one.ordinal == ordinal)
            .ok_or_else(stopped)?;
        let line = progress(&agent, replica, began.elapsed());
        if line != shown {
            eprintln!("{}", escaped(&line));
            shown = line;
        }
        let process = (replica.epoch, replica.restarts);
        running = running.filter(|(known, _)| *known == process);
        match replica.state {
            _ if replica.epoch <= restored.revision => {}
            AgentState::Running if running.get_or_insert((process, Instant::now())).1.elapsed() >= SETTLE => {
                return Ok(());
            }
            AgentState::Stopped if replica.sleeping || replica.exit_code == Some(0) => return Ok(()),
            AgentState::Failed | AgentState::CrashLoop => {
                return Err(CliError::local(
                    format!(
                        "{name}/{ordinal} has failed after the restore: {}",
                        replica.reason
                    ),
                    format!(
                        "`quorate agent logs {name}` shows its output, and `quorate agent checkpoint ls {name}` the save that \
                         undoes the restore"
                    ),
                ));
            }
            _ => {}
        }
        room.check(client, &agent).await?;
        if left().is_zero() {
            return Err(CliError::local(
                format!("the restore is not done after {seconds} s: {}", replica.reason),
                format!("it is still in progress: follow it with `quorate agent get {name}`"),
            ));
        }
        sleep(LOOK).await;
    }
}

/// Fails if the managers have cancelled the restore that was requested at `revision`.
pub(super) async fn check_not_cancelled(client: &Client, name: &str, revision: u64) -> Result<(), CliError> {
    let filter = EventFilter {
        after: None,
        kind: Some(ObjectKind::Agent),
        object: Some(name.into()),
    };
    let events = patiently(async || client.events(&filter, true, &Page::default()).await).await?;
    let mut later = events.items.iter().filter(|one| one.id.revision > revision);
    match later.find(|one| one.restore_cancelled) {
        None => Ok(()),
        Some(event) => Err(CliError::local(
            format!("agent {name}: {}", event.reason),
            format!(
                "it runs with the files that it had; try again when `quorate agent checkpoint ls {name}` shows a new save"
            ),
        )),
    }
}

/// Confirms that the replica started from the chosen save. Returns the version that this replaced, unless it has been deleted.
async fn replaced_version(
    client: &Client,
    name: &str,
    restored: &RestoreView,
) -> Result<Option<u64>, CliError> {
    let fetch = async |page: &Page| client.checkpoints_without_digests(name, page).await;
    let mut all = patiently(async || all_pages(Page::default(), &fetch).await)
        .await?
        .items;
    all.retain(|one| one.replica == restored.save.replica);
    let last_restore = all
        .iter()
        .rposition(|one| one.version > restored.revision && one.restored_from.is_some());
    match last_restore.filter(|at| all[*at].restored_from == Some(restored.save.version)) {
        Some(at) => Ok(at.checked_sub(1).map(|before| all[before].version)),
        None => Err(CliError::local(
            format!(
                "{name}/{} does not run from that save: another change replaced the restore",
                restored.save.replica
            ),
            format!("`quorate agent checkpoint ls {name}` shows its saves"),
        )),
    }
}

const RUNNERS_ENTRIES: [&str; 5] = [
    ".quorate-files",
    ".quorate-files/code.index",
    ".quorate-files/image",
    ".quorate-files/image/code.index",
    ".quorate-files/replaced",
];

/// The path by which the program knows an entry of a save, if that differs. A save has no mount points, so a volume has its name.
fn shown_path(path: &str) -> Option<String> {
    let places = [
        (SAVED_CODE, "."),
        (SAVED_WORKDIR, "."),
        (".quorate-files/home", "~"),
    ];
    let (top, inner) = path.split_at(path.find('/').unwrap_or(path.len()));
    if let Some(volume) = top.strip_prefix(".quorate-volume.") {
        return Some(format!("{volume}:/{}", inner.trim_start_matches('/')));
    }
    if let Some(dir) = top
        .strip_prefix(IMAGE_FILES_PREFIX)
        .filter(|dir| dir.starts_with('%'))
    {
        return Some(format!("{}{inner}", dir.replace('%', "/")));
    }
    places.into_iter().find_map(|(saved, shown)| {
        let rest = path
            .strip_prefix(saved)
            .filter(|rest| rest.is_empty() || rest.starts_with('/'))?;
        Some(format!("{shown}{rest}"))
    })
}

impl Row for SavedFile {
    fn head(wide: bool) -> Vec<&'static str> {
        let head = ["PATH", "KIND", "SIZE", "MODIFIED"].into_iter();
        head.chain(["MODE", "TARGET"].into_iter().filter(|_| wide))
            .collect()
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let cells = [
            shown_path(&self.path).unwrap_or_else(|| self.path.clone()),
            self.kind.clone(),
            or_dash((self.kind == "file").then(|| bytes(self.bytes))),
            or_dash(self.modified_at.map(moment)),
        ];
        let more = [format!("{:04o}", self.mode), or_dash(self.target.as_ref())];
        cells
            .into_iter()
            .chain(more.into_iter().filter(|_| wide))
            .collect()
    }
}

pub(super) async fn files(context: &Context, asked: Files) -> Result<(), CliError> {
    let Context { client, output } = context;
    let which = SavePath {
        agent: &asked.name,
        replica: asked.replica,
        at: asked.at.as_deref(),
        path: asked.path.as_deref(),
    };
    if let Some(out) = &asked.out {
        let mut file = temporary_file()?;
        let write = |part: bytes::Bytes| file.write_all(&part).map_err(temporary_file_failed);
        let version = client.stream_saved_file(which, write).await?;
        let size = file.stream_position().map_err(temporary_file_failed)?;
        file.rewind().map_err(temporary_file_failed)?;
        if !deliver(file, Some(out))? {
            return Ok(());
        }
        let sentence = format!("{} from save {version} written to {}", bytes(size), out.display());
        return output.print_result(&sentence, &serde_json::json!({"version": version, "bytes": size}));
    }
    let mut page = Page {
        limit: Some(1000),
        ..Page::default()
    };
    let mut all = client.saved_files(which, &page).await?;
    while let Some(next) = all.next.take() {
        page.after = Some(next);
        let more = client.saved_files(which, &page).await?;
        all.items.extend(more.items);
        all.next = more.next;
    }
    if output.is_table() {
        let time = all.saved_at.map(|at| format!(" of {}", moment(at)));
        let (version, size) = (all.version, bytes(all.bytes));
        eprintln!(
            "{}/{}, save {version}{}: {size}",
            asked.name,
            all.replica,
            time.unwrap_or_default()
        );
        // These are the runner's bookkeeping, and the program never sees them.
        all.items
            .retain(|one| !RUNNERS_ENTRIES.contains(&one.path.as_str()));
    }
    output.rows(&all.items, &all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_has_no_internal_paths() {
        for (saved, shown) in [
            (".quorate-files/code/db", "./db"),
            (".quorate-image.workdir/db", "./db"),
            (".quorate-image.%srv%files", "/srv/files"),
            (".quorate-image.%srv%files/50%", "/srv/files/50%"),
            (".quorate-volume.rows", "rows:/"),
            (".quorate-volume.rows/base/1", "rows:/base/1"),
        ] {
            assert_eq!(shown_path(saved).as_deref(), Some(shown));
        }
    }
}
