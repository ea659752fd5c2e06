//! Reads a placement's log while its shim writes and rotates it. Everything here blocks.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{BufRead, BufReader, Read, Seek, SeekFrom},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use super::{CURRENT, LINE_BYTES, ROTATED, parse};
use crate::model::{
    MAX_STREAM_FRAME_BYTES, NoteKind, OutputBatch, OutputLine, OutputQuery, OutputSource, OutputStart,
    Timestamp, text::sanitize,
};

/// What a line takes beside its text, at most.
const HEAD_BYTES: usize = 48;

/// A place in a log.
#[derive(Debug)]
pub(crate) struct LogReader {
    dir: PathBuf,
    /// The rotated file, then the current one.
    files: VecDeque<BufReader<File>>,
    /// The inode of the current one.
    current: Option<u64>,
    begun: Vec<u8>,
    after: u64,
    since: Timestamp,
    /// See [`OutputStart::carried`].
    carried: VecDeque<u64>,
}

impl LogReader {
    pub fn open(dir: PathBuf, query: &OutputQuery) -> Self {
        let mut reader = Self {
            dir,
            files: VecDeque::new(),
            current: None,
            begun: Vec::new(),
            after: query.after,
            // A reader that resumes has passed that time already.
            since: if query.after == 0 {
                query.since
            } else {
                Timestamp(0)
            },
            carried: VecDeque::new(),
        };
        reader.rewind();
        if query.after == 0 && (query.tail.is_some() || query.since > Timestamp(0)) {
            let start = OutputStart::find(std::iter::from_fn(|| reader.next_in_files()), query);
            (reader.after, reader.carried) = (start.after, start.carried);
            reader.rewind();
        }
        reader
    }

    /// The next lines, as many as fit into a frame.
    pub fn batch(&mut self) -> OutputBatch {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while bytes < MAX_STREAM_FRAME_BYTES / 2 {
            match self.next_in_files() {
                Some(line) if self.carried.front() == Some(&line.number) => {
                    self.carried.pop_front();
                    // Renumbered to lead up to the other records, because managers report a gap as lost lines.
                    let number = self.after.saturating_sub(self.carried.len() as u64);
                    bytes += HEAD_BYTES + line.text.len();
                    lines.push(OutputLine { number, ..line });
                }
                Some(line) if line.number > self.after && line.at >= self.since => {
                    // A clock that is set back hides nothing from here on.
                    (self.after, self.since) = (line.number, Timestamp(0));
                    bytes += HEAD_BYTES + line.text.len();
                    lines.push(line);
                }
                Some(_) => {}
                None => {
                    let rotated = fs::metadata(self.dir.join(CURRENT))
                        .is_ok_and(|file| Some(file.ino()) != self.current);
                    if rotated {
                        self.rewind();
                    }
                    return OutputBatch {
                        lines,
                        more: rotated && self.current.is_some(),
                    };
                }
            }
        }
        OutputBatch { lines, more: true }
    }

    /// Begins again with the files of now. What was read before is passed over by its number.
    fn rewind(&mut self) {
        // In this order a rotation in between gives one file twice, and leaves none out.
        let [current, rotated] = [CURRENT, ROTATED].map(|name| File::open(self.dir.join(name)).ok());
        self.current = current
            .as_ref()
            .and_then(|file| Some(file.metadata().ok()?.ino()));
        self.files = rotated.into_iter().chain(current).map(BufReader::new).collect();
        self.begun.clear();
    }

    fn next_in_files(&mut self) -> Option<OutputLine> {
        loop {
            let room = LINE_BYTES + HEAD_BYTES - self.begun.len();
            let read = self
                .files
                .front_mut()?
                .take(room as u64)
                .read_until(b'\n', &mut self.begun)
                .ok()?;
            if let Some(line) = self.begun.strip_suffix(b"\n").map(parse) {
                self.begun.clear();
                if line.is_some() {
                    return line;
                }
            } else if read == room {
                // No shim wrote this.
                self.begun.clear();
            } else if self.files.len() > 1 {
                self.files.pop_front();
                self.begun.clear();
            } else {
                return None;
            }
        }
    }
}

/// The last few lines of a log.
pub(super) fn last_lines(dir: &Path) -> Vec<OutputLine> {
    let end_of = |name| {
        let mut file = File::open(dir.join(name)).ok()?;
        let from = file.metadata().ok()?.len().saturating_sub(3 * LINE_BYTES as u64);
        file.seek(SeekFrom::Start(from)).ok()?;
        let whole = BufReader::new(file).split(b'\n').skip(usize::from(from > 0));
        Some(whole.map_while(Result::ok).filter_map(|line| parse(&line)))
    };
    [ROTATED, CURRENT]
        .into_iter()
        .filter_map(end_of)
        .flatten()
        .collect()
}

/// The last thing that the last process said on standard error, or else on standard output.
pub(crate) fn last_words(dir: &Path) -> Option<String> {
    let lines = last_lines(dir);
    let own = lines
        .iter()
        .rev()
        .take_while(|line| line.kind() != Some(NoteKind::Started));
    let said = own.filter(|line| !line.text.trim_ascii().is_empty());
    let of = |source| said.clone().find(|line| line.source == source);
    let line = of(OutputSource::Stderr).or_else(|| of(OutputSource::Stdout))?;
    Some(sanitize(String::from_utf8_lossy(&line.text).trim(), 200))
}

/// Changes whenever something is written.
pub(crate) fn last_written(dir: &Path) -> Option<SystemTime> {
    fs::metadata(dir.join(CURRENT)).ok()?.modified().ok()
}
