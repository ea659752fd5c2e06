//! What agents print, on its way from a runner to whoever reads it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use super::output_start::OutputStart;
use crate::{PlacementId, ReplicaId, Timestamp, sentences};

/// The largest frame of a stream of logs or of an exec, in bytes.
pub const MAX_STREAM_FRAME_BYTES: usize = 128 << 10;

/// The [weight](OutputLine::weight) of the lines that the managers retain of one placement's log.
pub const RETAINED_TAIL_BYTES: usize = 256 << 10;

/// The largest [weight](OutputLine::weight) of the lines in one batch of [`TailChunk`]s from a runner.
pub const MAX_TAIL_BATCH_BYTES: usize = 64 << 10;

/// The largest number of [`TailChunk`]s in one batch from a runner.
pub const MAX_TAIL_CHUNKS: usize = 256;

/// The source of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutputSource {
    /// The agent's standard output.
    Stdout,
    /// The agent's standard error.
    Stderr,
    /// A note from Quorate about the agent: a start, an exit, a move, or missing output.
    Note,
}

/// A line of a placement's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputLine {
    /// Counts the placement's lines, from 1.
    pub number: u64,
    /// When it was written, by the container's clock.
    pub at: Timestamp,
    /// Who wrote it.
    pub source: OutputSource,
    /// Whether the line goes on in the next one of its source.
    pub partial: bool,
    /// Without the line's end.
    pub text: Bytes,
}

/// What a note in a log reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NoteKind {
    /// A process has started.
    Started,
    /// A process has exited.
    Ended,
    /// Lines were rotated away, or could not be written.
    NotKept,
    /// The rest of the log cannot be read, because its container is gone or unreachable.
    Unreadable,
    /// The client has resumed a broken stream without loss. Managers never send this.
    Reconnected,
    /// Any other note.
    #[serde(other)]
    Other,
}

impl OutputLine {
    /// The kind of a note; `None` for the program's own output.
    pub fn kind(&self) -> Option<NoteKind> {
        (self.source == OutputSource::Note).then(|| sentences::read_note(&self.text))
    }

    /// The bytes that the line counts towards the limits of retained output: its text, and 32 for its number, time and source.
    pub fn weight(&self) -> usize {
        self.text.len() + 32
    }
}

/// Lines of a placement's log that the managers retain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailChunk {
    /// The placement that printed them.
    pub placement: PlacementId,
    /// The placement's replica.
    pub replica: ReplicaId,
    /// The lines, in order.
    pub lines: Vec<OutputLine>,
}

impl TailChunk {
    /// The total [weight](OutputLine::weight) of its lines.
    pub fn weight(&self) -> usize {
        self.lines.iter().map(OutputLine::weight).sum()
    }
}

/// Where in a placement's log a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputQuery {
    /// Whose log.
    pub placement: PlacementId,
    /// Only lines with a greater number.
    pub after: u64,
    /// Only lines from this time on.
    pub since: Timestamp,
    /// Only so many of the lines that are there already.
    pub tail: Option<u64>,
}

/// Asks for the next lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputPull {
    /// Whether to wait a moment if there are none.
    pub wait: bool,
}

/// Answers an [`OutputPull`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputBatch {
    /// The next lines.
    pub lines: Vec<OutputLine>,
    /// Whether the end of the log is not reached yet.
    pub more: bool,
}
