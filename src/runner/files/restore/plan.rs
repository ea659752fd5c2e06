//! Compares a directory with a save, deletes what the save lacks, and lists the blocks to download. Everything here blocks.
//!
//! The directory may be empty, or have any earlier state of the replica. Nothing in it is trusted unless this runner has just
//! written it: other files are hashed.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::fs::{FileType, Stat};

use crate::{
    agents::removal,
    files::{
        disk::{
            blocks::read_blocks,
            dir::{Dir, allow},
            ignore_absent, nofollow,
        },
        kept::volumes::is_in_volume,
    },
    save_format::{BLOCK_BYTES, BlockId, Entry, File, HOLE, Tree, block_id},
};

/// The parts of a file or a link that are in the directory already.
pub(super) enum Present {
    /// All of it, with its metadata.
    Whole,
    Blocks(Vec<BlockId>),
}

/// The steps that turn a directory into a part of a save.
pub(crate) struct Plan {
    pub tree: Arc<Tree>,
    /// The volume to restore, or `None` for everything outside the volumes.
    volume: Option<PathBuf>,
    pub(super) present: HashMap<Arc<Path>, Present>,
    /// For each later name of a hard link, the first one.
    pub(super) links: HashMap<Arc<Path>, Arc<Path>>,
}

/// The state of one comparison.
struct Walk<'a> {
    known: Option<&'a Tree>,
    /// The inodes of the files that stay and have several names.
    used: HashSet<u64>,
    /// An unused name on the same file system, in a directory that only the runner can change.
    trash: PathBuf,
}

/// One block of a file, by its offset and size.
pub(super) struct Block {
    pub id: BlockId,
    pub offset: u64,
    pub bytes: usize,
}

impl Plan {
    /// The plan for an empty directory.
    pub(crate) fn new(tree: Arc<Tree>, volume: Option<PathBuf>) -> Self {
        let mut plan = Self {
            tree,
            volume,
            present: HashMap::new(),
            links: HashMap::new(),
        };
        plan.links = plan.find_links();
        plan
    }

    fn find_links(&self) -> HashMap<Arc<Path>, Arc<Path>> {
        let mut groups = HashMap::<u64, Vec<(&Arc<Path>, &Entry)>>::new();
        let mut links = HashMap::new();
        for (path, entry) in self.entries().filter(|(_, entry)| entry.details().inode != 0) {
            // The numbers may be from several disks, so only equal files are linked. The bound keeps a forged save cheap.
            let group = groups.entry(entry.details().inode).or_default();
            match group.iter().take(16).find(|(_, first)| *first == entry) {
                Some((first, _)) => drop(links.insert(path.clone(), Arc::clone(first))),
                None => group.push((path, entry)),
            }
        }
        links
    }

    fn includes(&self, path: &Path) -> bool {
        let volume = self.volume.as_ref();
        // A volume is a directory, so any other entry with such a name is the program's.
        let is_own =
            || path.iter().count() == 1 && !matches!(self.tree.get(path), Some(Entry::Directory { .. }));
        volume.map_or_else(|| !is_in_volume(path) || is_own(), |name| path.starts_with(name))
    }

    /// The entries to restore. A directory comes before its contents.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&Arc<Path>, &Entry)> {
        self.tree.entries().filter(|(path, _)| self.includes(path))
    }

    /// Takes what it can from the files in `root`, and deletes the others. `known` is the save that was last written there.
    pub(crate) fn reuse(&mut self, root: &Path, known: Option<&Tree>) -> io::Result<()> {
        let mut walk = Walk {
            known,
            used: HashSet::new(),
            trash: root.with_file_name("trash"),
        };
        ignore_absent(removal::remove(&walk.trash))?;
        self.reuse_children(&Dir::open_to_change(root)?, Path::new(""), &mut walk)
    }

    fn reuse_children(&mut self, dir: &Dir, path: &Path, walk: &mut Walk<'_>) -> io::Result<()> {
        let tree = self.tree.clone();
        for name in nofollow::list(&dir.0)? {
            let Some((kind, stat)) = nofollow::stat(&dir.0, &name)? else {
                continue;
            };
            let at = dir.at(&name);
            let path = path.join(&name);
            // Later names are linked again.
            let wanted = tree
                .get(&path)
                .filter(|_| self.includes(&path) && !self.links.contains_key(&*path));
            let old = walk.known.and_then(|known| known.get(&path));
            let present = match (kind, wanted) {
                (FileType::Directory, Some(Entry::Directory { .. })) => {
                    self.reuse_children(&Dir::open_to_change(&at)?, &path, walk)?;
                    continue;
                }
                (FileType::Directory, _) => {
                    allow(&at, 0o700)?;
                    removal::discard(&at, &walk.trash)?;
                    continue;
                }
                (FileType::Symlink, Some(Entry::Link { .. })) if old == wanted => Some(Present::Whole),
                // Writing to a file that is in use under another name would change both.
                (FileType::RegularFile, _)
                    if stat.st_nlink > 1 && wanted.is_some() && !walk.used.insert(stat.st_ino) =>
                {
                    None
                }
                (FileType::RegularFile, Some(Entry::File(_))) => match old {
                    Some(_) if old == wanted => Some(Present::Whole),
                    Some(Entry::File(old)) => Some(Present::Blocks(old.blocks.clone())),
                    _ if is_shared(dir, &stat)? => None,
                    // A file that cannot be read is downloaded.
                    _ => hash(dir, &name).ok().map(Present::Blocks),
                },
                _ => None,
            };
            match present {
                Some(present) => drop(self.present.insert(path.into(), present)),
                None => fs::remove_file(at)?,
            }
        }
        Ok(())
    }

    /// The blocks of a file that differ from the directory's. A hole beyond the old end comes with the new size.
    pub(super) fn changed_blocks<'a>(
        &'a self,
        path: &Path,
        file: &'a File,
    ) -> impl Iterator<Item = Block> + use<'a> {
        let present = match self.present.get(path) {
            _ if self.links.contains_key(path) => &file.blocks[..],
            Some(Present::Whole) => &file.blocks[..],
            Some(Present::Blocks(blocks)) => &blocks[..],
            None => &[],
        };
        let changed = file.blocks.iter().enumerate();
        changed
            .filter(move |(at, id)| *id != present.get(*at).unwrap_or(&HOLE))
            .map(|(at, id)| {
                let offset = at as u64 * BLOCK_BYTES as u64;
                let bytes = (file.size - offset).min(BLOCK_BYTES as u64) as usize;
                Block {
                    id: *id,
                    offset,
                    bytes,
                }
            })
    }

    /// The blocks to download, with their sizes, in the order in which they are written.
    pub(crate) fn missing(&self) -> impl Iterator<Item = (BlockId, usize)> + Send {
        let files = self.entries().filter_map(|(path, entry)| match entry {
            Entry::File(file) => Some(self.changed_blocks(path, file)),
            _ => None,
        });
        let blocks = files.flatten().filter(|block| block.id != HOLE);
        blocks.map(|block| (block.id, block.bytes))
    }

    pub(crate) fn missing_bytes(&self) -> u64 {
        self.missing().map(|(_, bytes)| bytes as u64).sum()
    }
}

/// Whether a file may also be a bundle's, or another user's.
fn is_shared(dir: &Dir, stat: &Stat) -> io::Result<bool> {
    let has_bundles_mode = matches!(stat.st_mode & 0o777, 0o444 | 0o555);
    Ok(stat.st_nlink > 1 && (has_bundles_mode || stat.st_uid != dir.0.metadata()?.uid()))
}

pub(super) fn hash(dir: &Dir, name: &std::ffi::OsStr) -> io::Result<Vec<BlockId>> {
    allow(&dir.at(name), 0o400)?;
    let (file, stat) = nofollow::open(&dir.0, name, FileType::RegularFile)?.ok_or(io::ErrorKind::NotFound)?;
    Ok(read_blocks(&file, &stat, |block, _| Ok(block_id(block)))?.0)
}
