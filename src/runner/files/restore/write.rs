//! Carries out a [`Plan`]: creates the entries of a save, writes the downloaded blocks, and sets the metadata. Everything here blocks.
//!
//! The runner may be root, and the directory may be the agent's, so no link is followed.

use std::{
    fs::{self, DirBuilder, Permissions},
    io::{self, Read},
    os::unix::{
        ffi::OsStrExt,
        fs::{DirBuilderExt, FileExt, OpenOptionsExt, PermissionsExt, fchown, lchown, symlink},
    },
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, FileType, futimens, utimensat};

use super::plan::{Plan, Present};
use crate::{
    archive::PERMISSION_BITS,
    files::{
        disk::{
            dir::{Dir, allow},
            metadata::{set_attributes, timestamps},
            nofollow,
        },
        kept::{
            index::name_of,
            scope::Scope,
            volumes::{ignore_denied, is_in_volume},
        },
    },
    isolation::account::Account,
    model::is_in_image,
    save_format::{Entry, File, HOLE, Tree},
};

/// Consecutive blocks are written together, up to this size.
const WRITE_BYTES: usize = 256 << 10;

/// Writes one plan into a directory.
pub(crate) struct Writer<'a> {
    plan: &'a Plan,
    root: Dir,
    /// The user of the replica's next process, unless it is the runner's.
    owner: Option<Account>,
    /// The directory that was opened last. The entries are sorted, so the next one is often in it.
    parent: Option<(PathBuf, Dir)>,
}

impl<'a> Writer<'a> {
    /// `blocks` has the bytes of [`Plan::missing`].
    pub(crate) fn run(
        plan: &'a Plan,
        root: &Path,
        owner: Option<Account>,
        mut blocks: impl Read,
    ) -> io::Result<()> {
        let mut writer = Self {
            plan,
            root: Dir::open(root)?,
            owner,
            parent: None,
        };
        let named = |path: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("cannot copy {path:?}: {error}"))
        };
        for (path, entry) in plan.entries() {
            let created = writer.create(path, entry, &mut blocks);
            created.map_err(|error| named(path, error))?;
        }
        // A directory is finished after its contents, which change its time and may need its permissions.
        let directories = plan
            .entries()
            .filter(|(_, entry)| matches!(entry, Entry::Directory { .. }));
        for (path, entry) in Vec::from_iter(directories).into_iter().rev() {
            let opened = writer.locate(path).and_then(|at| Dir::open(&at));
            let finished = opened.and_then(|dir| writer.finish(&dir.0, path, entry));
            finished.map_err(|error| named(path, error))?;
        }
        Ok(())
    }

    /// A path to an entry through its open directory. It is valid until the next call.
    fn locate(&mut self, path: &Path) -> io::Result<PathBuf> {
        let above = path.parent().unwrap_or(path);
        let (_, dir) = match self.parent.take().filter(|(open, _)| open == above) {
            Some(open) => self.parent.insert(open),
            None => self.parent.insert((above.into(), self.open_parent(path)?)),
        };
        Ok(dir.at(name_of(path)))
    }

    fn open_parent(&self, path: &Path) -> io::Result<Dir> {
        let opened = nofollow::open_parent(&self.root.0, path)?;
        let (dir, _) = opened.ok_or_else(|| io::Error::other("the save lacks its directory"))?;
        Ok(Dir(dir))
    }

    fn create(&mut self, path: &Path, entry: &Entry, blocks: &mut impl Read) -> io::Result<()> {
        if matches!(self.plan.present.get(path), Some(Present::Whole)) {
            return Ok(());
        }
        let at = self.locate(path)?;
        match (entry, self.plan.links.get(path)) {
            (Entry::Directory { .. }, _) => match DirBuilder::new().mode(0o700).create(at) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
                created => created,
            },
            (Entry::Link { target, .. }, _) => {
                symlink(std::ffi::OsStr::from_bytes(target), &at)?;
                self.set_owner(path, entry, |user, group| lchown(&at, user, group))?;
                if let Some(time) = entry.modified() {
                    utimensat(rustix::fs::CWD, at, &timestamps(time), AtFlags::SYMLINK_NOFOLLOW)?;
                }
                Ok(())
            }
            (Entry::File(_), Some(first)) => fs::hard_link(self.open_parent(first)?.at(name_of(first)), at),
            (Entry::File(file), None) => {
                let written = self.write_file(&at, path, file, blocks)?;
                self.finish(&written, path, entry)
            }
        }
    }

    fn write_file(&self, at: &Path, path: &Path, file: &File, from: &mut impl Read) -> io::Result<fs::File> {
        let is_new = !self.plan.present.contains_key(path);
        if !is_new {
            allow(at, 0o600)?;
        }
        let to = fs::File::options()
            .write(true)
            .create_new(is_new)
            .mode(0o600)
            .custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK)
            .open(at)?;
        let mut run = Vec::new();
        let mut start = 0;
        for block in self.plan.changed_blocks(path, file) {
            if start + run.len() as u64 != block.offset || run.len() >= WRITE_BYTES {
                to.write_all_at(&run, start)?;
                run.clear();
                start = block.offset;
            }
            let filled = run.len();
            run.resize(filled + block.bytes, 0);
            if block.id != HOLE {
                from.read_exact(&mut run[filled..])?;
            }
        }
        to.write_all_at(&run, start)?;
        if !is_new || start + run.len() as u64 != file.size {
            to.set_len(file.size)?;
        }
        Ok(to)
    }

    fn finish(&self, open: &fs::File, path: &Path, entry: &Entry) -> io::Result<()> {
        // The order matters: attributes need the permission to write, and a new owner clears the setuid bit.
        set_attributes(open, &entry.details().attributes)?;
        self.set_owner(path, entry, |user, group| fchown(open, user, group))?;
        if let Entry::Directory { mode, .. } | Entry::File(File { mode, .. }) = entry {
            open.set_permissions(Permissions::from_mode(mode & PERMISSION_BITS))?;
        }
        entry
            .modified()
            .map_or(Ok(()), |time| Ok(futimens(open, &timestamps(time))?))
    }

    fn set_owner(
        &self,
        path: &Path,
        entry: &Entry,
        change: impl FnOnce(Option<u32>, Option<u32>) -> io::Result<()>,
    ) -> io::Result<()> {
        // A program that starts as root may have given the image's files to the user that it changes to.
        if is_in_volume(path) || self.owner.is_none() && is_in_image(path) {
            let (user, group) = entry.owner();
            return ignore_denied(change(Some(user), Some(group)));
        }
        let owner = self.owner.unwrap_or_else(Account::of_runner);
        change(Some(owner.user), Some(owner.group))
    }
}

/// Gives the directories of a save their attributes and times again, after its files have been laid over the code or the image.
///
/// With other code they keep their new times, because programs take an unchanged time for unchanged contents.
pub(crate) fn finish_directories(
    root: &Path,
    scope: &Scope,
    tree: &Tree,
    is_new_code: bool,
) -> io::Result<()> {
    let root = nofollow::open_root(root)?;
    for (path, entry) in tree
        .entries()
        .filter(|(_, entry)| matches!(entry, Entry::Directory { .. }))
    {
        let finish = || {
            let Some(parent) = scope.open_parent(&root, path)? else {
                return Ok(());
            };
            let Some((dir, _)) = nofollow::open(&parent, &scope.locate(path), FileType::Directory)? else {
                return Ok(());
            };
            set_attributes(&dir, &entry.details().attributes)?;
            let time = entry
                .modified()
                .filter(|_| !(is_new_code && scope.has_originals(path)));
            time.map_or(Ok(()), |time| Ok(futimens(&dir, &timestamps(time))?))
        };
        ignore_denied(finish())?;
    }
    Ok(())
}
