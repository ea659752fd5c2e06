//! The journal file: the changes to the log's rows that sled may not have synced yet.
//!
//! ```text
//! journal = record ... | anything
//! record  = generation (16 bytes) | length u32 | crc u32 | change ...
//! change  = key length u32 | row length u32, or u32::MAX for a removal | key | row
//! ```
//!
//! Integers are little-endian. The file has a fixed size and is overwritten in place, so on most file systems a sync writes no
//! metadata. Each pass over the file has a random generation. The journal ends at the first record that has another generation
//! or a wrong checksum. Clients never see the generation, so stale payload bytes cannot pass for a record.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use super::Change;
use crate::storage::durable::sync_dir;

pub(super) const NAME: &str = "journal";

/// The size of the file.
pub(super) const SIZE: usize = 1 << 20;

const RECORD_HEAD: usize = size_of::<Generation>() + 8;
const CHANGE_HEAD: usize = 8;
const REMOVAL: u32 = u32::MAX;

/// Identifies one pass over the file.
pub(super) type Generation = [u8; 16];

/// The number of bytes that a change takes in a record.
pub(super) fn encoded_size(change: &Change) -> usize {
    CHANGE_HEAD + change.key().len() + change.row().map_or(0, <[u8]>::len)
}

/// The content of a journal when it is opened.
#[derive(Debug)]
pub(super) struct Replay {
    pub changes: Vec<Change>,
    /// The offset of a last record that is torn or damaged.
    pub dropped_at: Option<usize>,
}

/// The open journal.
#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    generation: Generation,
    /// The offset of the next record.
    end: usize,
}

impl Journal {
    /// Creates an empty journal durably. After an error no file is left.
    pub fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(NAME);
        let fill = || {
            let mut file = File::create(&path)?;
            // Page by page: after a larger write the kernel would write back a larger unit of the cache for each record.
            (0..SIZE / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
            file.sync_all()?;
            sync_dir(dir).map(|()| Self::of(file))
        };
        fill().inspect_err(|_| drop(fs::remove_file(&path)))
    }

    /// Opens the journal, and returns the changes of `generation` in order. They are durable then.
    pub fn open(dir: &Path, generation: &[u8]) -> io::Result<(Self, Replay)> {
        let file = OpenOptions::new().read(true).write(true).open(dir.join(NAME))?;
        let mut bytes = vec![0; SIZE];
        file.read_exact_at(&mut bytes, 0)?;
        let (mut rest, mut changes, mut end) = (&bytes[..], Vec::new(), 0);
        while let Some(record) = take_record(&mut rest, generation) {
            changes.extend(record);
            end = SIZE - rest.len();
        }
        // Each record is synced before the next one is written, so only the last one can be torn.
        let mut later = bytes[end..].windows(size_of::<Generation>()).skip(1);
        if later.any(|found| found == generation) {
            let why = format!("the journal's record at byte {end} is damaged");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        // After a kill or a failed sync, the last record may be only in the kernel's cache.
        file.write_all_at(&bytes[..end], 0)?;
        file.sync_data()?;
        let dropped_at = bytes[end..].starts_with(generation).then_some(end);
        Ok((Self::of(file), Replay { changes, dropped_at }))
    }

    /// A journal that counts as full until [`Self::restart`] is called.
    fn of(file: File) -> Self {
        Self {
            file,
            generation: Generation::default(),
            end: SIZE,
        }
    }

    /// Starts a new generation at the beginning of the file. Nothing may be appended until the old records are no longer needed.
    pub fn restart(&mut self) -> Generation {
        (self.generation, self.end) = (rand::random(), 0);
        self.generation
    }

    /// Whether a record with so many bytes of changes fits.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.end + RECORD_HEAD + bytes <= SIZE
    }

    /// Builds the record of changes whose encoded size is `length`.
    pub fn encode<'a>(&self, changes: impl Iterator<Item = &'a Change>, length: usize) -> Vec<u8> {
        let mut record = Vec::with_capacity(RECORD_HEAD + length);
        record.resize(RECORD_HEAD, 0);
        // All lengths are below `SIZE`.
        for change in changes {
            let (key, row) = (change.key(), change.row());
            record.extend_from_slice(&(key.len() as u32).to_le_bytes());
            record.extend_from_slice(&row.map_or(REMOVAL, |row| row.len() as u32).to_le_bytes());
            record.extend_from_slice(key);
            record.extend_from_slice(row.unwrap_or_default());
        }
        let crc = crc32fast::hash(&record[RECORD_HEAD..]);
        let head = [
            &self.generation[..],
            &(length as u32).to_le_bytes(),
            &crc.to_le_bytes(),
        ];
        record[..RECORD_HEAD].copy_from_slice(&head.concat());
        record
    }

    /// Appends one record, which must fit, and syncs it.
    pub fn append(&mut self, record: &[u8]) -> io::Result<()> {
        self.file.write_all_at(record, self.end as u64)?;
        self.end += record.len();
        planted!(SkipFsync => return Ok(()););
        self.file.sync_data()
    }
}

fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?))
}

fn take_record(bytes: &mut &[u8], generation: &[u8]) -> Option<Vec<Change>> {
    bytes
        .split_off(..size_of::<Generation>())
        .filter(|found| *found == generation)?;
    let (length, crc) = (take_u32(bytes)?, take_u32(bytes)?);
    // A head that is torn after the generation can be all zeros, which is also the checksum of nothing.
    let mut body = bytes
        .split_off(..length as usize)
        .filter(|body| !body.is_empty() && crc32fast::hash(body) == crc)?;
    let mut changes = Vec::new();
    while !body.is_empty() {
        let (key_length, row_length) = (take_u32(&mut body)?, take_u32(&mut body)?);
        let key = body.split_off(..key_length as usize)?.to_vec();
        changes.push(match row_length {
            REMOVAL => Change::Remove(key),
            length => Change::Put(key, body.split_off(..length as usize)?.to_vec()),
        });
    }
    Some(changes)
}
