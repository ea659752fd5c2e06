//! Keeps the new blocks of a delta until they are sent. Everything here blocks.
//!
//! They are copied to memory, and then to the disk. The programs need that disk too, so the copy leaves a reserve. It leaves half of
//! the free space if it can, by skipping large files that do not change. Blocks that are not copied stay in their files, and the
//! save fails if those change before they are sent.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
    sync::Arc,
};

use crate::{
    files::disk::free_bytes,
    save_format::{BLOCK_BYTES, BlockId, block_id},
};

/// A delta up to this size stays in memory, so it can be saved even if the disk is full.
const MEMORY_BYTES: usize = 4 << 20;

/// Without room on the disk, small files may take this much memory, because they are the likeliest to change.
const MAX_MEMORY_BYTES: usize = 16 << 20;
const SMALL_FILE_BYTES: u64 = 1 << 20;

/// The least that the copy leaves free.
const RESERVE: u64 = 16 << 20;

/// The most files that are held open for their blocks.
const MAX_ORIGINS: usize = 256;

/// The place from which a block was read.
pub(super) struct Origin<'a> {
    pub file: &'a Arc<File>,
    pub file_bytes: u64,
    /// Whether the file has not changed lately.
    pub is_quiet: bool,
    /// The number of the block in the file.
    pub position: usize,
}

#[derive(Clone, Copy)]
struct Place {
    /// The index in `origins`, or `None` for a copy.
    origin: Option<u16>,
    offset: u64,
    size: u32,
}

/// The first `written` bytes of the copies are in a file, and the rest in memory.
#[derive(Default)]
pub(super) struct Spool {
    places: HashMap<BlockId, Place>,
    file: Option<File>,
    written: u64,
    buffer: Vec<u8>,
    origins: Vec<Arc<File>>,
}

impl Spool {
    pub(super) fn size_of(&self, id: &BlockId) -> Option<usize> {
        Some(self.places.get(id)?.size as usize)
    }

    /// `path` is an unused name for the file with the copies.
    pub(super) fn add(
        &mut self,
        id: BlockId,
        block: &[u8],
        origin: Option<&Origin<'_>>,
        path: &Path,
    ) -> io::Result<()> {
        if self.places.contains_key(&id) {
            return Ok(());
        }
        let may_stay = origin.is_some_and(|origin| origin.is_quiet && origin.file_bytes >= RESERVE)
            && self.origins.len() < MAX_ORIGINS / 2;
        let fits = self.buffer.len() + block.len() <= MEMORY_BYTES || self.try_write(path, may_stay)?;
        let may_exceed = |origin: &Origin<'_>| {
            origin.file_bytes <= SMALL_FILE_BYTES && self.buffer.len() < MAX_MEMORY_BYTES
        };
        let (origin, offset) = match origin.filter(|origin| !fits && !may_exceed(origin)) {
            Some(origin) => (
                Some(self.hold(origin.file)?),
                origin.position as u64 * BLOCK_BYTES as u64,
            ),
            None => {
                let offset = self.written + self.buffer.len() as u64;
                self.buffer.extend_from_slice(block);
                (None, offset)
            }
        };
        let size = block.len() as u32;
        self.places.insert(id, Place { origin, offset, size });
        Ok(())
    }

    /// Moves the copies in memory to the disk. Returns false if that has too little room.
    fn try_write(&mut self, path: &Path, may_stay: bool) -> io::Result<bool> {
        let bytes = self.buffer.len() as u64;
        let left = free_bytes(path.parent().unwrap_or(path))?.saturating_sub(bytes);
        if left < RESERVE || may_stay && left < self.written + bytes {
            return Ok(false);
        }
        let file = match &self.file {
            Some(file) => file,
            None => {
                let file = File::options()
                    .read(true)
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)?;
                fs::remove_file(path)?;
                self.file.insert(file)
            }
        };
        file.write_all_at(&self.buffer, self.written)?;
        self.written += bytes;
        self.buffer.clear();
        Ok(true)
    }

    fn hold(&mut self, file: &Arc<File>) -> io::Result<u16> {
        if !self.origins.last().is_some_and(|last| Arc::ptr_eq(last, file)) {
            if self.origins.len() == MAX_ORIGINS {
                return Err(io::Error::other("the container's disk has too little free space"));
            }
            self.origins.push(file.clone());
        }
        Ok(self.origins.len() as u16 - 1)
    }

    pub(super) fn read(&self, id: &BlockId, block: &mut [u8]) -> io::Result<()> {
        let Place { origin, offset, size } = *self.places.get(id).ok_or(io::ErrorKind::NotFound)?;
        let (file, cause) = match (origin, &self.file) {
            (Some(origin), _) => (
                &*self.origins[usize::from(origin)],
                "a file changed before it was sent, and the container's disk has no room for a copy",
            ),
            (None, Some(file)) if offset < self.written => (file, "the local disk has damaged a block"),
            (None, _) => {
                block.copy_from_slice(&self.buffer[(offset - self.written) as usize..][..size as usize]);
                return Ok(());
            }
        };
        // The managers would store a wrong block on all of their disks.
        match file.read_exact_at(block, offset) {
            Ok(()) if block_id(block) == *id => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ => Err(io::Error::other(cause)),
        }
    }
}
