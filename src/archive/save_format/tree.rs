//! The entries of a save, and their totals.

use std::{collections::BTreeMap, io, ops::Bound, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::export;
use crate::model::save::{MAX_SAVE_BYTES, MAX_SAVE_ENTRIES, MAX_SAVE_NAMES_BYTES};

/// The size of all but the last block of a file. Databases write pages of 4 to 16 KiB, and 10 GiB need 20 MiB of hashes.
pub const BLOCK_BYTES: usize = 16 << 10;

/// The BLAKE3 hash of a block. Whole files are hashed while their program is paused, and SHA-256 is several times slower.
pub type BlockId = [u8; 32];

/// Stands for a block of zeros, which is not stored.
pub const HOLE: BlockId = [0; 32];

/// The id of a block.
pub fn block_id(block: &[u8]) -> BlockId {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    if ZEROS.starts_with(block) {
        HOLE
    } else {
        blake3::hash(block).into()
    }
}

/// The BLAKE3 hash of a whole file.
pub fn content_hash(file: impl io::Read) -> io::Result<[u8; 32]> {
    Ok(blake3::Hasher::new().update_reader(file)?.finalize().into())
}

/// The user and group of an entry in a volume. Any other entry has zeros, and is restored for the replica's next user.
pub type Owner = (u32, u32);

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Directory {
        mode: u32,
        owner: Owner,
        details: Details,
    },
    File(File),
    Link {
        target: Bytes,
        owner: Owner,
        details: Details,
    },
}

/// The metadata that saves have had since version 0.5. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// The modification time of a directory or a link, in seconds since the Unix epoch. Zero if it is unknown.
    pub seconds: u64,
    /// The fraction of any entry's modification time.
    pub nanos: u32,
    /// Equal files with the same number other than zero are hard links to one file.
    pub inode: u64,
    /// The extended attributes in the `user` namespace, sorted by name.
    pub attributes: Vec<(Bytes, Bytes)>,
}

impl Details {
    /// An upper bound on the encoding of its attributes.
    pub fn attribute_bytes(&self) -> usize {
        let sizes = self.attributes.iter();
        sizes.map(|(name, value)| name.len() + value.len() + 24).sum()
    }
}

/// A regular file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub mode: u32,
    pub owner: Owner,
    /// In seconds since the Unix epoch.
    pub modified: u64,
    pub size: u64,
    pub blocks: Vec<BlockId>,
    pub details: Details,
}

impl Entry {
    pub fn details(&self) -> &Details {
        let (Self::Directory { details, .. } | Self::File(File { details, .. }) | Self::Link { details, .. }) =
            self;
        details
    }

    /// The modification time since the Unix epoch, if the save has it.
    pub fn modified(&self) -> Option<Duration> {
        let details = self.details();
        let seconds = match self {
            Self::File(file) => file.modified,
            _ => Some(details.seconds).filter(|seconds| *seconds != 0)?,
        };
        Some(Duration::new(seconds, details.nanos.min(999_999_999)))
    }

    /// The bytes that count towards the limit on names, besides its path.
    fn name_bytes(&self) -> usize {
        self.target().len() + self.details().attribute_bytes()
    }

    /// The size of a file; zero for any other entry.
    pub fn size(&self) -> u64 {
        if let Self::File(file) = self { file.size } else { 0 }
    }

    /// The blocks of a file; none for any other entry.
    pub fn blocks(&self) -> &[BlockId] {
        if let Self::File(file) = self {
            &file.blocks
        } else {
            &[]
        }
    }

    pub fn owner(&self) -> Owner {
        let (Self::Directory { owner, .. } | Self::File(File { owner, .. }) | Self::Link { owner, .. }) =
            self;
        *owner
    }

    pub fn target(&self) -> &[u8] {
        if let Self::Link { target, .. } = self {
            target
        } else {
            &[]
        }
    }
}

/// The sizes that count towards the limits of a save.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    pub bytes: u64,
    pub entries: usize,
    pub names: usize,
}

impl Totals {
    /// Whether they are within the limits.
    pub fn fit(self) -> bool {
        self.fit_times(1)
    }

    /// Whether they are within twice the limits. While a tree changes, a renamed entry may be in it under both names.
    pub fn fit_during_change(self) -> bool {
        self.fit_times(2)
    }

    fn fit_times(self, factor: usize) -> bool {
        self.bytes <= factor as u64 * MAX_SAVE_BYTES
            && self.entries <= factor * MAX_SAVE_ENTRIES
            && self.names <= factor * MAX_SAVE_NAMES_BYTES
    }
}

/// The entries of a directory, by their relative paths. A directory sorts directly before its contents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    entries: BTreeMap<Arc<Path>, Entry>,
    totals: Totals,
    archived: u64,
}

impl Tree {
    pub fn get(&self, path: &Path) -> Option<&Entry> {
        self.entries.get(path)
    }

    /// Sets or removes one entry, and returns the previous one. The contents of a directory are not affected.
    pub fn set(&mut self, path: Arc<Path>, entry: Option<Entry>) -> Option<Entry> {
        let name = path.as_os_str().len();
        let old = match entry {
            Some(new) => {
                self.totals.bytes += new.size();
                self.totals.names += name + new.name_bytes();
                self.archived += export::archived_bytes(name, &new);
                self.entries.insert(path, new)
            }
            None => self.entries.remove(&path),
        };
        if let Some(old) = &old {
            self.totals.bytes -= old.size();
            self.totals.names -= name + old.name_bytes();
            self.archived -= export::archived_bytes(name, old);
        }
        self.totals.entries = self.entries.len();
        old
    }

    pub(super) fn set_owner(&mut self, path: &Path, new: Owner) -> Option<()> {
        let (Entry::Directory { owner, .. } | Entry::File(File { owner, .. }) | Entry::Link { owner, .. }) =
            self.entries.get_mut(path)?;
        *owner = new;
        Some(())
    }

    pub(super) fn blocks_mut(&mut self, path: &Path) -> Option<(&mut Vec<BlockId>, u64)> {
        match self.entries.get_mut(path)? {
            Entry::File(file) => Some((&mut file.blocks, file.size)),
            _ => None,
        }
    }

    /// The entries that sort after `path`. With an empty path, all of them.
    pub fn after(&self, path: &Path) -> std::collections::btree_map::Range<'_, Arc<Path>, Entry> {
        self.entries
            .range::<Path, _>((Bound::Excluded(path), Bound::Unbounded))
    }

    pub fn entries(&self) -> impl Iterator<Item = (&Arc<Path>, &Entry)> {
        self.entries.iter()
    }

    /// The paths of everything in a directory, at any depth.
    pub fn below(&self, dir: &Path) -> impl Iterator<Item = &Arc<Path>> {
        self.after(dir)
            .map(|(path, _)| path)
            .take_while(move |path| path.starts_with(dir))
    }

    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// The size of the tree's [`Export`](super::Export).
    pub fn archive_bytes(&self) -> u64 {
        self.archived + export::TRAILER_BYTES as u64
    }
}
