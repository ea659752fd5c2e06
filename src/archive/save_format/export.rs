//! Lays a save out as a tar archive.
//!
//! The archive's size follows from the tree, and any part of it can be produced without reading the blocks before it. The size is
//! stored with each save, so the layout must not change. Long names use the extension of
//! [GNU tar](https://www.gnu.org/software/tar/manual/html_node/Standard.html). That layout has no room for extended attributes, and each name
//! of a hard link is a file of its own.

use std::{collections::btree_map::Range, os::unix::ffi::OsStrExt, path::Path, sync::Arc};

use tar::EntryType;

use super::{BLOCK_BYTES, BlockId, Entry, HOLE, Template, Tree};
use crate::{Attributes, PERMISSION_BITS};

const RECORD_BYTES: usize = 512;
pub(super) const TRAILER_BYTES: usize = 2 * RECORD_BYTES;

/// The room for a name in a header.
const NAME_BYTES: usize = 100;

/// A part ends with the first block or header beyond this size.
pub(super) const PART_BYTES: usize = 2 << 20;

/// The bytes that an entry with a path of this length takes in the archive.
pub(super) fn archived_bytes(path: usize, entry: &Entry) -> u64 {
    let long = [path, entry.target().len()]
        .into_iter()
        .filter(|name| *name > NAME_BYTES);
    let names: usize = long
        .map(|name| RECORD_BYTES + (name + 1).next_multiple_of(RECORD_BYTES))
        .sum();
    (names + RECORD_BYTES) as u64 + entry.size().next_multiple_of(RECORD_BYTES as u64)
}

/// The consecutive parts of a tree's archive.
pub struct Export<'a> {
    entries: Range<'a, Arc<Path>, Entry>,
    is_wanted: &'a (dyn Fn(&Path) -> bool + Sync),
    /// The rest of the current file, and its size.
    blocks: &'a [BlockId],
    left: u64,
    /// Saves before version 0.5 have no times for directories and links, which then get that of the newest file.
    newest: u64,
    has_ended: bool,
}

impl<'a> Export<'a> {
    pub fn new(tree: &'a Tree) -> Self {
        Self::of_some(tree, &|_| true)
    }

    /// The archive of only some entries.
    pub fn of_some(tree: &'a Tree, is_wanted: &'a (dyn Fn(&Path) -> bool + Sync)) -> Self {
        let times = tree.entries().map(|(_, entry)| {
            if let Entry::File(file) = entry {
                file.modified
            } else {
                1
            }
        });
        Self {
            entries: tree.after(Path::new("")),
            is_wanted,
            blocks: &[],
            left: 0,
            newest: times.max().unwrap_or(0),
            has_ended: false,
        }
    }

    fn push_headers(&self, part: &mut Template, path: &[u8], entry: &Entry) {
        for (kind, name) in [
            (EntryType::GNULongName, path),
            (EntryType::GNULongLink, entry.target()),
        ] {
            if name.len() > NAME_BYTES {
                push_header(
                    part,
                    Attributes::of_bundle(false).header(kind, name.len() as u64 + 1),
                    b"././@LongLink",
                    b"",
                );
                part.push(&[name, &[0]].concat());
                pad(part);
            }
        }
        let (kind, mode) = match entry {
            Entry::Directory { mode, .. } => (EntryType::Directory, *mode),
            Entry::File(file) => (EntryType::Regular, file.mode),
            Entry::Link { .. } => (EntryType::Symlink, 0o777),
        };
        let modified = entry.modified().map_or(self.newest, |time| time.as_secs());
        let (mut header, (user, group)) = (
            Attributes { mode, modified }.header(kind, entry.size()),
            entry.owner(),
        );
        header.set_mode(mode & PERMISSION_BITS);
        header.set_uid(user.into());
        header.set_gid(group.into());
        push_header(part, header, path, entry.target());
    }
}

impl Iterator for Export<'_> {
    type Item = Arc<Template>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut part = Template::default();
        while part.size() < PART_BYTES && !self.has_ended {
            if let Some(id) = self.blocks.split_off_first() {
                let size = self.left.min(BLOCK_BYTES as u64);
                self.left -= size;
                part.push_block(*id, size as usize);
                pad(&mut part);
            } else if let Some((path, entry)) = self.entries.find(|(path, _)| (self.is_wanted)(path)) {
                self.push_headers(&mut part, path.as_os_str().as_bytes(), entry);
                (self.blocks, self.left) = (entry.blocks(), entry.size());
            } else {
                part.push_block(HOLE, TRAILER_BYTES);
                self.has_ended = true;
            }
        }
        (part.size() > 0).then(|| Arc::new(part))
    }
}

/// Sets the names as raw bytes, because the `tar` crate's setters would normalise a link's target.
fn push_header(part: &mut Template, mut header: tar::Header, path: &[u8], target: &[u8]) {
    let fields = header.as_old_mut();
    for (field, name) in [(&mut fields.name, path), (&mut fields.linkname, target)] {
        let length = name.len().min(NAME_BYTES);
        field[..length].copy_from_slice(&name[..length]);
    }
    header.set_cksum();
    part.push(header.as_bytes());
}

fn pad(part: &mut Template) {
    part.push_block(HOLE, part.size().next_multiple_of(RECORD_BYTES) - part.size());
}
