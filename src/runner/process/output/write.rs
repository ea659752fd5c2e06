//! Writes a placement's log. It is bounded, and is rotated only between lines.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    time::SystemTime,
};

use super::{CURRENT, ROTATED, SOURCES, dropped, read::last_lines};
use crate::model::{OutputSource, Timestamp};

/// A log that one shim appends to. Blocks.
#[derive(Debug)]
pub(super) struct LogWriter {
    dir: PathBuf,
    /// Bytes that a file holds before it is rotated.
    limit: u64,
    file: Option<(File, u64)>,
    number: u64,
    unwritten: Vec<u8>,
}

impl LogWriter {
    /// Goes on where the log in a directory ends.
    pub(super) fn open(dir: PathBuf, limit: u64) -> Self {
        Self {
            number: last_lines(&dir).last().map_or(0, |line| line.number),
            dir,
            limit,
            file: None,
            unwritten: Vec::new(),
        }
    }

    /// Sets the size at which the file is rotated.
    pub(super) fn set_limit(&mut self, limit: u64) {
        self.limit = limit;
    }

    /// Adds a line, whose text has no line end in it.
    pub(super) fn push(&mut self, source: OutputSource, partial: bool, text: &[u8]) {
        let (_, letter) = SOURCES[source as usize];
        let letter = char::from(if partial {
            letter.to_ascii_uppercase()
        } else {
            letter
        });
        let Timestamp(at) = SystemTime::now().into();
        self.number += 1;
        // Writing to memory does not fail.
        let _ = write!(self.unwritten, "{} {at} {letter} ", self.number);
        self.unwritten.extend_from_slice(text);
        self.unwritten.push(b'\n');
    }

    pub(super) fn note(&mut self, text: &str) {
        self.push(OutputSource::Note, false, text.as_bytes());
    }

    /// Notes that so many bytes were dropped, and counts them.
    pub(super) fn note_dropped(&mut self, bytes: usize) {
        self.note(&format!(
            "{bytes} bytes of output were dropped: they were written too fast"
        ));
        // The note tells of them all the same.
        let _ = dropped::count(&self.dir, bytes as u64);
    }

    /// Writes what was added, and gives how many bytes that was.
    pub(super) fn flush(&mut self) -> u64 {
        let bytes = std::mem::take(&mut self.unwritten);
        if !bytes.is_empty() {
            // An agent must not hang because a disk is full. Readers see that numbers are missing, and say so.
            let _ = self.append(&bytes);
        }
        bytes.len() as u64
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (mut file, mut size) = self.file.take().map_or_else(|| self.open_current(), Ok)?;
        if size > 0 && size + bytes.len() as u64 > self.limit {
            fs::rename(self.dir.join(CURRENT), self.dir.join(ROTATED))?;
            (file, size) = self.open_current()?;
        }
        file.write_all(bytes)?;
        self.file = Some((file, size + bytes.len() as u64));
        Ok(())
    }

    fn open_current(&self) -> io::Result<(File, u64)> {
        fs::create_dir_all(&self.dir)?;
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.dir.join(CURRENT))?;
        if file.metadata()?.len() > 0 {
            // The last line may be torn. An empty one is passed over.
            file.write_all(b"\n")?;
        }
        let size = file.metadata()?.len();
        Ok((file, size))
    }
}
