//! Copies what a program prints into its log, at a bounded pace.
//!
//! It has a thread of its own in the shim: a disk that hangs must not keep a shim from ending its agent in time.

use std::{
    fs::File,
    io::{self, Read},
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{ChangeMarker, LINE_BYTES, write::LogWriter};
use crate::{
    model::{OutputPolicy, OutputSource, sentences},
    rate_limit::{RateLimit, TokenBucket},
};

/// Bytes of one file. With the rotated one a placement has twice that.
const FILE_BYTES: u64 = 16 << 20;

/// The same once the program has exited. The rest is then copied faster than readers follow, and must not be rotated away:
/// a full pipe of 1 MiB takes up to 25 MiB in the log.
const DRAINED_FILE_BYTES: u64 = FILE_BYTES + (26 << 20);

/// How fast a log grows at most. A burst fits into one file, so none of it is rotated away before readers have followed.
const PACE: RateLimit = RateLimit {
    per_second: 1 << 20,
    saved: FILE_BYTES,
};

/// Milliseconds for which the beginning of a line waits for its end.
const LINE_WAIT: u16 = 1_000;

/// How long output that is still in the pipes is waited for once the program has ended.
const DRAIN: Duration = Duration::from_secs(15);

/// The copying of one program's output.
pub(crate) struct Capture {
    done: mpsc::Receiver<LogWriter>,
    draining: Arc<AtomicBool>,
}

impl Capture {
    /// Starts to copy standard output and standard error.
    ///
    /// # Errors
    /// When the system has no thread to give.
    pub fn start(dir: PathBuf, policy: OutputPolicy, out: OwnedFd, err: OwnedFd) -> io::Result<Self> {
        let (done, wait) = mpsc::channel();
        let draining = Arc::new(AtomicBool::new(false));
        let capture = Self {
            done: wait,
            draining: draining.clone(),
        };
        thread::Builder::new().spawn(move || {
            let marker = ChangeMarker::of(&dir);
            let mut log = LogWriter::open(dir, FILE_BYTES);
            log.note(sentences::PROCESS_STARTED);
            let pipes = vec![
                Pipe::new(out, OutputSource::Stdout),
                Pipe::new(err, OutputSource::Stderr),
            ];
            copy(&mut log, &marker, policy, pipes, &draining);
            done.send(log)
        })?;
        Ok(capture)
    }

    /// Lifts the rate limit, once the main process has exited.
    pub fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// Waits for the rest, and adds a last note.
    pub fn finish(self, note: &str) {
        self.drain();
        if let Ok(mut log) = self.done.recv_timeout(DRAIN) {
            log.note(note);
            log.flush();
        }
    }
}

fn copy(
    log: &mut LogWriter,
    marker: &ChangeMarker,
    policy: OutputPolicy,
    mut pipes: Vec<Pipe>,
    draining: &AtomicBool,
) {
    let (mut budget, mut buffer) = (TokenBucket::full(PACE), vec![0; LINE_BYTES]);
    // Bytes that are exempt from the rate limit. It is bounded, because a remaining process may keep writing.
    let mut exempt = DRAINED_FILE_BYTES - FILE_BYTES;
    while !pipes.is_empty() {
        let written = log.flush();
        if written > 0 {
            marker.set();
        }
        if policy == OutputPolicy::Drop {
            budget.spend(written);
        } else if draining.load(Ordering::Relaxed) && exempt >= written {
            exempt -= written;
            log.set_limit(DRAINED_FILE_BYTES);
        } else {
            thread::sleep(budget.spend(written));
        }
        let mut ready = readable(&pipes).into_iter();
        let drops = policy == OutputPolicy::Drop && !budget.spend(0).is_zero();
        pipes.retain_mut(|pipe| {
            let read = (ready.next() == Some(true)).then(|| pipe.file.read(&mut buffer).unwrap_or(0));
            match read {
                Some(count @ 1..) if drops => pipe.drop_bytes(&buffer[..count]),
                Some(count) => pipe.take(&buffer[..count], log),
                None => {}
            }
            let late = pipe
                .since
                .is_some_and(|since| since.elapsed().as_millis() >= LINE_WAIT.into());
            if late || read == Some(0) {
                pipe.settle(log);
            }
            read != Some(0)
        });
    }
    // A program that has closed its output may live on for long.
    log.flush();
    marker.set();
}

/// Waits until a pipe has something, or what one holds back is due; tells of each whether it can be read.
fn readable(pipes: &[Pipe]) -> Vec<bool> {
    let waits = pipes.iter().any(|pipe| pipe.since.is_some());
    let mut all: Vec<_> = pipes
        .iter()
        .map(|pipe| PollFd::new(pipe.file.as_fd(), PollFlags::POLLIN))
        .collect();
    // After an error none is ready, and it is asked again.
    let _ = poll(&mut all, PollTimeout::from(waits.then_some(LINE_WAIT)));
    all.iter().map(|one| one.any().unwrap_or(true)).collect()
}

struct Pipe {
    file: File,
    source: OutputSource,
    /// The beginning of a line.
    begun: Vec<u8>,
    /// Bytes that were dropped and not told of.
    dropped: usize,
    /// Whether the beginning of the line that comes was dropped.
    torn: bool,
    /// Since when something is held back.
    since: Option<Instant>,
}

impl Pipe {
    fn new(fd: OwnedFd, source: OutputSource) -> Self {
        Self {
            file: fd.into(),
            source,
            begun: Vec::new(),
            dropped: 0,
            torn: false,
            since: None,
        }
    }

    fn drop_bytes(&mut self, bytes: &[u8]) {
        self.dropped += std::mem::take(&mut self.begun).len() + bytes.len();
        self.torn = !bytes.ends_with(b"\n");
        self.since.get_or_insert_with(Instant::now);
    }

    fn take(&mut self, bytes: &[u8], log: &mut LogWriter) {
        // `contains` is much faster than the split below, and a flood without line ends passes here in full.
        if self.torn && !bytes.is_empty() && !bytes.contains(&b'\n') {
            return self.drop_bytes(bytes);
        }
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            if self.torn {
                self.drop_bytes(piece);
                continue;
            }
            if self.dropped > 0 || self.begun.len() + piece.len() > LINE_BYTES {
                self.settle(log);
            }
            self.begun.extend_from_slice(piece);
            if let Some(line) = self.begun.strip_suffix(b"\n") {
                log.push(self.source, false, line);
                self.begun.clear();
                self.since = None;
            } else {
                self.since.get_or_insert_with(Instant::now);
            }
        }
    }

    /// Writes what was held back.
    fn settle(&mut self, log: &mut LogWriter) {
        if self.dropped > 0 {
            log.note_dropped(self.dropped);
        }
        if !self.begun.is_empty() {
            log.push(self.source, true, &std::mem::take(&mut self.begun));
        }
        (self.dropped, self.since) = (0, None);
    }
}
