//! A terminal emulator with bounded memory, whose work can be done in short slices. It does no I/O.
//!
//! A few bytes of output can rewrite the whole screen, so the work is bounded by time and not by the size of the input.

use std::{collections::VecDeque, mem, time::Instant};

use avt::{
    Cell, InvalidSize, Observation, Observer, Parser, Row, ScreenKind, Terminal,
    ansi::{EdScope, Function},
};

use super::frame::{ChangedRow, Cursor, Frame, Run, runs};
use crate::model::TerminalSize;

const MAX_ROWS: u16 = 150;
const MAX_COLUMNS: u16 = 400;
/// A wide character needs two columns.
const MIN_COLUMNS: u16 = 2;
/// The limits for the lines that scrolled off since the previous frame. The oldest lines are skipped first.
const MAX_SCROLLED_LINES: usize = 1000;
const MAX_SCROLLED_CELLS: usize = 80_000;
/// A frame takes no more rows once it has this many runs, and likewise no more scrolled lines. This keeps it below 2 MiB.
const MAX_RUNS: usize = 4000;
/// The number of bytes that are emulated between two checks of the deadline.
const PIECE: usize = 64;

/// The nearest size that the emulator supports.
pub(in crate::streams) fn supported(size: TerminalSize) -> TerminalSize {
    TerminalSize {
        rows: size.rows.clamp(1, MAX_ROWS),
        columns: size.columns.clamp(MIN_COLUMNS, MAX_COLUMNS),
    }
}

/// The lines that scrolled off the screen and have not been sent yet. The client stores the scrollback.
#[derive(Default)]
struct Scrolled {
    lines: VecDeque<Vec<Cell>>,
    cells: usize,
    skipped: u64,
    cleared: bool,
}

impl Observer for Scrolled {
    type Output = ();

    fn evicted(&mut self, _: &mut Observation<'_>, row: &Row) {
        self.lines.push_back(row.cells().to_vec());
        self.cells += row.len();
        while self.lines.len() > MAX_SCROLLED_LINES || self.cells > MAX_SCROLLED_CELLS {
            self.cells -= self.lines.pop_front().map_or(0, |line| line.len());
            self.skipped += 1;
        }
    }

    fn end(&mut self, _: &mut Observation<'_>) {}
}

impl Scrolled {
    /// Returns the newest lines that fit into a frame, and the number of lines that were skipped before them.
    fn into_runs(mut self) -> (Vec<Vec<Run>>, u64) {
        let (mut lines, mut count) = (Vec::new(), 0);
        while count < MAX_RUNS
            && let Some(cells) = self.lines.pop_back()
        {
            let line = runs(&cells);
            count += line.len();
            lines.push(line);
        }
        lines.reverse();
        (lines, self.skipped + self.lines.len() as u64)
    }
}

/// A terminal, and the state of the client's copy of it.
pub(super) struct Emulator {
    parser: Parser,
    terminal: Terminal,
    /// The start of a UTF-8 sequence whose remaining bytes have not arrived yet.
    partial: Vec<u8>,
    /// Decoded output, of which the first `emulated` bytes have been processed.
    pending: String,
    emulated: usize,
    scrolled: Scrolled,
    /// The rows that the client has. An empty row has not been sent yet.
    sent: Vec<Vec<Cell>>,
    dirty: bool,
}

impl Emulator {
    pub fn new(size: TerminalSize) -> Result<Self, InvalidSize> {
        let TerminalSize { rows, columns } = supported(size);
        Ok(Self {
            parser: Parser::new(),
            terminal: Terminal::new(columns.into(), rows.into())?,
            partial: Vec::new(),
            pending: String::new(),
            emulated: 0,
            scrolled: Scrolled::default(),
            sent: vec![Vec::new(); rows.into()],
            dirty: true,
        })
    }

    /// Whether [`Self::advance`] has work to do.
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether the client's copy may be out of date.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Queues output for [`Self::advance`]. Invalid UTF-8 becomes U+FFFD.
    pub fn push(&mut self, output: &[u8]) {
        let mut bytes = mem::take(&mut self.partial);
        bytes.extend_from_slice(output);
        let mut chunks = bytes.utf8_chunks().peekable();
        while let Some(chunk) = chunks.next() {
            self.pending.push_str(chunk.valid());
            match str::from_utf8(chunk.invalid()) {
                Ok(_) => {}
                Err(error) if error.error_len().is_none() && chunks.peek().is_none() => {
                    self.partial = chunk.invalid().to_vec();
                }
                Err(_) => self.pending.push(char::REPLACEMENT_CHARACTER),
            }
        }
    }

    /// Emulates queued output until there is none left or `deadline` has passed. It always makes progress.
    pub fn advance(&mut self, deadline: Instant) {
        self.dirty = true;
        while self.emulated < self.pending.len() {
            let rest = &self.pending[self.emulated..];
            let end = (PIECE..rest.len()).find(|end| rest.is_char_boundary(*end));
            let piece = &rest[..end.unwrap_or(rest.len())];
            self.emulated += piece.len();
            // One function at a time, because the terminal releases the lines that scrolled off only at the end of a call.
            for function in self.parser.feed(piece) {
                execute(&mut self.terminal, &mut self.scrolled, function);
            }
            if self.emulated < self.pending.len() && Instant::now() >= deadline {
                return;
            }
        }
        self.pending.clear();
        self.emulated = 0;
    }

    pub fn resize(&mut self, size: TerminalSize) {
        let TerminalSize { rows, columns } = supported(size);
        self.terminal
            .resize_with(columns.into(), rows.into(), &mut self.scrolled);
        self.sent = vec![Vec::new(); rows.into()];
        self.dirty = true;
    }

    /// Returns the changes since the previous frame. If they do not all fit, the emulator stays dirty.
    pub fn frame(&mut self) -> Frame {
        let changed = self.changed_rows();
        let clear_scrollback = self.scrolled.cleared;
        let (scrolled, skipped) = mem::take(&mut self.scrolled).into_runs();
        let ((columns, rows), cursor) = (self.terminal.size(), self.terminal.cursor());
        Frame {
            rows,
            columns,
            cursor: Cursor {
                row: cursor.row,
                // After a character in the last column, the cursor is past the end of the row until the next one wraps.
                column: cursor.col.min(columns - 1),
                visible: cursor.visible,
            },
            application_cursor_keys: self.terminal.cursor_key_app_mode(),
            bracketed_paste: self.terminal.bracketed_paste_mode(),
            alternate: self.terminal.active_screen_kind() == ScreenKind::Alternate,
            changed,
            scrolled,
            skipped,
            clear_scrollback,
        }
    }

    fn changed_rows(&mut self) -> Vec<ChangedRow> {
        let (mut changed, mut count) = (Vec::new(), 0);
        self.dirty = false;
        let rows = self.terminal.screen().visible_rows().zip(&mut self.sent);
        for (row, (current, sent)) in rows.enumerate() {
            if current.cells() == sent.as_slice() {
                continue;
            }
            if count >= MAX_RUNS {
                self.dirty = true;
                break;
            }
            current.cells().clone_into(sent);
            let runs = runs(sent);
            count += runs.len();
            changed.push(ChangedRow { row, runs });
        }
        changed
    }
}

fn execute(terminal: &mut Terminal, scrolled: &mut Scrolled, function: Function<'_>) {
    match function {
        // Programs repeat a character within one row. Without a limit, eight bytes would print 65,535 characters.
        Function::Rep(count) => terminal.execute_with(Function::Rep(count.min(MAX_COLUMNS)), scrolled),
        Function::Ed(EdScope::SavedLines) => {
            *scrolled = Scrolled {
                cleared: true,
                ..Scrolled::default()
            };
        }
        other => terminal.execute_with(other, scrolled),
    }
}
