//! Reads the unsent end of a log, for the managers or an export. No file stays open between reads. Everything here blocks.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::FileExt,
    path::Path,
};

use serde::{Deserialize, Serialize};

use super::{CURRENT, LINE_BYTES, ROTATED, parse};
use crate::model::{OutputLine, RETAINED_TAIL_BYTES};

/// The longest line of a file, with its header.
const RECORD_BYTES: u64 = LINE_BYTES as u64 + 48;

/// The point up to which a log has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The number of the file's first line. It identifies the file across a rotation, whereas inodes are reused.
    file: u64,
    offset: u64,
    /// The number of the last line that was read.
    line: u64,
}

impl Position {
    /// The position before the oldest line that a log still has.
    pub fn start_of(dir: &Path) -> Self {
        let oldest = [ROTATED, CURRENT]
            .iter()
            .find_map(|name| LogFile::open(&dir.join(name)));
        Self::after(oldest.map_or(0, |file| file.first_line.saturating_sub(1)))
    }

    /// Moves the position back if the log now ends before it, as it may after a power cut.
    pub fn within(self, last_line: u64) -> Self {
        if self.line > last_line {
            Self::after(last_line)
        } else {
            self
        }
    }

    pub fn line(self) -> u64 {
        self.line
    }

    fn after(line: u64) -> Self {
        Self {
            line,
            ..Self::default()
        }
    }
}

#[derive(Debug)]
pub(super) struct Unsent {
    pub lines: Vec<OutputLine>,
    /// The position after these lines.
    pub position: Position,
    pub is_at_end: bool,
}

struct LogFile {
    file: File,
    first_line: u64,
    bytes: u64,
}

impl LogFile {
    fn open(path: &Path) -> Option<Self> {
        let (file, mut head) = (File::open(path).ok()?, [0; 20]);
        let read = file.read_at(&mut head, 0).ok()?;
        let digits = head[..read].split(|byte| *byte == b' ').next()?;
        let first_line = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
        Some(Self {
            first_line: first_line.unwrap_or(0),
            bytes: file.metadata().ok()?.len(),
            file,
        })
    }
}

/// Reads the lines after `from` until their weight reaches `budget`. It skips what is further from the end of the log than the
/// managers retain.
pub(super) fn read(dir: &Path, from: Position, budget: usize) -> Unsent {
    read_within(dir, from, budget, RETAINED_TAIL_BYTES as u64)
}

/// Like [`read`], but skips only what is more than `reach` bytes from the end.
pub(super) fn read_within(dir: &Path, from: Position, budget: usize, reach: u64) -> Unsent {
    // In this order a rotation in between gives one file twice, and leaves none out.
    let [current, rotated] = [CURRENT, ROTATED].map(|name| LogFile::open(&dir.join(name)));
    let mut files: Vec<_> = rotated.into_iter().chain(current).collect();
    files.dedup_by_key(|file| file.first_line);
    // Zero is also the number of a file that a rotation has just created.
    if let Some(at) = files
        .iter()
        .position(|file| file.first_line == from.file && from.file > 0)
    {
        files.drain(..at);
    }
    let mut unsent = Unsent {
        lines: Vec::new(),
        position: from,
        is_at_end: true,
    };
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    let (mut too_old, mut weight) = (total.saturating_sub(reach), 0);
    for LogFile {
        file,
        first_line,
        bytes,
    } in files
    {
        let skipped = too_old.min(bytes);
        too_old -= skipped;
        let resumed = if first_line == from.file { from.offset } else { 0 };
        // After a skip, the first piece is the rest of a line, or only its line end.
        let mut is_torn = skipped > resumed;
        let mut offset = if is_torn { skipped - 1 } else { resumed };
        let (mut reader, mut record) = (BufReader::new(file), Vec::new());
        if reader.seek(SeekFrom::Start(offset)).is_err() {
            continue;
        }
        loop {
            if weight >= budget {
                unsent.is_at_end = false;
                return unsent;
            }
            record.clear();
            let read = (&mut reader).take(RECORD_BYTES).read_until(b'\n', &mut record);
            let (read, text) = (read.unwrap_or(0) as u64, record.strip_suffix(b"\n"));
            if text.is_none() && read < RECORD_BYTES {
                break;
            }
            offset += read;
            (unsent.position.file, unsent.position.offset) = (first_line, offset);
            let line = text.filter(|_| !is_torn).and_then(parse);
            is_torn = text.is_none();
            if let Some(line) = line.filter(|line| line.number > unsent.position.line) {
                unsent.position.line = line.number;
                weight += line.weight();
                unsent.lines.push(line);
            }
        }
    }
    unsent
}

#[cfg(test)]
mod tests {
    use super::{super::write::LogWriter, *};
    use crate::model::OutputSource;

    fn write(log: &mut LogWriter, lines: usize) {
        for _ in 0..lines {
            log.push(OutputSource::Stdout, false, &[b'x'; 1000]);
            log.flush();
        }
    }

    fn read_to_end(dir: &Path, position: &mut Position) -> Vec<u64> {
        let mut numbers = Vec::new();
        loop {
            let unsent = read(dir, *position, 3000);
            assert!(unsent.lines.len() <= 3);
            numbers.extend(unsent.lines.iter().map(|line| line.number));
            *position = unsent.position;
            if unsent.is_at_end {
                return numbers;
            }
        }
    }

    #[test]
    fn each_line_is_read_once_across_rotations() {
        let (dir, mut position) = (tempfile::tempdir().unwrap(), Position::default());
        let mut log = LogWriter::open(dir.path().into(), 10_000);
        assert!(read_to_end(dir.path(), &mut position).is_empty());
        for round in 0..10 {
            write(&mut log, 7);
            let expected: Vec<_> = (round * 7 + 1..=round * 7 + 7).collect();
            assert_eq!(read_to_end(dir.path(), &mut position), expected);
        }
        assert!(read_to_end(dir.path(), &mut position).is_empty());
    }

    #[test]
    fn a_reader_that_falls_behind_skips_to_the_tail() {
        let (dir, mut position) = (tempfile::tempdir().unwrap(), Position::default());
        let mut log = LogWriter::open(dir.path().into(), 1 << 20);
        let mut last = 0;
        // The second tail spans both files, and the third follows two rotations.
        for count in [500, 600, 2500] {
            write(&mut log, count);
            last += count as u64;
            let numbers = read_to_end(dir.path(), &mut position);
            assert!((250..=262).contains(&numbers.len()), "{}", numbers.len());
            assert!(numbers.iter().copied().eq(numbers[0]..=last));
        }
    }
}
