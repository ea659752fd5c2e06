//! Finds the volumes that a replica saves, and restores the new ones. Everything here blocks.
//!
//! A volume outlives its containers, so it is never older than its last save, and is used as it is. The managers mark a volume that
//! they have just created with [`RESTORE_PENDING`]. Its save is unpacked inside it, and replaces the files of the image or the seed. The
//! mark is removed last, so an interrupted restore is repeated, and no process starts before that. When an operator restores a
//! save, the runner marks the existing volumes itself.

use std::{
    fs::{self, DirBuilder, File},
    io,
    os::{
        fd::AsRawFd,
        unix::{
            ffi::OsStrExt,
            fs::{DirBuilderExt, MetadataExt, lchown},
        },
    },
    path::{Path, PathBuf},
};

use rustix::fs::{FileType, syncfs};

use crate::{
    agents::removal,
    files::disk::{dir::Dir, ignore_absent},
    model::{AgentKind, AgentSpec, IMAGE_VOLUMES_FILE, Mount, MountKind, RESTORE_DIR, RESTORE_PENDING},
};

/// The start of a volume's name in a save.
const PREFIX: &str = ".quorate-volume.";

const UNPACKED: &str = "unpacked";

pub(crate) fn is_in_volume(path: &Path) -> bool {
    path.as_os_str().as_bytes().starts_with(PREFIX.as_bytes())
}

/// A mounted volume.
pub(crate) struct Volume {
    /// Its name in a save.
    pub name: PathBuf,
    /// Its canonical path.
    pub path: PathBuf,
    dir: Dir,
    /// The relative paths of the entries that are not its data: other mounts, and the runner's own directory.
    foreign: Vec<PathBuf>,
}

/// The mount points in [`/proc/self/mountinfo`](https://man7.org/linux/man-pages/man5/proc_pid_mountinfo.5.html).
pub(super) fn mount_points() -> io::Result<Vec<PathBuf>> {
    let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
    let unescape = |field: &str| {
        escapes
            .iter()
            .fold(field.to_owned(), |text, (code, plain)| text.replace(code, plain))
    };
    let table = fs::read("/proc/self/mountinfo")?;
    Ok(String::from_utf8_lossy(&table)
        .lines()
        .filter_map(|line| Some(unescape(line.split(' ').nth(4)?).into()))
        .collect())
}

/// A spec's mounts, with the volumes of its image.
pub(super) fn mounts(spec: &AgentSpec) -> io::Result<Vec<Mount>> {
    let mut all = spec.mounts().to_vec();
    if let Some(container) = spec.container.as_ref().filter(|one| one.keeps_image_volumes) {
        let paths: Vec<String> = serde_json::from_slice(&fs::read(IMAGE_VOLUMES_FILE)?)?;
        all.extend(container.image_volumes(&spec.name, paths));
    }
    Ok(all)
}

/// Removes the marks of the volumes that a service writes to without saving them. A later restore would overwrite its data.
///
/// # Errors
/// If a job would write to a volume that its service has yet to restore.
pub(crate) fn cancel_restores(spec: &AgentSpec) -> io::Result<()> {
    let is_unsaved =
        |one: &&Mount| one.kind == MountKind::Volume && !one.read_only && !spec.saves_volume(one);
    // A container of version 0.3 has no list of its image's volumes, and no marks.
    let all = mounts(spec).unwrap_or_default();
    let mut marks = all
        .iter()
        .filter(is_unsaved)
        .filter_map(|one| Dir::open(&Path::new(&one.target).join(RESTORE_DIR)).ok());
    marks.try_for_each(
        |dir| match spec.kind == AgentKind::Job && dir.kind(RESTORE_PENDING)?.is_some() {
            true => Err(io::Error::other(
                "one is not restored yet; start its service first",
            )),
            false => ignore_absent(fs::remove_file(dir.at(RESTORE_PENDING))),
        },
    )
}

/// Ignores entries that the runner cannot change. A non-root runner has the same user as the program, which cannot change them either.
pub(crate) fn ignore_denied(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::DirectoryNotEmpty
            ) =>
        {
            Ok(())
        }
        other => other,
    }
}

impl Volume {
    pub(crate) fn all_saved(spec: &AgentSpec) -> io::Result<Vec<Self>> {
        if !spec.keeps_files() || spec.container.is_none() {
            return Ok(Vec::new());
        }
        let (points, mut all) = (mount_points()?, Vec::<Self>::new());
        for mount in mounts(spec)?.iter().filter(|one| spec.saves_volume(one)) {
            match Self::open(mount, &points) {
                Ok(volume) if all.iter().any(|one| one.name == volume.name) => {}
                Ok(volume) => all.push(volume),
                Err(error) => {
                    let target = &mount.target;
                    return Err(io::Error::other(format!(
                        "volume {target}: {error}; list it in `files.exclude_volumes`"
                    )));
                }
            }
        }
        Ok(all)
    }

    pub(crate) fn open(mount: &Mount, points: &[PathBuf]) -> io::Result<Self> {
        // The trailing slash makes this fail for anything but a directory.
        let dir = Dir(File::open(format!("{}/", mount.target))?);
        let path = fs::read_link(format!("/proc/self/fd/{}", dir.0.as_raw_fd()))?;
        // The agent may have replaced a directory above the target with a link.
        if !points.contains(&path) || path.parent().is_none() {
            return Err(io::Error::other("it is not mounted"));
        }
        let inner = points
            .iter()
            .filter(|point| **point != path)
            .filter_map(|point| point.strip_prefix(&path).ok());
        Ok(Self {
            name: format!("{PREFIX}{}", mount.source).into(),
            foreign: inner
                .chain([Path::new(RESTORE_DIR)])
                .map(Path::to_owned)
                .collect(),
            path,
            dir,
        })
    }

    /// A path to the volume that the agent cannot redirect.
    pub(crate) fn pinned_path(&self) -> PathBuf {
        self.dir.at(".")
    }

    pub(crate) fn excludes(&self, saved: &Path) -> bool {
        saved
            .strip_prefix(&self.name)
            .is_ok_and(|inner| self.foreign.iter().any(|one| one == inner))
    }

    pub(crate) fn is_new(&self) -> io::Result<bool> {
        Ok(self.dir.kind(RESTORE_DIR)? == Some(FileType::Directory)
            && Dir::open(&self.dir.at(RESTORE_DIR))?
                .kind(RESTORE_PENDING)?
                .is_some())
    }

    /// Marks the volume as new, so that the next start replaces its files.
    pub(crate) fn mark_for_restore(&self) -> io::Result<()> {
        if self
            .dir
            .kind(RESTORE_DIR)?
            .is_some_and(|kind| kind != FileType::Directory)
        {
            fs::remove_file(self.dir.at(RESTORE_DIR))?;
        }
        self.dir.provide(RESTORE_DIR, None)?.write(RESTORE_PENDING, &[])?;
        self.dir.0.sync_all()
    }

    /// Fills a new volume from a save. `unpack` gets an empty directory, in which it creates the volume's entry. If the save
    /// has none, the volume keeps its first files.
    pub(crate) fn restore(&self, unpack: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let own = Dir::open(&self.dir.at(RESTORE_DIR))?;
        let (unpacked, root) = (own.at(UNPACKED), own.at(UNPACKED).join(&self.name));
        if own.kind(UNPACKED)? == Some(FileType::Directory) {
            removal::remove(&unpacked)?;
        }
        DirBuilder::new().mode(0o700).create(&unpacked)?;
        unpack(&unpacked)?;
        if Dir::open(&unpacked)?.kind(&self.name)? == Some(FileType::Directory) {
            self.clear(Path::new(""))?;
            self.move_in(&root, Path::new(""))?;
        }
        removal::remove(&unpacked)?;
        syncfs(&self.dir.0)?;
        fs::remove_file(own.at(RESTORE_PENDING))?;
        own.0.sync_all()?;
        ignore_denied(fs::remove_dir(self.dir.at(RESTORE_DIR)))
    }

    /// The relative paths of the entries in `listed`, as if that were the volume's directory `dir`.
    fn children(&self, listed: &Path, dir: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
        let mut all = Vec::new();
        for entry in fs::read_dir(listed)? {
            let entry = entry?;
            all.push((dir.join(entry.file_name()), entry.file_type()?.is_dir()));
        }
        all.retain(|(path, _)| !self.foreign.contains(path));
        Ok(all)
    }

    fn clear(&self, dir: &Path) -> io::Result<()> {
        self.children(&self.dir.at(dir), dir)?
            .iter()
            .try_for_each(|(path, is_dir)| {
                ignore_denied(match is_dir {
                    true => self.clear(path).and_then(|()| fs::remove_dir(self.dir.at(path))),
                    false => fs::remove_file(self.dir.at(path)),
                })
            })
    }

    fn move_in(&self, root: &Path, dir: &Path) -> io::Result<()> {
        for (path, is_dir) in self.children(&root.join(dir), dir)? {
            match self.dir.kind(&path)? {
                None => fs::rename(root.join(&path), self.dir.at(&path))
                    .map_err(|error| io::Error::other(format!("{path:?}: {error}")))?,
                Some(FileType::Directory) if is_dir => self.move_in(root, &path)?,
                // It could not be cleared. The program can still have written to a file in such a directory.
                Some(FileType::RegularFile) if root.join(&path).symlink_metadata()?.is_file() => {
                    let copy = |mut to| io::copy(&mut File::open(root.join(&path))?, &mut to).map(drop);
                    ignore_denied(File::create(self.dir.at(&path)).and_then(copy))?;
                }
                Some(_) => {}
            }
        }
        let (saved, at) = (root.join(dir).metadata()?, self.dir.at(dir).join("."));
        ignore_denied(lchown(&at, Some(saved.uid()), Some(saved.gid())))?;
        ignore_denied(fs::set_permissions(at, saved.permissions()))
    }
}
