//! The danger of a deploy that changes or removes a bundled file which a replica has changed too.
//!
//! A current runner keeps the replica's version in any case, so this check makes the user decide whether the deploy's is needed. It
//! stays silent where that is no decision, or where it cannot tell. A runner of 0.4.0 replaces the file, so there it protects the data.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_archive::{
    ArchiveError, Item,
    save_format::{BLOCK_BYTES, BlockId, Entry, Tree, block_id},
    visit,
};
use tokio::time::{Instant, timeout_at};

use super::{
    Change,
    saves::{BlockingReader, NAMED_FILES, Saves},
};
use crate::{
    api_types::{Danger, DangerReport},
    model::{
        AgentSpec, BundleId, Bundles, ConflictSide, ReplicaId,
        save::{DELETED_LINK, SAVED_CODE, SQLITE_HEADER, is_scratch},
        text::sanitize,
    },
    task::run_blocking,
};

/// Reports the conflicts of the first replica that has any.
pub(super) async fn overwritten(change: &Change<'_>, allowed: &[Danger]) -> Option<DangerReport> {
    let Change { current, next, saves } = change;
    let [old, new] = [current, next].map(|spec| spec.bundles.as_deref().filter(|_| spec.keeps_code()));
    let (old, new) = old
        .zip(new)
        .filter(|(old, new)| old.whole_code() != new.whole_code())?;
    let ids = (&to_compare(old, new)[..], &to_compare(new, old)[..]);
    // The command line also asks before it uploads the code. Without the code, apply rejects the change.
    ids.1
        .iter()
        .try_for_each(|id| saves.state.usable_bundle(*id).map(drop))?;
    let mut deploy = None;
    for ordinal in 1..=current.replicas.min(next.replicas) {
        let id = saves.replica(ordinal);
        let replaces = has_runner_of_0_4(saves, id);
        if replaces && allowed.contains(&Danger::DiscardData) {
            continue;
        }
        let search = search(change, ids, id, replaces, &mut deploy);
        let found = timeout_at(saves.deadline, search).await.ok().flatten();
        let name = format!("{}/{ordinal}", current.name);
        match found {
            Some(paths) if paths.is_empty() => {}
            found if replaces => return Some(replaced(&name, found.as_deref())),
            Some(paths) => return Some(undecided(&name, &paths, saves.state.is_v5())),
            None => {}
        }
    }
    None
}

/// The bundles of some code that may have a contested file. The code comes last, because its entries hide those of its parts.
fn to_compare(bundles: &Bundles, other: &Bundles) -> Vec<BundleId> {
    let may_conflict = |(path, id): &(&String, &BundleId)| {
        other.parts.get(*path) != Some(id) && !Path::new(path).ends_with("node_modules")
    };
    let parts = bundles.parts.iter().filter(may_conflict).map(|(_, id)| *id);
    parts.chain([bundles.code]).collect()
}

/// The conflicts in a replica's latest save, or `None` if they are unknown. The bundles are read into `deploy` when first needed.
async fn search(
    change: &Change<'_>,
    (old, new): (&[BundleId], &[BundleId]),
    id: ReplicaId,
    replaces: bool,
    deploy: &mut Option<Arc<Deploy>>,
) -> Option<Vec<String>> {
    let Some(save) = change.saves.open(id.ordinal).await.ok()? else {
        return Some(Vec::new());
    };
    let listing = save.into_listing(id, 0, None);
    if written(listing.tree()).next().is_none() {
        return Some(Vec::new());
    }
    if deploy.is_none() {
        let (old, new) = tokio::join!(read_bundles(&change.saves, old), read_bundles(&change.saves, new));
        *deploy = Some(Arc::new(Deploy {
            old: old?,
            new: new?,
            spec: change.next.clone(),
        }));
    }
    let deploy = deploy.clone()?;
    let conflicts = move || {
        let all = written(listing.tree()).filter(|(path, entry)| deploy.conflicts(path, entry, replaces));
        let names = all.map(|(path, _)| sanitize(&path.to_string_lossy(), 200));
        names.take(NAMED_FILES + 1).collect()
    };
    run_blocking(conflicts).await.ok()
}

/// The files and links that a save has beside the code, with their paths in the bundle.
fn written(tree: &Tree) -> impl Iterator<Item = (&Path, &Entry)> {
    let entries = tree.entries().filter(|(_, entry)| {
        !matches!(entry, Entry::Directory { .. }) && entry.target() != DELETED_LINK.as_bytes()
    });
    entries.filter_map(|(path, entry)| Some((path.strip_prefix(SAVED_CODE).ok()?, entry)))
}

/// Whether the replica's next process may start on such a runner.
fn has_runner_of_0_4(saves: &Saves<'_>, id: ReplicaId) -> bool {
    let placed = saves.state.active(id).map(|placement| placement.container);
    let mut containers = saves.state.containers(None);
    containers.any(|one| placed.is_none_or(|id| id == one.id) && one.capabilities.runner.starts_with("0.4."))
}

/// A file or a link of a bundle.
#[derive(Debug, PartialEq, Eq)]
enum Bundled {
    File {
        blocks: Vec<BlockId>,
        size: u64,
        mode: u32,
        is_database: bool,
    },
    Link(PathBuf),
}

impl Bundled {
    fn of_file(is_executable: bool, size: u64, content: &mut dyn Read) -> io::Result<Self> {
        let mut blocks = Vec::new();
        let mut is_database = false;
        let mut block = Vec::with_capacity(BLOCK_BYTES);
        while (&mut *content).take(BLOCK_BYTES as u64).read_to_end(&mut block)? > 0 {
            is_database |= blocks.is_empty() && block.starts_with(SQLITE_HEADER);
            blocks.push(block_id(&block));
            block.clear();
        }
        Ok(Self::File {
            blocks,
            size,
            mode: if is_executable { 0o755 } else { 0o644 },
            is_database,
        })
    }

    fn has_content_of(&self, entry: &Entry) -> bool {
        match (self, entry) {
            (Self::File { blocks, size, .. }, Entry::File(file)) => {
                (blocks, size) == (&file.blocks, &file.size)
            }
            (Self::Link(target), Entry::Link { .. }) => {
                target.as_os_str().as_encoded_bytes() == entry.target()
            }
            _ => false,
        }
    }

    /// Whether a save has the file only for its permissions. With the same ones, the replica has written that content itself, and
    /// the project has a downloaded copy.
    fn differs_only_in_mode(&self, entry: &Entry) -> bool {
        matches!((self, entry), (Self::File { mode, .. }, Entry::File(file)) if *mode != file.mode)
            && self.has_content_of(entry)
    }
}

type Files = BTreeMap<PathBuf, Bundled>;

async fn read_bundles(saves: &Saves<'_>, ids: &[BundleId]) -> Option<Files> {
    let mut all = Files::new();
    for id in ids {
        all.extend(read_bundle(saves, *id).await?);
    }
    Some(all)
}

async fn read_bundle(saves: &Saves<'_>, id: BundleId) -> Option<Files> {
    let parts = saves.state.usable_bundle(id)?.parts.clone();
    let reader = BlockingReader::of(saves.app, parts).await.ok()?;
    let deadline = saves.deadline;
    run_blocking(move || list(reader, deadline)).await.ok()?.ok()
}

/// Blocks. It gives up at the deadline, because nothing else can cancel it.
fn list(bundle: impl Read, deadline: Instant) -> Result<Files, ArchiveError> {
    let mut files = Files::new();
    visit(bundle, |path, item| {
        let bundled = match item {
            _ if Instant::now() > deadline => Err(io::ErrorKind::TimedOut.into()),
            // No save has the packages, which are most of a large bundle.
            _ if path.iter().any(|name| name == "node_modules") => return Ok(()),
            Item::Directory => return Ok(()),
            Item::Link(target) => Ok(Bundled::Link(target)),
            Item::File {
                is_executable,
                bytes,
                content,
            } => Bundled::of_file(is_executable, bytes, content),
        };
        files.insert(path.to_owned(), bundled.map_err(ArchiveError::io(path))?);
        Ok(())
    })?;
    Ok(files)
}

struct Deploy {
    old: Files,
    new: Files,
    spec: AgentSpec,
}

impl Deploy {
    /// Whether the user must decide about a file that a replica has written. A runner of 0.4.0 `replaces` such files.
    fn conflicts(&self, path: &Path, entry: &Entry, replaces: bool) -> bool {
        let old = self.old.get(path);
        let new = self.new.get(path);
        let is_contested = old != new
            && !new.is_some_and(|new| new.has_content_of(entry))
            && !old.is_some_and(|old| old.differs_only_in_mode(entry));
        if !is_contested || self.is_never_replaced(path) || is_scratch(&path.to_string_lossy()) {
            return false;
        }
        let side = self.spec.files_policy().and_then(|files| files.side_of(path));
        if replaces {
            return new.is_some() && side != Some(ConflictSide::Bundle);
        }
        // A deploy is first judged without the files of its release command.
        let may_return = new.is_none() && self.spec.is_released();
        side.is_none() && old.is_some() && !may_return
    }

    /// Whether a path belongs to an SQLite database or to `keep_files`.
    fn is_never_replaced(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        let suffixes = ["-wal", "-journal", "-shm"];
        let base = Path::new(
            suffixes
                .iter()
                .find_map(|end| text.strip_suffix(end))
                .unwrap_or(&text),
        );
        let is_database = |files: &Files| {
            matches!(
                files.get(base),
                Some(Bundled::File {
                    is_database: true,
                    ..
                })
            )
        };
        is_database(&self.old)
            || is_database(&self.new)
            || self.spec.kept_files().iter().any(|kept| base.starts_with(kept))
    }
}

/// The first few paths, as a list and as a phrase.
fn named(paths: &[String]) -> (Vec<String>, String) {
    let files = Vec::from_iter(paths.iter().take(NAMED_FILES).cloned());
    let more = if paths.len() > NAMED_FILES {
        " and more"
    } else {
        ""
    };
    let phrase = files.join(", ") + more;
    (files, phrase)
}

fn undecided(replica: &str, paths: &[String], can_remember: bool) -> DangerReport {
    let (files, phrase) = named(paths);
    let flags = |flag: &str| {
        let each = files.iter().map(|path| format!("{flag} {}", quoted(path)));
        Vec::from_iter(each).join(" ")
    };
    let mut flag = flags(Danger::Conflict.flag());
    let mut advice = format!(
        "to keep the replica's version, pass {}",
        flags("--prefer-replica")
    );
    if !can_remember {
        flag += " after `quorate cluster finalize`";
        advice = "to keep the replica's version, list the files in `keep_files`".into();
    } else if paths.len() > 1 {
        advice += " (or a directory)";
    }
    let detail = format!("the deploy would replace or remove files that {replica} has changed too: {phrase}");
    DangerReport {
        flag,
        files,
        ..DangerReport::new(Danger::Conflict, detail, advice)
    }
}

fn replaced(replica: &str, paths: Option<&[String]>) -> DangerReport {
    let (files, phrase) = paths.map_or_else(|| (Vec::new(), "they cannot be listed".into()), named);
    let detail = format!(
        "the runner of {replica} is of version 0.4, and would replace files that the replica has written: {phrase}"
    );
    let advice = "to keep them, upgrade that runner, or list them in `keep_files`";
    DangerReport {
        files,
        ..DangerReport::new(Danger::DiscardData, detail, advice)
    }
}

/// A path as one word of a shell.
fn quoted(path: &str) -> String {
    if path
        .chars()
        .all(|one| one.is_alphanumeric() || "/._-".contains(one))
    {
        return path.to_owned();
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use quorate_archive::save_format::File;
    use serde_json::json;

    use super::*;

    /// `#` stands for the header of an SQLite database, and an empty text for no file.
    fn bundled(path: &str, text: &str) -> Files {
        let text = text.replace('#', "SQLite format 3\0");
        let file = Bundled::of_file(false, text.len() as u64, &mut text.as_bytes()).unwrap();
        Files::from_iter((!text.is_empty()).then(|| (path.into(), file)))
    }

    #[test]
    fn a_choice_is_needed_only_where_the_runner_would_have_to_guess() {
        let spec = json!({
            "name": "shop",
            "files": {"prefer": {"ours": "replica", "theirs": "bundle"}},
            "bundles": {"code": "0".repeat(64), "writable": true, "kept_files": ["kept"]},
        });
        // The last two columns are for a current runner, and for one of 0.4.0.
        for (path, old, new, own, mode, expected) in [
            ("changed", "1", "2", "9", 0o644, [true, true]),
            ("removed", "1", "", "9", 0o644, [true, false]),
            ("downloaded", "9", "2", "9", 0o644, [true, true]),
            ("created", "", "2", "9", 0o644, [false, true]),
            ("ours/a", "1", "2", "9", 0o644, [false, true]),
            ("theirs/a", "1", "2", "9", 0o644, [false, false]),
            ("unchanged", "1", "1", "9", 0o644, [false, false]),
            ("identical", "1", "9", "9", 0o644, [false, false]),
            ("chmod", "1", "2", "1", 0o755, [false, false]),
            ("database", "#1", "#2", "9", 0o644, [false, false]),
            ("kept/a", "1", "2", "9", 0o644, [false, false]),
            ("package-lock.json", "1", "2", "9", 0o644, [false, false]),
            ("app.log", "1", "2", "9", 0o644, [false, false]),
        ] {
            let deploy = Deploy {
                old: bundled(path, old),
                new: bundled(path, new),
                spec: serde_json::from_value(spec.clone()).unwrap(),
            };
            let entry = Entry::File(File {
                details: Default::default(),
                mode,
                owner: (0, 0),
                modified: 0,
                size: own.len() as u64,
                blocks: vec![block_id(own.as_bytes())],
            });
            let found = [false, true].map(|replaces| deploy.conflicts(path.as_ref(), &entry, replaces));
            assert_eq!(found, expected, "{path}");
        }
    }
}
