//! Takes a cut without an inspection or a pause, if the only change is new commits in one SQLite write-ahead log.
//!
//! SQLite writes its log only with `write`, and checksums chain its frames. So whatever is read while the program keeps committing
//! is a prefix of the commits, and has all that came before the read. If the [baseline](super::baseline) shows that no other file has
//! changed until the end of that read, a crash could have left this state.

use std::time::Instant;

use super::{Tracker, Urgency, scan::ScanError};

impl Tracker {
    /// Returns the time of the cut. After `None`, an ordinary cut can continue from what was read.
    pub(super) fn cut_commits(&mut self) -> Result<Option<Instant>, ScanError> {
        let is_plain = self.urgency != Urgency::Routine
            && !self.has_silent_files
            && self.rereads.is_empty()
            && Instant::now() < self.audit.0;
        let previous = self.recent_baseline().filter(|_| is_plain);
        let Some((previous, first)) = previous.as_ref().and_then(|one| Some((one, one.wals.first()?))) else {
            return Ok(None);
        };
        let at = self.drain();
        let wal = match self.scanner.only_dirty() {
            // Logs join every save that has another change.
            _ if self.scanner.has_deferred_logs() => return Ok(None),
            Some(path) if previous.wals.contains(&path) => path,
            // The last cut had the commits that this output waits for. An ordinary one would race with the next commit.
            None if !self.scanner.is_dirty() && self.urgency == Urgency::HoldsOutput => first.clone(),
            _ => return Ok(None),
        };
        self.scanner.scan()?;
        // A restart during the read would leave the old header with a part of the old commits, which would undo later ones.
        if !self.scanner.is_wal_current(&wal) {
            return Ok(None);
        }
        self.baseline = self.extend_baseline(previous, &wal);
        Ok(self.baseline.is_some().then_some(at))
    }
}
