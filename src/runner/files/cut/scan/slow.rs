//! Names a large file that saves keep reading in full for small changes, because each response after a write waits for that.

use std::{
    fs::File,
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    files::cut::limits::shortened,
    model::{save::SQLITE_HEADER, text::byte_size},
    save_format::BlockId,
};

/// Reading a smaller file takes less than about 10 ms.
const MIN_BYTES: u64 = 64 << 20;

/// The status names a file once it has been read this often, until there has been no such read for this long.
const REPORTED_COUNT: u32 = 3;
const REPORTED_FOR: Duration = Duration::from_secs(600);

/// The offset of the byte in an SQLite [header](https://www.sqlite.org/fileformat.html#file_format_version_numbers) that is 2 in WAL mode.
const WRITE_VERSION: usize = 18;

struct SlowFile {
    path: Arc<Path>,
    bytes: u64,
    advice: &'static str,
    count: u32,
    last: Instant,
}

#[derive(Default)]
pub(crate) struct SlowReads(Option<SlowFile>);

impl SlowReads {
    /// Records that `bytes` of a file were read again, with its blocks before and after.
    pub(super) fn record(&mut self, path: &Arc<Path>, file: &File, bytes: u64, [old, new]: [&[BlockId]; 2]) {
        let changed = || (0..new.len()).filter(|at| old.get(*at) != new.get(*at)).count();
        if bytes < MIN_BYTES || changed() > new.len() / 64 {
            return;
        }
        let mut header = [0; WRITE_VERSION + 1];
        let is_sqlite = file.read_exact_at(&mut header, 0).is_ok() && header.starts_with(SQLITE_HEADER);
        let known = self.0.take().filter(|known| known.last.elapsed() < REPORTED_FOR);
        let count = known.as_ref().map_or(0, |known| known.count).saturating_add(1);
        let own = || SlowFile {
            path: path.clone(),
            bytes,
            advice: match header[WRITE_VERSION] {
                // SQLite copies the log into the database whenever its last connection closes.
                2 if is_sqlite => "keep a connection to it open, so that only checkpoints write to it",
                _ if is_sqlite => "use `PRAGMA journal_mode=WAL`",
                _ => "split the file, or list it in `files.logs` if it is only a log",
            },
            count,
            last: Instant::now(),
        };
        // The largest file costs most, and a status that alternates between two would be reported each time.
        let larger = known.filter(|known| known.path != *path && known.bytes > bytes);
        self.0 = Some(larger.unwrap_or_else(own));
    }

    /// Records a read of only the tail of `wal`. While that log takes the commits, its database is written rarely.
    pub(super) fn record_tail(&mut self, wal: &Path) {
        let database = wal.as_os_str().as_bytes().strip_suffix(b"-wal");
        self.0
            .take_if(|known| Some(known.path.as_os_str().as_bytes()) == database);
    }

    pub(super) fn forget(&mut self, path: &Arc<Path>) {
        self.0.take_if(|known| known.path == *path);
    }

    /// The clause for the replica's reason.
    pub(crate) fn note(&self) -> Option<String> {
        let is_reported =
            |known: &&SlowFile| known.count >= REPORTED_COUNT && known.last.elapsed() < REPORTED_FOR;
        let known = self.0.as_ref().filter(is_reported)?;
        // The size is rounded down, so that a growing file changes the reason rarely.
        let size = byte_size(1 << known.bytes.ilog2());
        Some(format!(
            "responses are slow after each write to {:?}, because a save reads over {size} of it: {}",
            shortened(&known.path),
            known.advice
        ))
    }
}
