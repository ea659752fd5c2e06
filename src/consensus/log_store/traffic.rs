//! Whether a log is busy. A busy one leaves out the writes that only a calm one profits from.
//!
//! Sled writes a whole page of up to 16 rows again after every tenth change to it. So each small change beside large rows is
//! dear: with rows merged and the committed id put at every turn, a busy log wrote thirty times the bytes of its entries.

/// A log with more appends than this between two marks, which are a second apart, is busy.
const CALM: u32 = 32;

/// A busy log puts its committed id once for so many appends, and at each mark.
const COMMITTED_EVERY: u32 = 32;

/// Counts appends.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    since_mark: u32,
    between_marks: u32,
    since_committed: u32,
}

impl Traffic {
    pub fn appended(&mut self) {
        self.since_mark = self.since_mark.saturating_add(1);
        self.since_committed = self.since_committed.saturating_add(1);
    }

    pub fn marked(&mut self) {
        self.between_marks = std::mem::take(&mut self.since_mark);
    }

    pub fn put_committed(&mut self) {
        self.since_committed = 0;
    }

    pub fn is_busy(&self) -> bool {
        self.since_mark.max(self.between_marks) > CALM
    }

    pub fn is_committed_due(&self) -> bool {
        !self.is_busy() || self.since_committed >= COMMITTED_EVERY
    }
}
