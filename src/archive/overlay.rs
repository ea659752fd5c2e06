//! Writes an archive of files that a Docker Engine unpacks at the root of a container.
//!
//! Owners and modes are kept, as in a bind mount. A file's time is derived from its content: the same files then give the same
//! archive, and a web server still notices a change.

use std::{
    fs::{self, File, Metadata},
    io::{self, Read, Seek, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use tar::{Builder, EntryType, Header};

use crate::model::{Blob, MAX_ARCHIVE_ENTRIES, MAX_BUNDLE_BYTES, digest};

/// A tar archive that is compressed with gzip, because older engines cannot read zstd.
pub struct Overlay<W: Write> {
    tar: Builder<GzEncoder<W>>,
    entries: usize,
    bytes: u64,
}

fn header(metadata: Option<&Metadata>) -> Header {
    let mut header = Header::new_gnu();
    header.set_mode(metadata.map_or(0o444, |found| found.mode() & 0o1777));
    header.set_uid(metadata.map_or(0, MetadataExt::uid).into());
    header.set_gid(metadata.map_or(0, MetadataExt::gid).into());
    header.set_mtime(0);
    header.set_size(0);
    header
}

fn relative(target: &Path) -> &Path {
    target.strip_prefix("/").unwrap_or(target)
}

impl<W: Write> Overlay<W> {
    pub fn new(out: W) -> Self {
        Self {
            tar: Builder::new(GzEncoder::new(out, Compression::new(3))),
            entries: 0,
            bytes: 0,
        }
    }

    pub fn finish(self) -> io::Result<()> {
        self.tar.into_inner()?.finish()?.flush()
    }

    /// Adds a read-only file that belongs to root.
    pub fn add_text(&mut self, text: &str, target: &Path) -> io::Result<()> {
        self.file(header(None), target, io::Cursor::new(text))
    }

    /// Adds a file, a directory without its content, or a link. Sockets and the like are skipped.
    pub fn add(&mut self, path: &Path, target: &Path) -> io::Result<()> {
        self.entries += 1;
        if self.entries > MAX_ARCHIVE_ENTRIES {
            return Err(io::Error::other(format!(
                "there are more than {MAX_ARCHIVE_ENTRIES}"
            )));
        }
        let added = fs::symlink_metadata(path).and_then(|found| {
            let mut header = header(Some(&found));
            if found.is_dir() {
                header.set_entry_type(EntryType::Directory);
                self.tar.append_data(&mut header, relative(target), io::empty())
            } else if found.is_symlink() {
                header.set_entry_type(EntryType::Symlink);
                self.tar
                    .append_link(&mut header, relative(target), fs::read_link(path)?)
            } else if found.is_file() {
                self.file(header, target, File::open(path)?)
            } else {
                Ok(())
            }
        });
        added.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }

    fn file(&mut self, mut header: Header, target: &Path, mut content: impl Read + Seek) -> io::Result<()> {
        let Blob { id, bytes: size } = digest::of((&mut content).take(MAX_BUNDLE_BYTES + 1))?;
        content.rewind()?;
        // Between 1970 and 2004.
        let [a, b, c, d, ..] = id.0;
        header.set_mtime((u32::from_be_bytes([a, b, c, d]) >> 2).into());
        self.bytes = self.bytes.saturating_add(size);
        if self.bytes > MAX_BUNDLE_BYTES {
            return Err(io::Error::other("the files have more than 2 GiB together"));
        }
        header.set_entry_type(EntryType::Regular);
        header.set_size(size);
        let mut content = content.take(size);
        self.tar
            .append_data(&mut header, relative(target), &mut content)?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("it changed while it was read")),
        }
    }
}
