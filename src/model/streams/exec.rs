//! What is said over an exec: a command that an operator runs beside an agent, or in a container.
//!
//! Between manager and runner these are frames of a stream. Between client and manager they are messages of a WebSocket:
//! bytes are binary messages, and everything else is JSON in text messages.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ProcessSignal;

/// The size of a terminal, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// Its height.
    pub rows: u16,
    /// Its width.
    pub columns: u16,
}

/// From the operator to the command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum ExecInput {
    /// The first message: what to run.
    Start {
        /// The program and its arguments.
        command: Vec<String>,
        /// The size of its terminal, if it is to have one.
        terminal: Option<TerminalSize>,
    },
    /// Bytes for its standard input.
    Stdin(Bytes),
    /// The end of its standard input.
    Eof,
    /// Its terminal has another size.
    Resize(TerminalSize),
    /// A signal for it.
    Signal(ProcessSignal),
}

/// From the command to the operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExecOutput {
    /// Bytes of its standard output, or of its terminal.
    Stdout(Bytes),
    /// Bytes of its standard error.
    Stderr(Bytes),
    /// The last message: its exit code, or 128 and the number of the signal that ended it.
    Exit(u8),
    /// The last message: why it did not start, or why its end is not known.
    Error(String),
    /// It still runs. This goes to the manager only.
    Alive,
}

impl ExecOutput {
    /// The first byte of a binary message with standard output.
    pub const STDOUT: u8 = 1;
    /// The first byte of a binary message with standard error.
    pub const STDERR: u8 = 2;
}
