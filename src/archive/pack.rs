//! Writes tar archives. The same entries in the same order always give the same bytes.

use std::{
    io::{self, BufReader, Read, Write},
    path::Path,
};

use tar::{Builder, EntryType, Header};

use super::{ArchiveError, BUFFER_BYTES, Budget, Item};

/// The metadata that an archive records for an entry. Owners are never recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attributes {
    /// The permission bits.
    pub mode: u32,
    /// The modification time, in seconds since the Unix epoch.
    pub modified: u64,
}

impl Attributes {
    /// The attributes in a bundle, which depend only on whether the entry is executable. A directory is.
    pub fn of_bundle(is_executable: bool) -> Self {
        Self {
            mode: if is_executable { 0o755 } else { 0o644 },
            modified: 0,
        }
    }

    pub(crate) fn header(self, kind: EntryType, bytes: u64) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(bytes);
        header.set_mode(self.mode & 0o777);
        header.set_mtime(self.modified);
        header.set_uid(0);
        header.set_gid(0);
        header
    }
}

/// Wraps `out` in the zstd compression of bundles. Call `finish` on the result.
///
/// # Errors
/// When there is no memory for the compressor.
pub fn compress<W: Write>(out: W) -> io::Result<zstd::Encoder<'static, W>> {
    zstd::Encoder::new(out, 3)
}

/// Writes an archive within the limits that [`unpack`](super::unpack) enforces. Add a directory before its contents.
pub struct Packer<W: Write> {
    builder: Builder<W>,
    budget: Budget,
}

impl<W: Write> Packer<W> {
    /// Starts an archive whose files may take `max_bytes` in total.
    pub fn new(out: W, max_bytes: u64) -> Self {
        Self {
            builder: Builder::new(out),
            budget: Budget::new(max_bytes),
        }
    }

    /// Adds a directory.
    ///
    /// # Errors
    /// When a limit is exceeded, or the write fails.
    pub fn directory(&mut self, path: &Path, attributes: Attributes) -> Result<(), ArchiveError> {
        self.budget.add(path, None, 0)?;
        let mut header = attributes.header(EntryType::Directory, 0);
        let appended = self.builder.append_data(&mut header, path, io::empty());
        appended.map_err(ArchiveError::io(path))
    }

    /// Adds the first `bytes` of `content` as a file.
    ///
    /// # Errors
    /// When a limit is exceeded, `content` is shorter, or a read or write fails. The archive is unusable afterwards.
    pub fn file(
        &mut self,
        path: &Path,
        attributes: Attributes,
        bytes: u64,
        content: impl Read,
    ) -> Result<(), ArchiveError> {
        self.budget.add(path, None, bytes)?;
        let (mut header, mut content) = (attributes.header(EntryType::Regular, bytes), content.take(bytes));
        let buffered = BufReader::with_capacity(bytes.min(BUFFER_BYTES) as usize, &mut content);
        let appended = self.builder.append_data(&mut header, path, buffered);
        appended.map_err(ArchiveError::io(path))?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(ArchiveError::entry(path, "changed while it was read")),
        }
    }

    /// Adds a symbolic link. For a bundle, check it with [`link_stays_inside`](super::link_stays_inside) first.
    ///
    /// # Errors
    /// When a limit is exceeded, or the write fails.
    pub fn link(&mut self, path: &Path, target: &Path) -> Result<(), ArchiveError> {
        self.budget.add(path, Some(target), 0)?;
        let mut header = Attributes::of_bundle(true).header(EntryType::Symlink, 0);
        let appended = self.builder.append_link(&mut header, path, target);
        appended.map_err(ArchiveError::io(path))
    }

    /// Adds an entry of another archive, with the attributes of a bundle.
    ///
    /// # Errors
    /// As for [`Self::file`].
    pub fn item(&mut self, path: &Path, item: Item<'_>) -> Result<(), ArchiveError> {
        match item {
            Item::Directory => self.directory(path, Attributes::of_bundle(true)),
            Item::Link(target) => self.link(path, &target),
            Item::File {
                is_executable,
                bytes,
                content,
            } => self.file(path, Attributes::of_bundle(is_executable), bytes, content),
        }
    }

    /// Ends the archive and returns its writer, which is not flushed.
    ///
    /// # Errors
    /// When the write fails.
    pub fn finish(self) -> io::Result<W> {
        self.builder.into_inner()
    }
}
