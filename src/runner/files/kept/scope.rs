//! Tells a save which directories to read besides the state directory, and which of their files to leave out.
//!
//! Paths are those of the save.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use rustix::fs::{FileType, Stat};

use super::{
    CODE, COMPLETE, FILES, HOME, SAVED_FILES,
    image::{self, ImageDir},
    index::{Index, Original, database_files, is_listed},
    listed::is_alias,
    logs::{LogUse, LogUses},
    volumes::{self, Volume},
};
use crate::{
    bundles::code::Code,
    files::disk::{dir::Dir, nofollow},
    model::{AgentSpec, BundleId, is_in_image, text::sanitize},
};

pub(crate) const BYTECODE: &str = "__pycache__";

/// The file that [marks a directory as a cache](https://bford.info/cachedir/), and its first bytes.
const CACHE_TAG: &str = "CACHEDIR.TAG";
const CACHE_SIGNATURE: [u8; 43] = *b"Signature: 8a477f597d28d172789f06886806bc55";

/// The file that [marks a virtual environment](https://peps.python.org/pep-0405/). uv tags those as caches, but nothing reinstalls
/// their packages.
const ENVIRONMENT: &str = "pyvenv.cfg";

/// The cache directories that a replica's reason names.
const NAMED: usize = 3;

/// Whether a file has a name that decides if its directory is a cache.
pub(crate) fn decides_cache(path: &Path) -> bool {
    path.ends_with(CACHE_TAG) || path.ends_with(ENVIRONMENT)
}

/// The default is the state directory alone.
#[derive(Default)]
pub(crate) struct Scope {
    /// The canonical path of the replica's `files`.
    files: Option<PathBuf>,
    volumes: Vec<Volume>,
    excluded: Option<Gitignore>,
    logs: Option<Gitignore>,
    /// `None` if the spec lists its logs, which then need no evidence.
    pub log_uses: Option<LogUses>,
    /// It is empty if the code is not laid over a bundle, and is then saved as it is.
    index: Index,
    code: Option<Code>,
    kept: Vec<String>,
    image_dirs: Vec<ImageDir>,
    image: Index,
}

fn below<'a>(path: &'a Path, dir: &str) -> Option<&'a Path> {
    path.strip_prefix(SAVED_FILES).ok()?.strip_prefix(dir).ok()
}

/// Whether a file is named like the [write-ahead log](https://github.com/google/leveldb/blob/main/doc/impl.md#log-files) of LevelDB,
/// RocksDB or Pebble. Such a store has a file `CURRENT`.
fn is_numbered_log(path: &Path) -> bool {
    let number = path
        .file_name()
        .and_then(|name| name.to_str()?.strip_suffix(".log"));
    number.is_some_and(|number| number.len() >= 6 && number.bytes().all(|byte| byte.is_ascii_digit()))
}

fn matcher<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Option<Gitignore> {
    let mut builder = GitignoreBuilder::new("");
    for pattern in patterns {
        // Git also ignores a pattern that it cannot parse, and matching too little is the safe side.
        _ = builder.add_line(None, pattern);
    }
    builder.build().ok()
}

impl Scope {
    /// The scope of a replica whose directories in `entry` are prepared. Blocks.
    pub(crate) fn of(
        spec: &AgentSpec,
        entry: &Path,
        bundle: impl Fn(BundleId) -> PathBuf,
    ) -> io::Result<Self> {
        let logs = matcher(spec.log_patterns());
        let log_uses = spec.has_default_logs().then(LogUses::default);
        let Some(policy) = spec.files_policy() else {
            return Ok(Self {
                logs,
                log_uses,
                ..Self::default()
            });
        };
        let files = entry.canonicalize()?.join(FILES);
        let index = match entry.join(COMPLETE).try_exists()? {
            true => Index::read(&Dir::open(&files)?)?,
            false => Index::default(),
        };
        let image_dirs = ImageDir::read_all(entry)?.unwrap_or_default();
        image_dirs.iter().try_for_each(ImageDir::check_path)?;
        Ok(Self {
            image: if image_dirs.is_empty() {
                Index::default()
            } else {
                image::read_index(entry)?
            },
            image_dirs,
            files: Some(files),
            volumes: Volume::all_saved(spec)?,
            excluded: matcher(policy.exclude.iter().map(String::as_str)),
            logs,
            log_uses,
            code: spec.bundles.as_deref().map(|bundles| Code::of(bundles, bundle)),
            index,
            kept: spec.kept_files().to_vec(),
        })
    }

    pub(crate) fn has_volumes(&self) -> bool {
        !self.volumes.is_empty()
    }

    /// The name and the canonical path of each directory that appears at the top of a save.
    pub(crate) fn places(&self) -> impl Iterator<Item = (&Path, &Path)> {
        let files = self.files.iter().map(|path| (Path::new(SAVED_FILES), &**path));
        files
            .chain(self.volumes.iter().map(|one| (&*one.name, &*one.path)))
            .chain(self.image_dirs.iter().map(|one| (&*one.name, &*one.path)))
    }

    /// The `openat` argument for an entry: its name, or an absolute path for one of the places.
    pub(crate) fn locate(&self, path: &Path) -> OsString {
        let volume = self.volumes.iter().find(|one| one.name == path);
        let place = volume
            .map(Volume::pinned_path)
            .or_else(|| Some(self.places().find(|(name, _)| *name == path)?.1.to_owned()));
        place.map_or_else(|| path.file_name().unwrap_or_default().into(), Into::into)
    }

    /// Opens the directory that has `path`.
    pub(crate) fn open_parent(&self, root: &File, path: &Path) -> io::Result<Option<File>> {
        let mut names = path.iter();
        let (Some(top), rest) = (names.next(), names.as_path()) else {
            return Ok(None);
        };
        if rest.as_os_str().is_empty() {
            return root.try_clone().map(Some);
        }
        match nofollow::open(root, &self.locate(top.as_ref()), FileType::Directory)? {
            Some((top, _)) => Ok(nofollow::open_parent(&top, rest)?.map(|(parent, _)| parent)),
            None => Ok(None),
        }
    }

    /// The sorted names that a directory has, or that it may have in a save.
    pub(crate) fn list(&self, dir: &File, path: &Path) -> io::Result<Vec<OsString>> {
        let mut names = nofollow::list(dir)?;
        let places = self.places().filter(|_| path.as_os_str().is_empty());
        names.extend(places.map(|(name, _)| name.into()));
        names.extend(
            self.index_of(path)
                .into_iter()
                .flat_map(|(index, dir)| index.names(dir))
                .cloned(),
        );
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// The index that describes an entry's first content, and the entry's path in it.
    fn index_of<'a>(&self, path: &'a Path) -> Option<(&Index, &'a Path)> {
        let code = below(path, CODE).map(|inner| (&self.index, inner));
        code.or(is_in_image(path).then_some((&self.image, path)))
    }

    /// Whether a path is in the code or in the image.
    pub(crate) fn has_originals(&self, path: &Path) -> bool {
        self.index_of(path).is_some()
    }

    /// Whether an entry is saved with its owner.
    pub(crate) fn has_owner(&self, path: &Path) -> bool {
        self.is_in_volume(path) || is_in_image(path)
    }

    pub(crate) fn is_in_volume(&self, path: &Path) -> bool {
        self.has_volumes() && volumes::is_in_volume(path)
    }

    /// The path of an entry in the code, the home or the image, unless `keep_files` needs it.
    fn optional<'a>(&self, path: &'a Path) -> Option<&'a Path> {
        let is_needed = |path: &Path| {
            is_listed(&self.kept, path) || self.kept.iter().any(|one| Path::new(one).starts_with(path))
        };
        let inner = below(path, CODE)
            .filter(|path| !is_needed(path))
            .or_else(|| below(path, HOME))
            .or_else(|| self.image_dirs.iter().find_map(|one| one.inner(path)));
        inner.filter(|inner| self.files.is_some() && !inner.as_os_str().is_empty())
    }

    /// Whether an entry is left out because of its path.
    pub(crate) fn excludes(&self, path: &Path, is_dir: bool) -> bool {
        if self.is_foreign(path) || self.image.get(path) == Some(&Original::Packages) {
            return true;
        }
        let Some(inner) = self.optional(path) else {
            return self.volumes.iter().any(|one| one.excludes(path));
        };
        // A database and its logs are saved together, or not at all.
        let subject = match inner {
            _ if is_dir => inner,
            log if is_numbered_log(log) => &log.with_file_name("CURRENT"),
            _ => &database_files(inner)[3],
        };
        let matched = self
            .excluded
            .as_ref()
            .map(|all| all.matched(subject, is_dir))
            .filter(|matched| !matched.is_none());
        self.original(path) == Some(&Original::Packages)
            || matched.map_or_else(|| self.has_cache_name(path), |matched| matched.is_ignore())
    }

    /// Whether nothing with this path is saved, whatever its type.
    pub(crate) fn ignores(&self, path: &Path) -> bool {
        self.excludes(path, false) && self.excludes(path, true)
    }

    /// Whether a file is one of `files.logs`, for which output does not wait.
    pub(crate) fn is_log(&self, path: &Path) -> bool {
        let is_used_as_log = |uses: &LogUses| uses.get(path) == Some(LogUse::Log);
        self.has_log_name(path) && self.log_uses.as_ref().is_none_or(is_used_as_log)
    }

    pub(crate) fn has_log_name(&self, path: &Path) -> bool {
        let Some(logs) = self.logs.as_ref().filter(|logs| !logs.is_empty()) else {
            return false;
        };
        // A pattern is relative to the code, the home, a volume or the state directory.
        let in_place = || self.places().find_map(|(name, _)| path.strip_prefix(name).ok());
        let inner = below(path, CODE).or_else(|| below(path, HOME)).or_else(in_place);
        // Stores number their write-ahead logs, with any count of digits.
        let is_numbered = path
            .file_stem()
            .is_none_or(|stem| stem.as_encoded_bytes().iter().all(u8::is_ascii_digit));
        !is_numbered && logs.matched(inner.unwrap_or(path), false).is_ignore()
    }

    /// The path at which the runner finds an entry. `root` is the state directory.
    pub(crate) fn absolute(&self, root: &Path, path: &Path) -> PathBuf {
        let mut names = path.iter();
        let mut absolute = root.join(self.locate(names.next().unwrap_or_default().as_ref()));
        absolute.extend(names);
        absolute
    }

    /// Whether an entry has the name of a well-known cache.
    pub(crate) fn has_cache_name(&self, path: &Path) -> bool {
        self.optional(path).is_some_and(|inner| {
            inner.ends_with(BYTECODE) || below(path, CODE).is_none() && inner == Path::new(".cache")
        })
    }

    /// Whether an entry is in a directory of the image, but is not one of the replica's kept files.
    pub(crate) fn is_foreign(&self, path: &Path) -> bool {
        self.image_dirs.iter().any(|one| one.excludes(path))
    }

    /// The clause about the tagged cache directories that saves leave out.
    pub(crate) fn describe_caches(&self, caches: &BTreeSet<Arc<Path>>) -> Option<String> {
        let name = |path: &Arc<Path>| {
            let home = below(path, HOME).map(|inner| Path::new("~").join(inner));
            let shown = home.or_else(|| self.optional(path).map(Path::to_owned));
            Some(sanitize(&shown?.to_string_lossy(), 40).replace([';', ':'], "?"))
        };
        let names = Vec::from_iter(caches.iter().filter_map(name).take(NAMED)).join(", ");
        let more = if caches.len() > NAMED { " and more" } else { "" };
        (!names.is_empty()).then(|| format!("directories with a CACHEDIR.TAG are not saved ({names}{more})"))
    }

    /// Whether an open directory is left out because it has a cache tag.
    pub(crate) fn is_cache(&self, dir: &File, path: &Path) -> bool {
        let (tag, mut start) = (
            || nofollow::open(dir, OsStr::new(CACHE_TAG), FileType::RegularFile),
            [0; 43],
        );
        self.optional(path).is_some()
            && tag()
                .ok()
                .flatten()
                .is_some_and(|(mut tag, _)| tag.read_exact(&mut start).is_ok() && start == CACHE_SIGNATURE)
            && matches!(nofollow::stat(dir, ENVIRONMENT.as_ref()), Ok(None))
    }

    pub(crate) fn original(&self, path: &Path) -> Option<&Original> {
        let (index, inner) = self.index_of(path)?;
        index.get(inner)
    }

    pub(crate) fn is_bundled(&self, path: &Path) -> bool {
        self.original(path).is_some()
    }

    /// Whether a file or a link is left out because the bundle has the same, or each start creates it.
    pub(crate) fn is_original(&self, parent: &File, path: &Path, stat: &Stat) -> io::Result<bool> {
        if FileType::from_raw_mode(stat.st_mode) == FileType::Symlink && path.iter().count() == 1 {
            return Ok(is_alias(&Dir(parent.try_clone()?), path));
        }
        // The modes of an image's files are its own, so only their content counts.
        if is_in_image(path) {
            return Ok(self.image.matches(parent, path)? && !self.image.is_own_database(parent, path)?);
        }
        let Some((inner, original)) = below(path, CODE)
            .zip(self.original(path))
            .filter(|(inner, _)| !is_listed(&self.kept, inner))
        else {
            return Ok(false);
        };
        if let Original::File { is_executable, .. } = original {
            let is_shared = |found: fs::Metadata| (found.dev(), found.ino()) == (stat.st_dev, stat.st_ino);
            match (stat.st_mode & 0o777, is_executable) {
                // A large file is a read-only link to the bundle's, and need not be read if the agent is another user.
                (0o444, false) | (0o555, true) if stat.st_nlink > 1 => {
                    if parent.metadata()?.uid() != stat.st_uid
                        && self
                            .code
                            .iter()
                            .any(|code| code.locate(inner).symlink_metadata().is_ok_and(is_shared))
                    {
                        return Ok(true);
                    }
                }
                (0o644, false) | (0o755, true) => {}
                _ => return Ok(false),
            }
        }
        Ok(self.index.matches(parent, inner)? && !self.index.is_own_database(parent, inner)?)
    }

    /// The other bundled files of the database that a written file would belong to. They are saved together with it.
    pub(crate) fn companions(&self, path: &Path) -> Vec<PathBuf> {
        let all = self
            .index_of(path)
            .map(|_| database_files(path))
            .into_iter()
            .flatten();
        all.filter(|one| one != path && self.is_bundled(one)).collect()
    }

    /// Whether a file that was just restored still has its saved content, because preparing the directories never replaces it.
    pub(crate) fn is_as_restored(&self, path: &Path) -> bool {
        match below(path, CODE) {
            Some(inner) => !self.is_bundled(path) && !is_listed(&self.kept, inner),
            None if is_in_image(path) => !self.is_bundled(path),
            None => !path.starts_with(SAVED_FILES) || below(path, HOME).is_some(),
        }
    }
}
