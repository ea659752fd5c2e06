//! Agent logs: written by the agent's shim (its parent process), read by the runner, and retained for a while after the placement
//! (the replica's assignment to this container) ends.
//!
//! A placement's log consists of two files, `output.log` and the older `output.log.1`. Each line has the form
//!
//! ```text
//! NUMBER MILLISECONDS SOURCE TEXT
//! ```
//!
//! The source is `o` (stdout), `e` (stderr) or `n` (a note), in upper case if the agent's line continues in a later entry.
//! Numbers count from 1 across all restarts of the process, so a reader can resume at a number and detect gaps.
//!
//! The end of each log is also uploaded to the managers; see [`upload`]. [`export`] sends whole logs out of the cluster.

mod archive;
mod capture;
mod changed;
mod dropped;
mod export;
mod read;
mod tail;
#[cfg(test)]
mod tests;
mod upload;
mod write;

use bytes::Bytes;

pub(crate) use self::{
    archive::Archive,
    capture::Capture,
    changed::ChangeMarker,
    dropped::Dropped,
    export::{LogLabels, OutputExport},
    read::{LogReader, last_words, last_written},
    upload::{TailUpload, TailUploader},
};
use crate::model::{OutputLine, OutputSource, Timestamp};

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
    let (number, at) = (number()?, Timestamp(number()?));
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
