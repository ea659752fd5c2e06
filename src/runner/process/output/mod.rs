//! What an agent prints: written by its keeper, read by its runner, and kept for a while after its placement.
//!
//! A placement's log is two files, `output.log` and before it `output.log.1`. Each line of them is
//!
//! ```text
//! NUMBER MILLISECONDS SOURCE TEXT
//! ```
//!
//! The source is `o`, `e` or `n` for a note, in capitals where the agent's line goes on. Numbers count from 1 over all starts
//! of the process, so a reader can resume at one, and can tell what it has missed.

mod archive;
mod capture;
mod dropped;
mod read;
mod start;
#[cfg(test)]
mod tests;
mod write;

use bytes::Bytes;

pub(in crate::runner) use self::{
    archive::Archive,
    capture::Capture,
    dropped::Dropped,
    read::{LogReader, last_words, last_written},
};
use crate::model::{Millis, OutputLine, OutputSource};

const CURRENT: &str = "output.log";
const ROTATED: &str = "output.log.1";

/// A longer line is kept in parts.
const LINE_BYTES: usize = 16 << 10;

const SOURCES: [(OutputSource, u8); 3] = [
    (OutputSource::Stdout, b'o'),
    (OutputSource::Stderr, b'e'),
    (OutputSource::Note, b'n'),
];

/// Reads a line of a file, without its end. What a full disk has torn may be none.
fn parse(line: &[u8]) -> Option<OutputLine> {
    let mut parts = line.splitn(4, |byte| *byte == b' ');
    let mut number = || str::from_utf8(parts.next()?).ok()?.parse().ok();
    let (number, at) = (number()?, Millis(number()?));
    let letter = parts.next()?.first()?;
    let (source, _) = SOURCES
        .into_iter()
        .find(|(_, known)| letter.eq_ignore_ascii_case(known))?;
    Some(OutputLine {
        number,
        at,
        source,
        partial: letter.is_ascii_uppercase(),
        text: Bytes::copy_from_slice(parts.next()?),
    })
}
