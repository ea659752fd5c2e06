//! Prints on a thread of its own, from a bounded buffer.
//!
//! A runner rotates a log whether or not it has been read. The buffer lets the command keep up with the log, and handle signals,
//! while the program that reads its output is busy.

use std::{
    io::{self, IsTerminal, Write},
    sync::{Arc, mpsc},
    thread,
};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::{
    CliError,
    model::{OutputSource, text::escaped_text},
    output::print_on,
};

const BUFFER_BYTES: u32 = 256 << 20;

/// The memory that a buffered line takes in addition to its text.
const LINE_OVERHEAD: usize = 80;

pub(super) struct Printer {
    queue: mpsc::Sender<(OutputSource, Vec<u8>, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

impl Printer {
    /// The future completes when the printer is dropped and everything is written, or as soon as the output is closed or fails.
    /// It returns whether the output is still open.
    pub fn start() -> Result<(Self, impl Future<Output = Result<bool, CliError>>), CliError> {
        let failed = || CliError::local("the thread that prints the log has failed", "check `ulimit -u`");
        let ((queue, lines), (done, outcome)) = (mpsc::channel(), oneshot::channel());
        let room = Arc::new(Semaphore::new(BUFFER_BYTES as usize));
        let printer = Self { queue, room };
        let print_all = move || {
            let terminals = [io::stdout().is_terminal(), io::stderr().is_terminal()];
            let mut results = lines
                .iter()
                .map(|(source, bytes, _room)| write(source, bytes, terminals));
            // The command may have been interrupted.
            let _ = done.send(results.find(|open| !matches!(open, Ok(true))).unwrap_or(Ok(true)));
        };
        thread::Builder::new().spawn(print_all).map_err(|_| failed())?;
        Ok((printer, async move { outcome.await.map_err(|_| failed())? }))
    }

    /// Waits while the buffer is full.
    pub async fn print(&self, source: OutputSource, bytes: Vec<u8>) {
        let weight = (bytes.len() + LINE_OVERHEAD).min(BUFFER_BYTES as usize) as u32;
        if let Ok(room) = self.room.clone().acquire_many_owned(weight).await {
            // The future from `start` reports a thread that has ended.
            let _ = self.queue.send((source, bytes, room));
        }
    }
}

/// Writes to the stream that the agent used, and notes to standard error. Returns whether the stream is still open.
fn write(source: OutputSource, mut bytes: Vec<u8>, terminals: [bool; 2]) -> Result<bool, CliError> {
    let to_stderr = source != OutputSource::Stdout;
    if terminals[usize::from(to_stderr)] {
        bytes = escaped_text(&String::from_utf8_lossy(&bytes))
            .into_owned()
            .into_bytes();
    }
    if to_stderr {
        Ok(io::stderr().write_all(&bytes).is_ok())
    } else {
        print_on(&bytes)
    }
}
