//! The headers of segments: distributes blocks and changes over them, encodes them, and replays them.

use std::{ffi::OsStr, io, mem, os::unix::ffi::OsStrExt, path::Path, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{BLOCK_BYTES, BlockId, Details, Entry, File, Owner, Template, Tree, invalid};
use crate::{
    MAX_ATTRIBUTE_BYTES, MAX_PATH_BYTES,
    model::save::{MAX_SAVE_BYTES, MAX_SEGMENT_BYTES},
};

/// The length and the hash that precede a header.
pub(super) const PREFIX_BYTES: usize = 4 + 32;

/// An upper bound on the encoding of a block's hash and size, or of a change without its names and hashes.
pub(super) const ITEM_BYTES: usize = 36;

/// The most hashes in one change, so that the list of a large file can span segments.
const MAX_RUN: usize = 1024;

/// One step from a tree to the next. This is a stored format: append variants, and never change one.
#[derive(Debug, Serialize, Deserialize)]
enum Change {
    Remove {
        path: Bytes,
    },
    Directory {
        path: Bytes,
        mode: u32,
    },
    Link {
        path: Bytes,
        target: Bytes,
    },
    /// An existing file keeps its blocks, up to the new size.
    File {
        path: Bytes,
        mode: u32,
        modified: u64,
        size: u64,
    },
    /// Replaces or appends consecutive blocks of a file.
    Blocks {
        path: Bytes,
        first: u32,
        ids: Bytes,
    },
    /// Follows the change of an entry that has an owner.
    Owner {
        path: Bytes,
        owner: Owner,
    },
}

/// The table of contents of a segment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Header {
    /// The hashes of its blocks, concatenated.
    ids: Bytes,
    sizes: Vec<u16>,
    changes: Vec<Change>,
    /// Each with the position of its change. The list is appended to the encoding of the other fields, where a release before 0.5
    /// ignores it, so that such managers and runners can still read a save during an upgrade.
    #[serde(skip)]
    details: Vec<(u32, Details)>,
}

impl Header {
    pub(super) fn blocks(&self) -> impl Iterator<Item = (BlockId, usize)> {
        self.ids
            .as_chunks()
            .0
            .iter()
            .copied()
            .zip(self.sizes.iter().map(|size| usize::from(*size)))
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The segment's bytes, with gaps for its blocks.
    pub fn template(&self) -> io::Result<Template> {
        let mut header = postcard::to_vec(self).map_err(io::Error::other)?;
        if !self.details.is_empty() {
            postcard::to_extend(&self.details, &mut header).map_err(io::Error::other)?;
        }
        let mut template = Template::default();
        template.push(&(header.len() as u32).to_le_bytes());
        template.push(blake3::hash(&header).as_bytes());
        template.push(&header);
        self.blocks().for_each(|(id, size)| template.push_block(id, size));
        Ok(template)
    }

    /// Decodes the prefix and the header of a segment.
    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let parts = bytes
            .split_at_checked(PREFIX_BYTES)
            .filter(|(prefix, header)| blake3::hash(header) == prefix[4..]);
        let (_, header) = parts.ok_or_else(|| invalid("a header fails its checksum"))?;
        let undecodable = |_| invalid("a header cannot be decoded");
        let (mut decoded, rest) = postcard::take_from_bytes::<Self>(header).map_err(undecodable)?;
        if !rest.is_empty() {
            decoded.details = postcard::from_bytes(rest).map_err(undecodable)?;
        }
        Ok(decoded)
    }

    pub(super) fn replay(self, tree: &mut Tree) -> io::Result<()> {
        let mut details = self.details.into_iter().peekable();
        for (at, change) in (0..).zip(self.changes) {
            let own = details.next_if(|(position, _)| *position == at);
            change
                .apply(tree, own.map(|(_, own)| own).unwrap_or_default())
                .ok_or_else(|| invalid("a change does not fit its tree"))?;
            if !tree.totals().fit_during_change() {
                return Err(invalid("it exceeds the limits"));
            }
        }
        Ok(())
    }
}

impl Change {
    fn apply(self, tree: &mut Tree, details: Details) -> Option<()> {
        (details.attribute_bytes() <= MAX_ATTRIBUTE_BYTES).then_some(())?;
        let owner = Owner::default();
        let (path, entry) = match self {
            Self::Owner { path, owner } => return tree.set_owner(parse(&path)?, owner),
            Self::Remove { path } => (path, None),
            Self::Directory { path, mode } => (path, Some(Entry::Directory { mode, owner, details })),
            Self::Link { path, target } => (
                path,
                Some((target.len() <= MAX_PATH_BYTES).then_some(Entry::Link {
                    target,
                    owner,
                    details,
                })?),
            ),
            Self::File {
                path,
                mode,
                modified,
                size,
            } => {
                let old = tree.blocks_mut(parse(&path).filter(|_| size <= MAX_SAVE_BYTES)?);
                let mut blocks = old.map(|(blocks, _)| mem::take(blocks)).unwrap_or_default();
                blocks.truncate(block_count(size));
                blocks.shrink_to(2 * blocks.len());
                (
                    path,
                    Some(Entry::File(File {
                        mode,
                        owner,
                        modified,
                        size,
                        blocks,
                        details,
                    })),
                )
            }
            Self::Blocks { path, first, ids } => {
                let ((blocks, size), ids, first) =
                    (tree.blocks_mut(parse(&path)?)?, ids.as_chunks().0, first as usize);
                // Without gaps, a few bytes of a header cannot claim megabytes of memory.
                (first <= blocks.len() && first + ids.len() <= block_count(size)).then_some(())?;
                let (replaced, added) = ids.split_at(ids.len().min(blocks.len() - first));
                blocks[first..][..replaced.len()].copy_from_slice(replaced);
                if blocks.is_empty() {
                    // Most files have one block, and a vector would reserve four.
                    blocks.reserve_exact(added.len());
                }
                blocks.extend_from_slice(added);
                return Some(());
            }
        };
        tree.set(Arc::from(parse(&path)?), entry);
        Some(())
    }
}

pub(super) fn block_count(size: u64) -> usize {
    size.div_ceil(BLOCK_BYTES as u64) as usize
}

/// Accepts only a relative path in its shortest form that stays inside the directory.
fn parse(path: &[u8]) -> Option<&Path> {
    let is_normal = path
        .split(|byte| *byte == b'/')
        .all(|name| !matches!(name, b"" | b"." | b".."));
    (is_normal && path.len() <= MAX_PATH_BYTES && !path.contains(&0))
        .then(|| Path::new(OsStr::from_bytes(path)))
}

/// Distributes blocks and changes over segments of at most [`MAX_SEGMENT_BYTES`].
#[derive(Debug, Default)]
pub struct Layout {
    done: Vec<Header>,
    current: Header,
    ids: Vec<u8>,
    bytes: usize,
}

impl Layout {
    /// Adds a block of at most [`BLOCK_BYTES`].
    pub fn add_block(&mut self, id: BlockId, size: usize) {
        self.reserve(size);
        self.ids.extend_from_slice(&id);
        self.current.sizes.push(size as u16);
    }

    /// Adds the changes that turn `old` into `new`.
    pub fn add_change(&mut self, path: &Path, old: Option<&Entry>, new: Option<&Entry>) {
        let name = Bytes::copy_from_slice(path.as_os_str().as_bytes());
        let details = new.map(Entry::details).filter(|one| **one != Details::default());
        let details_bytes = details.map_or(0, |one| ITEM_BYTES + one.attribute_bytes());
        self.reserve(name.len() + new.map_or(0, |new| new.target().len()) + details_bytes);
        if let Some(details) = details {
            let position = self.current.changes.len() as u32;
            self.current.details.push((position, details.clone()));
        }
        let path = name.clone();
        self.current.changes.push(match new {
            None => Change::Remove { path },
            Some(&Entry::Directory { mode, .. }) => Change::Directory { path, mode },
            Some(Entry::Link { target, .. }) => Change::Link {
                path,
                target: target.clone(),
            },
            Some(&Entry::File(File {
                mode, modified, size, ..
            })) => Change::File {
                path,
                mode,
                modified,
                size,
            },
        });
        if let Some(owner) = new.map(Entry::owner).filter(|owner| *owner != Owner::default()) {
            self.reserve(name.len());
            self.current.changes.push(Change::Owner {
                path: name.clone(),
                owner,
            });
        }
        let [old, new] = [old, new].map(|entry| entry.map_or(&[][..], Entry::blocks));
        let mut first = 0;
        while first < new.len() {
            let run = (first..new.len())
                .take(MAX_RUN)
                .take_while(|at| old.get(*at) != new.get(*at))
                .count();
            if run > 0 {
                let ids = Bytes::copy_from_slice(new[first..][..run].as_flattened());
                self.reserve(name.len() + ids.len());
                self.current.changes.push(Change::Blocks {
                    path: name.clone(),
                    first: first as u32,
                    ids,
                });
            }
            first += run.max(1);
        }
    }

    fn reserve(&mut self, bytes: usize) {
        // The lengths of the header's four lists take less than one more item.
        self.end_segment_over(MAX_SEGMENT_BYTES as usize - PREFIX_BYTES - 2 * ITEM_BYTES - bytes);
        self.bytes += bytes + ITEM_BYTES;
    }

    /// Ends the current segment if it has more than `bytes`. A fold can keep a segment only if it has no changes.
    pub fn end_segment_over(&mut self, bytes: usize) {
        if self.bytes > bytes {
            self.current.ids = mem::take(&mut self.ids).into();
            self.done.push(mem::take(&mut self.current));
            self.bytes = 0;
        }
    }

    pub fn finish(mut self) -> Vec<Header> {
        self.end_segment_over(0);
        self.done
    }
}
