//! Finds the directories of a replica's own container whose changes are kept: the `WORKDIR`, the home, the writable copies of a project's files,
//! and the volumes that are deleted with the container. Everything here blocks.
//!
//! Each new container starts with fresh files there, so they take the place of a bundle. A save has only what differs from them, and
//! one [`Index`] of all of them, whose paths are those of the save.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    FILES,
    index::{Index, database_files, name_of},
    volumes::{mount_points, mounts},
};
use crate::{
    files::disk::dir::Dir,
    model::{
        AgentSpec, IMAGE_FILES_PREFIX, IMAGE_VOLUMES_FILE, IMAGE_WORKDIR_FILE, KEPT_FILES_ROOT, Mount,
        MountKind, SAVED_WORKDIR,
    },
};

/// The directory with the index, in a replica's `files`.
pub(crate) const IMAGE: &str = "image";

/// The file that lists the directories, beside `files`. It is in no save.
const LIST: &str = "image-dirs";

/// A directory of the container whose changes are kept.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ImageDir {
    /// Its name in a save.
    pub name: PathBuf,
    /// Its canonical path.
    pub path: PathBuf,
    /// If only some files of it are kept, their names.
    pub only: Option<Vec<OsString>>,
    /// The mounts and the other such directories below it by their relative paths, each with whether its files are kept in another way.
    pub mounts: BTreeMap<PathBuf, bool>,
}

impl ImageDir {
    /// Those of this container. An inner one comes before the one around it.
    pub(crate) fn find_all(spec: &AgentSpec, is_image_user: bool) -> io::Result<Vec<Self>> {
        let workdir = fs::read_to_string(IMAGE_WORKDIR_FILE)?;
        let volumes: Vec<String> = serde_json::from_slice(&fs::read(IMAGE_VOLUMES_FILE)?)?;
        let mut mounts = mounts(spec)?;
        // The engine has made an anonymous volume for each other `VOLUME`.
        for path in volumes {
            if !mounts
                .iter()
                .any(|one| Path::new(&one.target) == Path::new(&path))
            {
                mounts.push(Mount::of(MountKind::Anonymous, "", &path));
            }
        }
        // Any other user gets a private home.
        let home = env::var("HOME").ok().filter(|_| is_image_user);
        // The runner's own directory may be below the `WORKDIR`, and is left out as a mount is.
        let mut points = mount_points()?;
        points.push(KEPT_FILES_ROOT.into());
        Ok(Self::choose(spec, &workdir, home.as_deref(), &mounts, &points))
    }

    /// `points` are the container's mount points.
    pub(crate) fn choose(
        spec: &AgentSpec,
        workdir: &str,
        home: Option<&str>,
        mounts: &[Mount],
        points: &[PathBuf],
    ) -> Vec<Self> {
        let resolve = |path: &str| {
            let resolved = fs::canonicalize(path).ok()?;
            (path.starts_with('/') && resolved.parent().is_some()).then_some(resolved)
        };
        let mount_of = |path: &Path| {
            path.ancestors()
                .find(|one| one.parent().is_some() && points.iter().any(|point| point == one))
                .map(Path::to_owned)
        };
        let is_kept = |one: &&Mount| spec.keeps_changes_in(one);
        let kept_mounts = Vec::from_iter(
            mounts
                .iter()
                .filter(is_kept)
                .filter_map(|one| resolve(&one.target)),
        );
        let own_dir = spec.working_dir.as_deref().filter(|_| spec.bundles.is_none());
        let listed = spec.container.iter().flat_map(|one| &one.kept_paths);
        let others = [workdir]
            .into_iter()
            .chain(own_dir)
            .chain(listed.map(String::as_str));
        // A path in a mount is kept with that mount, or is not meant to be kept.
        let mut paths = Vec::from_iter(others.filter_map(resolve).filter(|path| mount_of(path).is_none()));
        paths.sort();
        paths.dedup_by(|inner, outer| inner.starts_with(&*outer));
        let is_covered =
            |home: &PathBuf| mount_of(home).is_some() || paths.iter().any(|one| home.starts_with(one));
        if let Some(home) = home.and_then(resolve).filter(|home| !is_covered(home)) {
            // A `WORKDIR` in the home stays a directory of its own, so that it has the same name in every save.
            paths.retain(|one| one.is_dir() || !one.starts_with(&home));
            paths.push(home);
        }
        paths.extend(kept_mounts);
        let kept_dirs = Vec::from_iter(paths.iter().filter(|one| one.is_dir()).cloned());

        let mut all = BTreeMap::<PathBuf, Self>::new();
        for path in paths {
            if path.is_dir() {
                all.entry(path).or_default();
            } else if let Some(parent) = path.parent() {
                let names = database_files(&path).map(|one| name_of(&one).to_owned());
                let dir = all.entry(parent.to_owned()).or_default();
                dir.only.get_or_insert_default().extend(names);
            }
        }
        let volumes = mounts
            .iter()
            .filter(|one| one.kind == MountKind::Volume && !one.read_only);
        let lasting = Vec::from_iter(volumes.filter_map(|one| resolve(&one.target)).chain(kept_dirs));
        let workdir = resolve(workdir);
        let complete = |(path, dir): (PathBuf, Self)| Self {
            // The files of the `WORKDIR` follow it to another path.
            name: if workdir.as_ref() == Some(&path) {
                SAVED_WORKDIR.into()
            } else {
                format!("{IMAGE_FILES_PREFIX}{}", path.to_string_lossy().replace('/', "%")).into()
            },
            mounts: points
                .iter()
                .chain(&lasting)
                .filter(|point| **point != path)
                .filter_map(|point| {
                    Some((
                        point.strip_prefix(&path).ok()?.to_owned(),
                        lasting.contains(point),
                    ))
                })
                .collect(),
            path,
            only: dir.only,
        };
        all.into_iter().rev().map(complete).collect()
    }

    /// Reads the list in a directory, if it has one.
    pub(crate) fn read_all(dir: &Path) -> io::Result<Option<Vec<Self>>> {
        match fs::read(dir.join(LIST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => postcard::from_bytes(&bytes?).map(Some).map_err(io::Error::other),
        }
    }

    pub(crate) fn forget_all(dir: &Path) -> io::Result<()> {
        crate::files::disk::ignore_absent(fs::remove_file(dir.join(LIST)))
    }

    pub(crate) fn write_all(all: &[Self], dir: &Path) -> io::Result<()> {
        Dir::open(dir)?.write(LIST, &postcard::to_vec(all).map_err(io::Error::other)?)
    }

    /// Fails if the program has replaced a directory above this one with a link.
    pub(crate) fn check_path(&self) -> io::Result<()> {
        match self.path.parent() {
            Some(parent) if parent.canonicalize().is_ok_and(|found| found != parent) => Err(
                io::Error::other(format!("{} has been replaced with a link", parent.display())),
            ),
            _ => Ok(()),
        }
    }

    /// The path in this directory of an entry of a save.
    pub(crate) fn inner<'a>(&self, saved: &'a Path) -> Option<&'a Path> {
        saved.strip_prefix(&self.name).ok()
    }

    /// Whether an entry of a save would be in this directory, but is not part of it.
    pub(crate) fn excludes(&self, saved: &Path) -> bool {
        self.inner(saved).is_some_and(|inner| {
            let first = inner.iter().next().zip(self.only.as_ref());
            self.mounts.contains_key(inner)
                || first.is_some_and(|(name, only)| !only.iter().any(|one| one == name))
        })
    }
}

/// The index in the `files` of an entry, or an empty one.
pub(crate) fn read_index(entry: &Path) -> io::Result<Index> {
    match Dir::open(&entry.join(FILES)).and_then(|files| Dir::open(&files.at(IMAGE))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Index::default()),
        dir => Index::read(&dir?),
    }
}
