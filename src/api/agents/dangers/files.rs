//! The dangers to kept files: an agent that runs without them, and replicas that each see only a part of the data.

use std::{path::Path, sync::Arc};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::{
    Change, refuse,
    saves::{DataFile, KEPT_DIR, Place, Saves, search_archive},
};
use crate::{
    App,
    api_types::{Danger, DangerReport},
    http::Problem,
    model::{Agent, AgentSpec, Blob, Mount},
    state::State,
};

const DATABASE_EXTENSIONS: [&str; 4] = ["db", "db3", "sqlite", "sqlite3"];

/// Reports kept files that the next spec does not keep, or that belong to a replica which it removes.
pub(super) async fn dropped(change: &Change<'_>) -> Option<DangerReport> {
    let Change { current, next, saves } = change;
    let name = &current.name;
    let download = format!("download the files first with `quorate agent files {name}`");
    if let Some(loss) = Loss::between(current, next)
        && let Some(found) = saves
            .find(
                1..=current.replicas,
                Arc::new(move |file: &DataFile<'_>| loss.includes(file)),
            )
            .await
    {
        let effect = format!("the change would drop files that {} has kept", found.replica);
        let advice = format!("restore the settings that keep them, or {download}");
        return Some(found.report(Danger::DiscardData, &effect, &advice));
    }
    let removed = next.replicas + 1..=current.replicas;
    let found = saves.find(removed, Arc::new(is_own_data)).await?;
    let effect = format!(
        "the change would remove {}, which has files of its own",
        found.replica
    );
    Some(found.report(Danger::DiscardData, &effect, &download))
}

/// Reports the data of an agent that has had one process at a time, and would have several.
pub(super) async fn split(change: &Change<'_>) -> Option<DangerReport> {
    let Change { current, next, saves } = change;
    // With `autoscale`, `replicas` is the maximum.
    let (what, sees) = if current.replicas == 1 && next.replicas > 1 {
        ("a second replica", "would not see")
    } else if !current.may_overlap() && next.may_overlap() {
        (
            "a second process during a failover",
            "would get a diverging copy of",
        )
    } else {
        return None;
    };
    let found = saves.find(1..=current.replicas, Arc::new(is_own_data)).await?;
    let effect = format!("{what} {sees} the files that {} has written", found.replica);
    let advice = "keep one exclusive replica, or move the data to a database server";
    Some(found.report(Danger::SeparateFiles, &effect, advice))
}

/// Fails if an uploaded checkpoint, which is stored in `parts`, would make a replica start without its kept files.
pub(crate) async fn judge_upload(
    app: &App,
    state: &State,
    agent: &Agent,
    ordinal: u32,
    parts: Vec<Blob>,
) -> Result<(), Problem> {
    if !agent.spec.keeps_home() {
        return Ok(());
    }
    let is_kept = |file: &DataFile<'_>| matches!(file.place, Place::Code | Place::Home | Place::Image(_));
    let saves = Saves::new(app, state, agent);
    let Some(found) = saves.find(ordinal..=ordinal, Arc::new(is_kept)).await else {
        return Ok(());
    };
    let kept_entry = |path: &str, _| (path.split('/').next() == Some(KEPT_DIR)).then(String::new);
    if !search_archive(app, parts, 1, kept_entry).await?.is_empty() {
        return Ok(());
    }
    let effect = format!(
        "the upload has no `{KEPT_DIR}`, so {} would start without its kept files",
        found.replica
    );
    let advice = format!(
        "change and upload the archive from `quorate agent checkpoint get {} --replica {ordinal}`",
        agent.spec.name
    );
    refuse(&[found.report(Danger::DiscardData, &effect, &advice)])
}

/// Whether only one replica has a file. Replicas share volumes, and each one writes the files of a startup for itself. A database
/// counts even so, because a program may migrate it at each start, and because an empty one is about to get data.
fn is_own_data(file: &DataFile<'_>) -> bool {
    let extension = file.path.rsplit('.').next().unwrap_or_default();
    let is_database = DATABASE_EXTENSIONS.contains(&extension.trim_end_matches("-wal"));
    !matches!(file.place, Place::Volume(_)) && (is_database || !file.is_from_startup)
}

/// The files that one spec keeps and its successor does not.
struct Loss {
    current: AgentSpec,
    next: AgentSpec,
    excluded: Gitignore,
}

impl Loss {
    /// It is `None` if the specs show that nothing is lost, so that an ordinary update reads no save.
    fn between(current: &AgentSpec, next: &AgentSpec) -> Option<Self> {
        let loses = |keeps: fn(&AgentSpec) -> bool| keeps(current) && !keeps(next);
        let excludes_more = current
            .files_policy()
            .zip(next.files_policy())
            .is_some_and(|(old, new)| {
                old.exclude != new.exclude || old.exclude_volumes != new.exclude_volumes
            });
        let may_lose = loses(AgentSpec::has_state_dir)
            || loses(AgentSpec::keeps_code)
            || loses(AgentSpec::keeps_home)
            || loses(AgentSpec::keeps_image_changes)
            || current
                .kept_copies()
                .any(|old| !next.kept_copies().any(|new| new == old))
            || loses(saves_image_volumes)
            || excludes_more
            || current
                .kept_files()
                .iter()
                .any(|path| !next.kept_files().contains(path))
            || saved_volumes(current).any(|old| !saved_volumes(next).any(|new| new == old));
        if !may_lose {
            return None;
        }
        let mut excluded = GitignoreBuilder::new("");
        for pattern in next.files_policy().iter().flat_map(|files| &files.exclude) {
            // The runner also ignores a pattern that it cannot parse.
            _ = excluded.add_line(None, pattern);
        }
        Some(Self {
            current: current.clone(),
            next: next.clone(),
            excluded: excluded.build().unwrap_or_else(|_| Gitignore::empty()),
        })
    }

    fn includes(&self, file: &DataFile<'_>) -> bool {
        let Self {
            current,
            next,
            excluded,
        } = self;
        let is_excluded = || {
            excluded
                .matched_path_or_any_parents(file.path.trim_start_matches('/'), false)
                .is_ignore()
        };
        // The runner moves the files of `keep_files` between the code and the state directory, where `%` stands for `/`.
        let is_listed = |spec: &AgentSpec| {
            let path = file.path.replace('%', "/");
            spec.kept_files().iter().any(|listed| {
                let rest = path.strip_prefix(listed.as_str());
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '-']))
            })
        };
        match file.place {
            Place::StateDir | Place::Code if is_listed(current) && is_listed(next) => !next.has_saves(),
            Place::StateDir => current.has_state_dir() && (!next.has_state_dir() || is_listed(current)),
            Place::Code => current.keeps_code() && !is_listed(next) && (!next.keeps_code() || is_excluded()),
            Place::Home => current.keeps_home() && (!next.keeps_home() || is_excluded()),
            Place::Image(dir) => {
                let path = Path::new(&dir.replace('%', "/")).join(file.path);
                let is_copy = |spec: &AgentSpec| spec.kept_copies().any(|one| path.starts_with(one));
                current.keeps_image_changes()
                    && (!next.keeps_image_changes() || is_excluded() || is_copy(current) && !is_copy(next))
            }
            Place::Volume(name) if saved_volumes(next).any(|one| one == name) => false,
            Place::Volume(name) if current.mounts().iter().any(|one| one.source == name) => {
                saved_volumes(current).any(|one| one == name)
            }
            // Any other is a `VOLUME` of the image, which a mount or an exclusion at its path takes away.
            Place::Volume(name) => {
                let mounted = next.mounts().iter().map(|one| &one.target);
                let mut paths = mounted.chain(next.files.iter().flat_map(|files| &files.exclude_volumes));
                let is_taken = paths.any(|path| Mount::unnamed_volume(&next.name, path).source == name);
                saves_image_volumes(current) && (!saves_image_volumes(next) || is_taken)
            }
        }
    }
}

fn saved_volumes(spec: &AgentSpec) -> impl Iterator<Item = &str> {
    let saved = spec.mounts().iter().filter(|one| spec.saves_volume(one));
    saved.map(|one| one.source.as_str())
}

fn saves_image_volumes(spec: &AgentSpec) -> bool {
    spec.keeps_files() && spec.container.as_ref().is_some_and(|one| one.keeps_image_volumes)
}

#[cfg(test)]
#[path = "files_tests.rs"]
mod tests;
