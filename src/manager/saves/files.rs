//! Lists the entries of a save, and streams its archive, one of its directories or one of its files.

use std::{
    fmt, io,
    ops::Range,
    path::{Component, Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};

use super::StoredSave;
use crate::{
    http::{Code, Problem},
    model::{
        IMAGE_FILES_PREFIX, ReplicaId, Revision, SAVED_WORKDIR, Timestamp, error_chain, save::SavedFile,
    },
    save_format::{Catalog, Entry, Export, Tree},
    task::spawn_boxed,
};

/// A download ends if its client takes this long for a part of 2 MiB. The client can resume it.
const STALLED: Duration = Duration::from_secs(120);

/// Where a save has the files that the program wrote beside its code.
const CODE_DIR: &str = ".quorate-files/code";
const HOME_DIR: &str = ".quorate-files/home";

/// A tar archive pads each file to whole records, and ends with two empty ones.
const TAR_RECORD_BYTES: u64 = 512;

/// The whole size of a download, and its bytes from some offset on.
pub(super) type Content = (u64, BoxStream<'static, io::Result<Bytes>>);

/// A save whose tree is in memory.
pub struct OpenSave {
    source: StoredSave,
    catalog: Catalog,
    tree: Tree,
    place: Option<OwnedSemaphorePermit>,
}

impl OpenSave {
    pub(super) async fn load(
        mut source: StoredSave,
        place: Option<OwnedSemaphorePermit>,
    ) -> Result<Self, Problem> {
        let loaded = Catalog::load(&mut source).await;
        let (catalog, tree) = loaded.map_err(|error| Problem::new(Code::BlobMissing, error_chain(&error)))?;
        Ok(Self {
            source,
            catalog,
            tree,
            place,
        })
    }

    /// The entry that a user's path names. See [`Listing::find`].
    pub fn find(&self, path: &str) -> Option<PathBuf> {
        find(&self.tree, path)
    }

    /// Keeps only the tree, and frees the download's place.
    pub fn into_listing(self, replica: ReplicaId, version: Revision, saved_at: Option<Timestamp>) -> Listing {
        Listing {
            replica,
            version,
            saved_at,
            tree: self.tree,
        }
    }

    pub(super) fn archive(self, offset: u64) -> Content {
        let size = self.tree.archive_bytes();
        (size, self.stream(PathBuf::new(), offset..size))
    }

    /// The content of the file at `root`, or a tar archive of any other entry. Blocks.
    pub fn extract(self, root: PathBuf, offset: u64) -> Content {
        let is_wanted = |path: &Path| path.starts_with(&root);
        let parts = Export::of_some(&self.tree, &is_wanted);
        let archived: u64 = parts.map(|part| part.size() as u64).sum();
        // A file's content is the middle of its archive.
        let (start, size) = match self.tree.get(&root) {
            Some(Entry::File(file)) => {
                let rest = file.size.next_multiple_of(TAR_RECORD_BYTES) + 2 * TAR_RECORD_BYTES;
                (archived - rest, file.size)
            }
            _ => (0, archived),
        };
        (
            size,
            self.stream(root, start.saturating_add(offset)..start + size),
        )
    }

    /// Some bytes of the archive of the entries at and below `root`.
    fn stream(mut self, root: PathBuf, wanted: Range<u64>) -> BoxStream<'static, io::Result<Bytes>> {
        let (sender, mut parts) = mpsc::channel(1);
        spawn_boxed(async move {
            // The download holds its place until it ends.
            let _place = self.place.take();
            let (is_wanted, mut end) = (|path: &Path| path.starts_with(&root), 0);
            for part in Export::of_some(&self.tree, &is_wanted) {
                let start = end;
                end += part.size() as u64;
                let (from, to) = (wanted.start.max(start), wanted.end.min(end));
                if from >= to {
                    tokio::task::yield_now().await;
                    continue;
                }
                let filled = self.catalog.fill(&mut self.source, part).await;
                let filled = filled
                    .map(|bytes| Bytes::from(bytes).slice((from - start) as usize..(to - start) as usize));
                let has_failed = filled.is_err();
                if !matches!(timeout(STALLED, sender.send(filled)).await, Ok(Ok(()))) || has_failed {
                    break;
                }
            }
        });
        stream::poll_fn(move |context| parts.poll_recv(context)).boxed()
    }
}

/// The entries of a save, without their data.
pub struct Listing {
    pub replica: ReplicaId,
    pub version: Revision,
    pub saved_at: Option<Timestamp>,
    tree: Tree,
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Listing({}, {})", self.replica, self.version)
    }
}

impl Listing {
    /// The entry that a user's path names: in the image or a volume, or else as it is, beside the code or in the home. An empty path is the whole save.
    pub fn find(&self, path: &str) -> Option<PathBuf> {
        find(&self.tree, path)
    }

    /// All entries, in the order of the archive.
    pub fn entries(&self) -> impl Iterator<Item = SavedFile> {
        self.tree.entries().map(|(path, entry)| describe(path, entry))
    }

    /// The entries with the hashes of their blocks.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// The `page` of the entries at and below `root`, with the number and the size of all of them. Blocks.
    pub fn page(&self, root: &Path, page: Range<usize>) -> (Vec<SavedFile>, usize, u64) {
        let (mut listed, mut count, mut bytes) = (Vec::new(), 0, 0);
        for (path, entry) in self.tree.entries().filter(|(path, _)| path.starts_with(root)) {
            listed.extend(page.contains(&count).then(|| describe(path, entry)));
            (count, bytes) = (count + 1, bytes + entry.size());
        }
        (listed, count, bytes)
    }
}

fn find(tree: &Tree, given: &str) -> Option<PathBuf> {
    let relative = |path: &str| -> PathBuf {
        let parts = Path::new(path).components();
        parts
            .filter(|part| !matches!(part, Component::CurDir | Component::RootDir))
            .collect()
    };
    let path = relative(given);
    let in_volume = given
        .split_once(":/")
        .map(|(name, inner)| relative(&format!(".quorate-volume.{name}/{inner}")));
    let in_image = path.ancestors().filter_map(|dir| {
        let name = dir.to_str()?.replace('/', "%");
        let inner = path.strip_prefix(dir).ok()?.display();
        Some(relative(&format!("{IMAGE_FILES_PREFIX}%{name}/{inner}")))
    });
    let in_image = in_image.filter(|_| given.starts_with('/'));
    let exact = Vec::from_iter(in_image.chain(in_volume));
    let beside_code = Path::new(CODE_DIR).join(&path);
    let in_workdir = Path::new(SAVED_WORKDIR).join(&path);
    let in_home = Path::new(HOME_DIR).join(path.strip_prefix("~").unwrap_or(&path));
    let exists = |path: &PathBuf| path.as_os_str().is_empty() || tree.get(path).is_some();
    let nearby = [path, beside_code, in_workdir, in_home];
    exact.into_iter().chain(nearby).find(exists)
}

fn describe(path: &Path, entry: &Entry) -> SavedFile {
    let (kind, mode, modified) = match entry {
        Entry::File(file) => ("file", file.mode, Some(file.modified)),
        Entry::Directory { mode, .. } => ("directory", *mode, None),
        Entry::Link { .. } => ("link", 0o777, None),
    };
    SavedFile {
        path: path.to_string_lossy().into_owned(),
        kind: kind.into(),
        bytes: entry.size(),
        mode,
        modified_at: modified.map(|seconds| Timestamp(seconds.saturating_mul(1000))),
        target: matches!(entry, Entry::Link { .. })
            .then(|| String::from_utf8_lossy(entry.target()).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_found_by_the_path_that_a_listing_shows() {
        for (shown, saved) in [
            ("/srv/files", ".quorate-image.%srv%files"),
            ("/srv/files/a/b", ".quorate-image.%srv%files/a/b"),
            ("rows:/", ".quorate-volume.rows"),
            ("rows:/base/1", ".quorate-volume.rows/base/1"),
        ] {
            let mut tree = Tree::default();
            let entry = Entry::Directory {
                mode: 0o700,
                owner: (0, 0),
                details: Default::default(),
            };
            tree.set(Path::new("srv/files").into(), Some(entry.clone()));
            tree.set(Path::new(saved).into(), Some(entry));
            assert_eq!(find(&tree, shown), Some(saved.into()));
        }
    }
}
