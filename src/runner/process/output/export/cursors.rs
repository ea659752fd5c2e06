//! How far each log has been exported to one destination. Everything here blocks.
//!
//! A cursor is a file next to its log, with the position and the labels. So the next runner process can finish a log whose
//! placement it never hears about.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, FileExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use serde::{Deserialize, Serialize};

use super::LogLabels;
use crate::{
    agents::dirs::{Dirs, placements_in},
    model::{OutputLine, OutputSource, PlacementId, Timestamp},
    process::output::{
        CURRENT,
        archive::MOST_LOGS,
        read::last_lines,
        tail::{self, Position},
    },
};

/// A batch ends with the line that reaches this weight. Its request stays below 1 MiB, a common limit of proxies.
const BATCH_BYTES: usize = 256 << 10;

/// The weight of a log's labels in a batch.
const LABEL_BYTES: usize = 1 << 10;

/// A cursor is padded to one sector, and overwritten in place.
const CURSOR_BYTES: usize = 512;

/// A line, or the note that stands for `lost` lines from its number on.
#[derive(Debug)]
pub(super) struct Entry {
    pub line: OutputLine,
    pub lost: u64,
}

/// One log's part of a batch.
#[derive(Debug)]
pub(super) struct Chunk {
    pub labels: LogLabels,
    pub entries: Vec<Entry>,
    position: Position,
    /// The state of the file before it was read, if it was read to its end.
    read_at: Option<Stamp>,
    /// Whether nothing can follow.
    is_last: bool,
}

/// The size and the modification time of a log's current file, if it exists.
pub(super) type Stamp = Option<(u64, SystemTime)>;

/// The logs that have more than a batch could take, each with the state of its file.
pub(super) type Backlog = BTreeMap<PlacementId, Stamp>;

#[derive(Debug, Serialize, Deserialize)]
struct Cursor {
    labels: LogLabels,
    position: Position,
}

#[derive(Debug)]
struct Source {
    cursor: Cursor,
    read_at: Option<Stamp>,
    /// The number of the log's last line, once the placement has left.
    end: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Cursors {
    logs: PathBuf,
    /// The name of this destination's cursor files.
    file: &'static str,
    is_on: bool,
    sources: BTreeMap<PlacementId, Source>,
    /// The next batch begins with this log, so that logs take turns.
    next: PlacementId,
}

impl Cursors {
    pub fn new(logs: PathBuf, file: &'static str) -> Self {
        Self {
            logs,
            file,
            is_on: false,
            sources: BTreeMap::new(),
            next: PlacementId(0),
        }
    }

    /// Follows the log of a process that is about to start, or that was reattached.
    pub fn watch(&mut self, labels: LogLabels) {
        let id = labels.placement;
        if let Some(known) = self.sources.get_mut(&id) {
            (known.cursor.labels, known.end) = (labels, None);
            return;
        }
        let position = Position::default();
        self.insert(Cursor { labels, position }, None);
        if self.is_on {
            self.open(id);
        }
    }

    /// Notes that a log is complete. Returns the number of lines in older logs that had to be given up.
    pub fn release(&mut self, id: PlacementId) -> u64 {
        let dir = self.dir(id);
        match self.sources.get_mut(&id) {
            Some(source) if self.is_on => source.end = Some(last_line(&dir)),
            _ => drop(self.sources.remove(&id)),
        }
        let mut lost = 0;
        // Logs pile up while the destination is down, and the archive deletes most of them.
        if self.sources.values().filter(|one| one.end.is_some()).count() > 2 * MOST_LOGS {
            self.sources.retain(|id, source| {
                let gone = source.end.filter(|_| !self.logs.join(id.to_string()).exists());
                lost += gone.map_or(0, |end| end.saturating_sub(source.cursor.position.line()));
                gone.is_none()
            });
        }
        lost
    }

    /// Resumes the running placements, and the logs that an earlier runner process left unfinished.
    pub fn turn_on(&mut self, dirs: &Dirs) {
        if std::mem::replace(&mut self.is_on, true) {
            return;
        }
        for id in placements_in(&self.logs) {
            if let (false, Some(cursor)) = (self.sources.contains_key(&id), self.load(id)) {
                let end = (!dirs.home(id).exists()).then(|| last_line(&self.dir(id)));
                self.insert(cursor, end);
            }
        }
        for id in Vec::from_iter(self.sources.keys().copied()) {
            self.open(id);
        }
    }

    pub fn turn_off(&mut self) {
        self.is_on = false;
        self.sources.retain(|_, source| source.end.is_none());
    }

    /// Reads a batch from the logs that have changed.
    pub fn read(&mut self) -> (Vec<Chunk>, Backlog) {
        let (mut chunks, mut backlog, mut budget) = (Vec::new(), Backlog::new(), BATCH_BYTES);
        for (id, source) in self
            .sources
            .range(self.next..)
            .chain(self.sources.range(..self.next))
        {
            let dir = self.dir(*id);
            let file = fs::metadata(dir.join(CURRENT)).ok();
            let stamp = file.and_then(|file| Some((file.len(), file.modified().ok()?)));
            if source.read_at == Some(stamp) && source.end.is_none() {
                continue;
            }
            if budget == 0 {
                backlog.insert(*id, stamp);
                continue;
            }
            let chunk = source.read(&dir, stamp, budget);
            if chunk.read_at.is_none() {
                backlog.insert(*id, stamp);
            }
            let weight: usize = chunk.entries.iter().map(|entry| entry.line.weight()).sum();
            budget = budget.saturating_sub(weight + LABEL_BYTES);
            chunks.push(chunk);
            if budget == 0 {
                self.next = PlacementId(id.0.wrapping_add(1));
            }
        }
        (chunks, backlog)
    }

    /// Moves the cursors past a batch that was delivered.
    pub fn commit(&mut self, chunks: Vec<Chunk>) {
        for chunk in chunks {
            let id = chunk.labels.placement;
            let Some(source) = self.sources.get_mut(&id) else {
                continue;
            };
            (source.cursor.position, source.read_at) = (chunk.position, chunk.read_at);
            let is_finished = chunk.is_last && source.end.is_some();
            if !chunk.entries.is_empty() {
                self.save(id);
            }
            if is_finished {
                self.sources.remove(&id);
            }
        }
    }

    fn insert(&mut self, cursor: Cursor, end: Option<u64>) {
        let read_at = None;
        self.sources
            .insert(cursor.labels.placement, Source { cursor, read_at, end });
    }

    fn dir(&self, id: PlacementId) -> PathBuf {
        self.logs.join(id.to_string())
    }

    /// Takes the position from the cursor's file. A new cursor begins at the oldest line that is still stored.
    fn open(&mut self, id: PlacementId) {
        let dir = self.dir(id);
        let position = match self.load(id) {
            Some(saved) => saved.position.within(last_line(&dir)),
            None => Position::start_of(&dir),
        };
        if let Some(source) = self.sources.get_mut(&id) {
            (source.cursor.position, source.read_at) = (position, None);
        }
        // The agent's shim needs the directory too, and reports a failure.
        let _ = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        self.save(id);
    }

    fn load(&self, id: PlacementId) -> Option<Cursor> {
        serde_json::from_slice(&fs::read(self.dir(id).join(self.file)).ok()?).ok()
    }

    /// It is not synced: an old cursor only causes repeats.
    fn save(&self, id: PlacementId) {
        let Some(source) = self.sources.get(&id) else {
            return;
        };
        let write = || {
            let mut json = serde_json::to_vec(&source.cursor)?;
            json.resize(json.len().max(CURSOR_BYTES), b' ');
            let path = self.dir(id).join(self.file);
            let file = File::options()
                .create(true)
                .write(true)
                .truncate(false)
                .open(path)?;
            file.write_all_at(&json, 0)
        };
        // The archive may have deleted the log.
        if let Some(error) = write()
            .err()
            .filter(|error| error.kind() != io::ErrorKind::NotFound)
        {
            tracing::warn!(placement = %id, %error, "cannot save an export cursor; a restart may repeat lines");
        }
    }
}

impl Source {
    fn read(&self, dir: &Path, stamp: Stamp, budget: usize) -> Chunk {
        let from = self.cursor.position;
        let unsent = tail::read_within(dir, from, budget, u64::MAX);
        let (mut entries, mut last) = (Vec::with_capacity(unsent.lines.len()), from.line());
        for line in unsent.lines {
            entries.extend(gap(last, line.number - 1, line.at));
            last = line.number;
            entries.push(Entry { line, lost: 0 });
        }
        let end = self.end.filter(|_| unsent.is_at_end);
        entries.extend(end.and_then(|end| gap(last, end, SystemTime::now().into())));
        Chunk {
            labels: self.cursor.labels.clone(),
            entries,
            position: unsent.position,
            read_at: unsent.is_at_end.then_some(stamp),
            is_last: end.is_some(),
        }
    }
}

/// The note for the missing lines after `after`, up to and including `until`.
fn gap(after: u64, until: u64, at: Timestamp) -> Option<Entry> {
    let lost = until.checked_sub(after).filter(|lost| *lost > 0)?;
    let line = OutputLine {
        number: after + 1,
        at,
        source: OutputSource::Note,
        partial: false,
        text: format!("{lost} lines are missing: the log did not keep them until they could be exported")
            .into(),
    };
    Some(Entry { line, lost })
}

fn last_line(dir: &Path) -> u64 {
    last_lines(dir).last().map_or(0, |line| line.number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{model::ContainerId, process::output::write::LogWriter};

    fn watching(logs: &Path, ids: impl IntoIterator<Item = u64>) -> Cursors {
        let mut cursors = Cursors::new(logs.into(), "cursor");
        cursors.is_on = true;
        for id in ids {
            cursors.watch(LogLabels {
                agent: "web".parse().unwrap(),
                replica: 1,
                generation: 1,
                placement: PlacementId(id),
                container: ContainerId(1),
            });
        }
        cursors
    }

    fn print(logs: &Path, id: u64, lines: usize) {
        let mut log = LogWriter::open(logs.join(PlacementId(id).to_string()), 4 << 20);
        (0..lines).for_each(|_| log.push(OutputSource::Stdout, false, &[b'x'; 1000]));
        log.flush();
    }

    /// Exports a batch, and returns the placement, the first number and the lost lines of each chunk.
    fn export(cursors: &mut Cursors) -> Vec<(u64, u64, u64)> {
        let (chunks, _) = cursors.read();
        let summary = |chunk: &Chunk| {
            let first = chunk.entries.first()?;
            Some((chunk.labels.placement.0, first.line.number, first.lost))
        };
        let exported = chunks.iter().filter_map(summary).collect();
        cursors.commit(chunks);
        exported
    }

    #[test]
    fn a_flood_does_not_starve_another_log() {
        let logs = tempfile::tempdir().unwrap();
        let mut cursors = watching(logs.path(), [1, 2]);
        print(logs.path(), 1, 1000);
        print(logs.path(), 2, 1);
        let behind = |cursors: &mut Cursors| {
            let next = cursors.next;
            let (_, backlog) = cursors.read();
            cursors.next = next;
            Vec::from_iter(backlog.keys().map(|id| id.0))
        };
        assert_eq!(behind(&mut cursors), [1, 2]);
        assert_eq!(export(&mut cursors), [(1, 1, 0)]);
        assert_eq!(behind(&mut cursors), [1]);
        assert_eq!(export(&mut cursors)[0], (2, 1, 0));
    }

    #[test]
    fn a_deleted_log_is_counted_and_their_number_is_bounded() {
        let (logs, last) = (tempfile::tempdir().unwrap(), 2 * MOST_LOGS as u64 + 1);
        let mut cursors = watching(logs.path(), 1..=last);
        print(logs.path(), 1, 3);
        assert_eq!(
            (1..last).map(|id| cursors.release(PlacementId(id))).sum::<u64>(),
            0
        );
        fs::remove_dir_all(cursors.dir(PlacementId(1))).unwrap();
        assert_eq!(cursors.release(PlacementId(last)), 3);

        let mut cursors = watching(logs.path(), [2]);
        print(logs.path(), 2, 5);
        cursors.release(PlacementId(2));
        fs::remove_dir_all(cursors.dir(PlacementId(2))).unwrap();
        assert_eq!(export(&mut cursors), [(2, 1, 5)]);
        assert!(cursors.sources.is_empty());
    }

    #[test]
    fn a_log_that_lost_its_end_in_a_power_cut_is_still_followed() {
        let logs = tempfile::tempdir().unwrap();
        let mut cursors = watching(logs.path(), [1]);
        print(logs.path(), 1, 5);
        export(&mut cursors);
        fs::remove_file(cursors.dir(PlacementId(1)).join(CURRENT)).unwrap();
        print(logs.path(), 1, 2);
        let mut cursors = watching(logs.path(), [1]);
        print(logs.path(), 1, 1);
        assert_eq!(export(&mut cursors), [(1, 3, 0)]);
    }
}
