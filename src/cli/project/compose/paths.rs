//! Decides what becomes of a path of the project that a service mounts.
//!
//! The engine is usually not this machine, so files are copied into the container. A directory that holds data instead of files to
//! deploy becomes a volume of the project. That of a database server starts empty, and any other with the directory's files.

use std::{
    ffi::OsString,
    fs,
    path::{self, Component, Path, PathBuf},
};

use super::{
    keys::{
        Finding,
        Severity::{Unsupported, Warning},
    },
    mounts::Entry,
    service::Request,
};
use crate::model::{Mount, MountKind, digest};

/// Where well-known images keep their data. A directory that is mounted there is never copied, even if it has files.
const DATA_DIRECTORIES: [&str; 9] = [
    "/var/lib/postgresql",
    "/var/lib/mysql",
    "/var/lib/rabbitmq",
    "/var/lib/redis",
    "/var/lib/clickhouse",
    "/data/db",
    "/bitnami",
    "/usr/share/elasticsearch/data",
    "/qdrant/storage",
];

/// Images that keep their data in `/data`. Others may expect files of the project there.
const USERS_OF_DATA: [&str; 4] = ["redis", "valkey", "minio", "nats"];

/// The names under which programs usually expect a directory for the data that they write.
const DATA_NAMES: [&str; 7] = ["data", "uploads", "upload", "media", "storage", "backups", "logs"];

/// Ends the name of a volume that starts with a directory's files, which must never replace those of one that started empty.
pub(super) const SEEDED_SUFFIX: &str = "-seeded";

/// Files that mark the data directory of a database server.
const SERVER_FILES: [&str; 3] = ["PG_VERSION", "ibdata1", "WiredTiger"];

/// Files that only keep an empty directory in Git, or that the Finder of macOS has left in it.
const PLACEHOLDERS: [&str; 4] = [".gitkeep", ".keep", ".gitignore", ".DS_Store"];

/// A file or directory that is copied into a service's containers.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Copied {
    pub target: String,
    pub content: Content,
    /// For a writable directory, the volume that would stand in for it if it were empty.
    pub volume: Option<String>,
    /// Whether the service may expect to keep what it writes there.
    pub is_writable: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Content {
    File(PathBuf),
    Directory(PathBuf),
    Text(String),
}

/// Resolves `.` and `..` without the file system, as Compose does.
pub(super) fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path::absolute(path)
        .unwrap_or_else(|_| path.to_owned())
        .components()
    {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}

/// A path in the container. Docker takes a relative one to start at `/`.
pub(super) fn target_of(text: &str) -> String {
    normalized(&Path::new("/").join(text))
        .to_string_lossy()
        .into_owned()
}

/// The names in a directory, without placeholders. One that cannot be read belongs to a local container, and counts as empty.
fn names_in(directory: &Path) -> Vec<OsString> {
    let names = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    names
        .filter(|name| !PLACEHOLDERS.iter().any(|known| name == known))
        .collect()
}

fn is_sqlite(name: impl AsRef<Path>) -> bool {
    name.as_ref()
        .extension()
        .is_some_and(|end| ["db", "sqlite", "sqlite3"].iter().any(|known| end == *known))
}

/// Adds a copy or a volume for `path`. `root` is the project's directory, and `image` the last part of the image's name.
pub(super) fn add(
    root: &Path,
    path: PathBuf,
    image: &str,
    entry: &Entry,
    request: &mut Request,
) -> Option<Finding> {
    let Entry {
        source,
        target,
        read_only,
        ..
    } = entry;
    let (volume, names) = (volume_for(root, &path), names_in(&path));
    let is_data = DATA_DIRECTORIES
        .iter()
        .any(|known| Path::new(target).starts_with(known))
        || (target == "/data" && USERS_OF_DATA.contains(&image))
        || names
            .iter()
            .any(|name| SERVER_FILES.iter().any(|known| name == known));
    let has_database = !read_only && (is_sqlite(&path) || names.iter().any(is_sqlite));
    let is_database_file = |name: &OsString| {
        is_sqlite(
            name.to_string_lossy()
                .trim_end_matches("-wal")
                .trim_end_matches("-shm")
                .trim_end_matches("-journal"),
        )
    };
    let holds_data =
        DATA_NAMES.iter().any(|name| Path::new(target).ends_with(name)) || names.iter().all(is_database_file);
    let is_outside = !path.starts_with(root);
    let content = match fs::metadata(&path) {
        Ok(found) if found.is_file() => Content::File(path),
        Ok(found) if !found.is_dir() => {
            return Some((
                Unsupported,
                format!("`{source}` is neither a file nor a directory"),
            ));
        }
        _ if names.is_empty() || (is_data && !read_only) => {
            let plain = Mount::of(MountKind::Volume, &volume, target);
            request.container.mounts.push(Mount {
                read_only: *read_only,
                ..plain
            });
            request.withheld.push(path);
            request.stand_ins.push(volume);
            return Some((
                Warning,
                format!(
                    "`{source}` is missing, empty or a database's, so a volume that starts empty takes its place"
                ),
            ));
        }
        _ => Content::Directory(path),
    };
    let copied = Copied {
        target: target.clone(),
        volume: matches!(content, Content::Directory(_)).then_some(volume),
        is_writable: !read_only,
        content,
    };
    if copied.volume.is_some() && holds_data && !read_only {
        seed(copied, request);
    } else if has_database {
        request.files.push(copied);
        let text = format!(
            "`{source}` has a database, which its containers could not share; move it to a directory of its own, and mount that"
        );
        return Some((Unsupported, text));
    } else {
        request.files.push(copied);
    }
    is_outside.then(|| {
        (
            Warning,
            format!("`{source}` is outside the project's directory, and is uploaded to the cluster too"),
        )
    })
}

/// Mounts a volume that starts with the files of a directory, in place of a copy.
pub(super) fn seed(copied: Copied, request: &mut Request) {
    if let (Some(volume), Content::Directory(path)) = (&copied.volume, &copied.content) {
        let mount = Mount::of(
            MountKind::Volume,
            &format!("{volume}{SEEDED_SUFFIX}"),
            &copied.target,
        );
        request.container.mounts.push(mount);
        request.withheld.push(path.clone());
        request.seeds.push(copied);
    }
}

/// The name of the volume for a directory. It is the same in every checkout of the project.
fn volume_for(root: &Path, path: &Path) -> String {
    let (ups, rest) = root
        .ancestors()
        .enumerate()
        .find_map(|(ups, ancestor)| Some((ups, path.strip_prefix(ancestor).ok()?)))
        .unwrap_or((0, path));
    let relative = format!("{}{}", "../".repeat(ups), rest.display());
    let mut hash = digest::Digest::default();
    hash.update(relative.as_bytes());
    let words = relative
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let stem = Vec::from_iter(["dir"].into_iter().chain(words)).join("-");
    format!("{stem:.64}-{:.8}", hash.finish().id.to_string())
}
