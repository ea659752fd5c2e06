//! Reassembles the lines of a log, and tracks whether output is missing.

use crate::{
    client::types::LogLine,
    model::{NoteKind, OutputSource, Timestamp},
};

/// A longer line is printed in parts.
const MAX_LINE_BYTES: usize = 8 << 20;

/// Output of one stream, with its line end if it has one.
pub(super) struct Text {
    pub at: Timestamp,
    pub source: OutputSource,
    pub bytes: Vec<u8>,
}

impl From<LogLine> for Text {
    fn from(line: LogLine) -> Self {
        Self {
            at: line.at,
            source: line.source,
            bytes: line.into_bytes(),
        }
    }
}

/// Holds the unfinished line of each stream.
#[derive(Default)]
pub(super) struct Joiner(Vec<Text>);

impl Joiner {
    /// Returns the lines that this part completes. Each has the time of its first part.
    pub fn push(&mut self, part: LogLine) -> Vec<Text> {
        let interrupts = part.kind.is_some_and(|kind| kind != NoteKind::Reconnected);
        let mut lines = if interrupts { self.flush() } else { Vec::new() };
        let (partial, mut text) = (part.partial, Text::from(part));
        if let Some(at) = self.0.iter().position(|open| open.source == text.source) {
            let rest = std::mem::replace(&mut text, self.0.remove(at));
            text.bytes.extend(rest.bytes);
        }
        if partial && text.bytes.len() < MAX_LINE_BYTES {
            self.0.push(text);
        } else {
            text.bytes.extend(partial.then_some(b'\n'));
            lines.push(text);
        }
        lines
    }

    /// Ends the unfinished lines and returns them.
    pub fn flush(&mut self) -> Vec<Text> {
        self.0.iter_mut().for_each(|text| text.bytes.push(b'\n'));
        std::mem::take(&mut self.0)
    }
}

/// What a log's notes say about its completeness. Agents cannot write notes.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Whether the log ends because the rest cannot be read.
    pub is_cut_off: bool,
    has_gap: bool,
    /// Whether the last process has the note of its end. A full disk loses it with the last output.
    is_finished: bool,
}

impl Gaps {
    pub fn observe(&mut self, line: &LogLine) {
        self.is_cut_off = line.kind == Some(NoteKind::Unreadable);
        match line.kind {
            Some(NoteKind::Unreadable | NoteKind::NotKept) => self.has_gap = true,
            Some(NoteKind::Started) => self.is_finished = false,
            Some(NoteKind::Ended) => self.is_finished = true,
            Some(NoteKind::Reconnected | NoteKind::Other) | None => {}
        }
    }

    pub fn is_complete(&self) -> bool {
        !self.has_gap && self.is_finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::OutputLine;

    #[test]
    fn only_the_kind_of_a_note_decides_whether_a_log_is_complete() {
        let mut gaps = Gaps::default();
        let printed = OutputLine {
            number: 1,
            at: Timestamp(0),
            source: OutputSource::Stdout,
            partial: false,
            text: "the process ended: exited with status 0".into(),
        };
        gaps.observe(&LogLine::from(&printed));
        assert!(!gaps.is_complete());
        gaps.observe(&LogLine::note(Timestamp(0), NoteKind::Ended, "done"));
        assert!(gaps.is_complete());
        gaps.observe(&LogLine::note(Timestamp(0), NoteKind::Unreadable, "gone"));
        assert!(gaps.is_cut_off && !gaps.is_complete());
    }
}
