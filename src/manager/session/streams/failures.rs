//! Tracks the replicas whose calls keep failing, so that they are tried last.
//!
//! Each process has a circuit breaker. It opens after [`IN_A_ROW`] failed calls. When its pause is over, the replica competes for
//! calls again: a success closes the breaker, and a failure doubles the pause. An open breaker only changes the order of the
//! replicas, so calls still go through if all of them are failing.
//!
//! Each manager counts only the calls that it forwards.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Instant,
};
use tokio_util::io::InspectReader;

use super::{Streams, proxy::Destination};
use crate::{
    http::{Problem, Response},
    model::{Placement, PlacementId},
    wire::streams::Stream,
};

/// The number of consecutive failures that opens a breaker.
const IN_A_ROW: u32 = 5;

const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// This bounds the time until a replica that has recovered gets calls again.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A process without a failure for this long is forgotten, because it has probably exited.
const FORGET_AFTER: Duration = Duration::from_secs(600);

/// A placement and its number of restarts. A new process starts with a closed breaker.
type ProcessKey = (PlacementId, u32);

/// The evidence that a replica is failing. Sorting by it puts the working replicas first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Failing {
    /// This is compared first, because a replica that fails only its check may still serve.
    calls: bool,
    check: bool,
}

/// The failures of a process since its last success.
#[derive(Debug)]
struct Streak {
    failures: u32,
    last_failure: Instant,
    next_pause: Duration,
    open_until: Instant,
}

/// The circuit breakers of one manager.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<HashMap<ProcessKey, Streak>>);

impl Failures {
    pub(crate) fn of(&self, placement: &Placement) -> Failing {
        Failing {
            calls: self.is_open((placement.id, placement.restarts)),
            check: placement.details.check_failing,
        }
    }

    fn record(&self, process: ProcessKey, has_failed: bool) {
        let mut streaks = self.lock();
        if !has_failed {
            streaks.remove(&process);
            return;
        }
        let now = Instant::now();
        if !streaks.contains_key(&process) {
            streaks.retain(|_, streak| now - streak.last_failure < FORGET_AFTER);
        }
        let streak = streaks.entry(process).or_insert(Streak {
            failures: 0,
            last_failure: now,
            next_pause: FIRST_PAUSE,
            open_until: now,
        });
        streak.failures = streak.failures.saturating_add(1);
        streak.last_failure = now;
        // Calls that were in flight when the breaker opened must not lengthen its pause.
        if streak.failures >= IN_A_ROW && now >= streak.open_until {
            streak.open_until = now + streak.next_pause;
            streak.next_pause = LONGEST_PAUSE.min(2 * streak.next_pause);
        }
    }

    fn is_open(&self, process: ProcessKey) -> bool {
        self.lock()
            .get(&process)
            .is_some_and(|streak| Instant::now() < streak.open_until)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ProcessKey, Streak>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Streams {
    /// Records the outcome of an HTTP call. A server error counts as a failure of the replica, and so does a missing response.
    pub fn record_response(&self, from: &Destination, response: Result<&Response, &Problem>) {
        match response {
            Ok(response) => self.record_call(from, response.status().is_server_error()),
            Err(problem) if problem.code().status().is_server_error() => self.record_call(from, true),
            // The caller's request was at fault, which says nothing about the replica.
            Err(_) => {}
        }
    }

    fn record_call(&self, to: &Destination, has_failed: bool) {
        if let Some(placement) = &to.placement {
            self.failures
                .record((placement.id, placement.restarts), has_failed);
        }
    }

    /// Wraps the stream of one relayed call, so that its outcome is recorded when the response is read.
    pub(super) fn recording(&self, from: &Destination, stream: Stream) -> impl AsyncRead + AsyncWrite {
        let mut status = StatusReader::default();
        InspectReader::new(stream, move |bytes| {
            if let Some(has_failed) = status.read(bytes) {
                self.record_call(from, has_failed);
            }
        })
    }
}

/// Finds the class of the final status in the bytes of a relayed HTTP/1 response.
#[derive(Debug, Default)]
struct StatusReader {
    /// The start of the current status line.
    start: Vec<u8>,
    /// The last four bytes, while an interim response such as `100 Continue` is skipped.
    tail: u32,
    is_done: bool,
}

impl StatusReader {
    /// Takes the next bytes, which are empty at the end of the stream. Returns once whether the call has failed: with a server
    /// error, or without a response.
    fn read(&mut self, bytes: &[u8]) -> Option<bool> {
        if self.is_done {
            return None;
        }
        if bytes.is_empty() {
            self.is_done = true;
            return Some(true);
        }
        for &byte in bytes {
            if self.start.len() < "HTTP/1.1 200".len() {
                self.start.push(byte);
            }
            match self.start.get("HTTP/1.1 ".len()..) {
                Some(status @ [class, _, _]) if *class != b'1' || status == b"101" => {
                    self.is_done = true;
                    return Some(*class == b'5');
                }
                _ => self.tail = (self.tail << 8) | u32::from(byte),
            }
            if self.tail.to_be_bytes() == *b"\r\n\r\n" {
                self.start.clear();
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PROCESS: ProcessKey = (PlacementId(1), 0);

    fn fail(failures: &Failures, calls: u32) {
        (0..calls).for_each(|_| failures.record(PROCESS, true));
    }

    #[tokio::test(start_paused = true)]
    async fn only_consecutive_failures_of_one_process_open_its_breaker() {
        let failures = Failures::default();
        fail(&failures, IN_A_ROW - 1);
        failures.record(PROCESS, false);
        fail(&failures, IN_A_ROW - 1);
        assert!(!failures.is_open(PROCESS));
        fail(&failures, 1);
        assert!(failures.is_open(PROCESS));
        assert!(!failures.is_open((PlacementId(1), 1)));
        failures.record(PROCESS, false);
        assert!(!failures.is_open(PROCESS));
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_up_to_its_limit_and_idle_processes_are_forgotten() {
        let failures = Failures::default();
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            fail(&failures, 20);
            advance(Duration::from_millis(seconds * 1000 - 1)).await;
            assert!(failures.is_open(PROCESS), "{seconds}");
            advance(Duration::from_millis(1)).await;
            assert!(!failures.is_open(PROCESS), "{seconds}");
        }
        advance(FORGET_AFTER).await;
        failures.record((PlacementId(2), 0), true);
        assert_eq!(failures.lock().len(), 1);
    }

    #[test]
    fn the_final_status_is_found_however_the_response_is_split() {
        for (response, is_error) in [
            ("HTTP/1.1 200 OK\r\n\r\nHTTP/1.1 500", false),
            ("HTTP/1.0 503 Busy\r\n\r\n", true),
            ("HTTP/1.1 101 Switching\r\n\r\nHTTP/1.1 500", false),
            ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 500 Oops\r\n\r\n", true),
            ("HTTP/1.1 100 Continue\r\n\r\n", true),
            ("", true),
        ] {
            for size in [1, 7, 100] {
                let mut reader = StatusReader::default();
                let chunks = response.as_bytes().chunks(size).chain([&[][..]]);
                let found: Vec<_> = chunks.filter_map(|chunk| reader.read(chunk)).collect();
                assert_eq!(found, [is_error], "{response:?} in chunks of {size}");
            }
        }
    }
}
