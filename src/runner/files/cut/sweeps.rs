//! Compares all stamps from time to time, and more rarely all content, for the writes that nothing else has shown.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use super::{Tracker, scan::ScanError};
use crate::{files::changes::Check, save_format::Entry};

/// A write through a short-lived hard link raises no event for the file's other names. So each scan of a directory up to this size
/// compares all stamps. A larger one is swept after it has changed, in 1 % of the time.
pub(super) const SMALL_TREE: usize = 128;
const SWEEP_FACTOR: u32 = 100;

/// All files are compared this often, in case a write has escaped everything else. A step is short, so that saves continue.
pub(super) const AUDIT_EVERY: Duration = Duration::from_secs(6 * 3600);
const AUDIT_STEP_BYTES: u64 = 32 << 20;
const AUDIT_STEP_FILES: usize = 1000;

impl Tracker {
    pub(super) fn scan(&mut self) -> Result<u64, ScanError> {
        if self.needs_sweep && self.scanner.draft.tree().totals().entries < self.small_tree {
            self.needs_sweep = false;
            self.scanner.mark_all(Check::Stamp);
        }
        self.scanner.scan()
    }

    pub(super) fn sweep(&mut self) -> Result<(), ScanError> {
        let began = Instant::now();
        self.scanner.mark_all(Check::Stamp);
        self.scanner.scan()?;
        (self.needs_sweep, self.next_sweep) = (false, began + began.elapsed() * SWEEP_FACTOR);
        Ok(())
    }

    pub(super) fn mark_audit_step(&mut self) {
        if Instant::now() < self.audit.0 {
            return;
        }
        let files = self
            .scanner
            .draft
            .tree()
            .after(&self.audit.1)
            .filter(|(_, entry)| matches!(entry, Entry::File(_)));
        let (mut step, mut bytes) = (Vec::new(), 0);
        for (path, entry) in files.take(AUDIT_STEP_FILES) {
            step.push(path.clone());
            bytes += entry.size();
            if bytes >= AUDIT_STEP_BYTES {
                break;
            }
        }
        match step.last() {
            Some(last) => self.audit.1 = last.clone(),
            // The sweep finds entries that the tree lacks.
            None => {
                (self.audit, self.needs_sweep) = ((Instant::now() + AUDIT_EVERY, Path::new("").into()), true)
            }
        }
        step.into_iter()
            .for_each(|path| self.scanner.mark(path, Check::Audit));
    }
}
