//! Prepares a replica's code and home for its next process. Everything here blocks, and can be repeated after a crash.

mod merge;
mod sides;

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt, fchown},
    path::Path,
};

use nix::unistd::{Gid, Uid};

use self::{merge::Merge, sides::Sides};
use crate::{
    agents::removal,
    bundles::code::Code,
    files::{
        disk::{
            DIR,
            dir::Dir,
            flush::{Flush, sync_dir},
            ignore_absent, ownership,
        },
        kept::{
            CODE, COMPLETE, FILES, HOME, REPLACED, SAVED_FILES,
            index::Index,
            listed::{add_aliases, relink_kept_files, unlink_kept_files},
            local_checkpoint,
        },
    },
    isolation::account::Account,
    model::{AgentSpec, Generation},
};

const SCRATCH: &str = "scratch";

/// One start of a replica.
pub(crate) struct Layout<'a> {
    /// The parent of its state directory. Only the runner can enter it.
    pub entry: &'a Path,
    pub spec: &'a AgentSpec,
    pub generation: Generation,
    /// The unpacked code, if the replica has a writable copy.
    pub bundle: Option<Code>,
    pub owner: Option<Account>,
    /// Whether the files may be the only copy, and were not just restored.
    pub is_in_place: bool,
}

impl Layout<'_> {
    /// Returns whether the code differs from that with which the files were saved.
    pub(crate) fn prepare(&self) -> io::Result<bool> {
        let (used, saved) = (self.entry.join(FILES), self.entry.join(DIR).join(SAVED_FILES));
        let is_dir = |path: &Path| path.symlink_metadata().is_ok_and(|found| found.is_dir());
        if !is_dir(&used) {
            ignore_absent(fs::remove_file(self.entry.join(COMPLETE)))?;
        }
        let state = Dir::open(&self.entry.join(DIR))?;
        match (self.spec.keeps_files(), is_dir(&used)) {
            (false, false) => return relink_kept_files(&state, self.spec.kept_files()).map(|()| false),
            (false, true) => {
                for dir in [CODE, HOME, REPLACED]
                    .map(|name| used.join(name))
                    .iter()
                    .chain([&used])
                {
                    ignore_absent(ownership::hand_over(dir, self.owner))?;
                }
                fs::rename(used, state.at(SAVED_FILES))?;
                return relink_kept_files(&state, self.spec.kept_files()).map(|()| false);
            }
            (true, false) if is_dir(&saved) => fs::rename(state.at(SAVED_FILES), &used)?,
            (true, _) => {}
        }
        let files = open_files(self.entry)?;
        for name in [CODE, HOME, REPLACED] {
            if files.kind(name)?.is_some() || name != CODE && self.spec.keeps_home() || self.bundle.is_some()
            {
                files
                    .provide(name, self.owner)?
                    .0
                    .set_permissions(Permissions::from_mode(0o700))?;
                ownership::hand_over(&files.at(name), self.owner)?;
            }
        }
        ignore_absent(ownership::give(&files.at(local_checkpoint::FILE), self.owner))?;
        let Some(bundle) = &self.bundle else {
            return Ok(false);
        };
        let code = Dir::open(&files.at(CODE))?;
        unlink_kept_files(self.entry, &code, self.spec.kept_files(), self.owner)?;
        let is_new_code = self.merge(&files, &code, bundle)?;
        // A program may rely on the directories of its `keep_files`. Where one cannot be created, it gets its own error.
        let parents = self
            .spec
            .kept_files()
            .iter()
            .filter_map(|path| Path::new(path).parent());
        parents.for_each(|dir| _ = code.provide(dir, self.owner));
        if self.spec.has_state_dir() {
            add_aliases(&state, self.spec.kept_files());
        }
        Ok(is_new_code)
    }

    fn merge(&self, files: &Dir, code: &Dir, bundle: &Code) -> io::Result<bool> {
        let id = bundle.id;
        let (old, is_complete) = (Index::read(files)?, self.entry.join(COMPLETE).try_exists()?);
        let sides = Sides::new(self.spec);
        let is_laid_out = old.bundle == Some(id) && is_complete;
        let new = match old.bundle == Some(id) {
            true if is_laid_out && !sides.replaces_any(&old.hidden) => return Ok(false),
            true => old.clone(),
            false => Index {
                generation: self.generation,
                previous: old.bundle.or(old.previous),
                ..Index::of_bundle(bundle, &old)?
            },
        };
        // If a rollback follows a crash, the files of the unfinished deploy must not pass for the replica's.
        if self.is_in_place && !is_laid_out {
            old.during_change_to(&new).write(files)?;
        }
        let scratch = self.entry.join(SCRATCH);
        ignore_absent(removal::remove(&scratch))?;
        DirBuilder::new().mode(0o700).create(&scratch)?;
        let merge = Merge {
            old: &old,
            new,
            bundle,
            kept: self.spec.kept_files(),
            sides: &sides,
            owner: self.owner,
            files,
            scratch: &scratch,
            is_seeded: false,
            // An interrupted merge has left changes that this one does not repeat.
            changed: (self.is_in_place && is_complete && old.attempted.is_empty()).then(Flush::default),
        };
        let (new, changed) = merge.run(code, is_complete)?;
        // Neither must a file that a power cut has left empty. A restored directory is flushed before it gets its marker.
        if self.is_in_place {
            changed
                .map_or_else(|| Flush::prepare(&self.entry.join(FILES)), Ok)?
                .run()?;
        }
        if self.is_in_place || new != old {
            new.write(files)?;
        }
        File::create(self.entry.join(COMPLETE))?;
        sync_dir(self.entry)?;
        Ok(old.bundle != Some(id))
    }
}

/// Opens or creates a replica's `files`. It belongs to the runner, so that the agent cannot replace its directories with links.
pub(crate) fn open_files(entry: &Path) -> io::Result<Dir> {
    let files = Dir::open(entry)?.provide(FILES, None)?;
    fchown(
        &files.0,
        Some(Uid::effective().as_raw()),
        Some(Gid::effective().as_raw()),
    )?;
    files.0.set_permissions(Permissions::from_mode(0o711))?;
    Ok(files)
}

/// The clauses about its files in the reason of a running replica.
pub(crate) fn notes(files: &Path) -> impl Iterator<Item = String> + use<> {
    Dir::open(files)
        .and_then(|files| Index::read(&files))
        .unwrap_or_default()
        .notes()
}
