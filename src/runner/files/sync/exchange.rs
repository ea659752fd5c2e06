//! Follows HTTP on a held connection, as far as the first bytes in each direction show it, to decide what a failed save does.

use bytes::{Bytes, BytesMut};
use httparse::{EMPTY_HEADER, Header, Request, Response, Status};
use tokio::time::Instant;

use crate::http::{Code, Problem};

/// The cause is left to the replica's status, because it can name files, and the caller may be anyone.
const WITHHELD: &str = "the agent may have handled the request, but its files could not be saved, so its response was withheld; \
     `quorate agent get` shows the cause";

const UNSAVED: &[u8] = b"quorate-unsaved: true\r\n";

/// A message with more headers gets no special treatment.
const MAX_HEADERS: usize = 100;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Turn {
    /// The process spoke last, or nobody has.
    #[default]
    Idle,
    /// The caller has begun a request, and has received nothing since.
    Requested,
    Other,
}

#[derive(Default)]
pub(super) struct Exchange {
    turn: Turn,
    /// When the current request was sent, if it is a `GET` or `HEAD` without a body or an upgrade.
    pub read_since: Option<Instant>,
    /// Whether its response has begun with `Quorate-Unsaved`.
    is_marked: bool,
}

fn value_of<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a [u8]> {
    Some(
        headers
            .iter()
            .find(|one| one.name.eq_ignore_ascii_case(name))?
            .value,
    )
}

fn is_read(input: &[u8]) -> bool {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut request = Request::new(&mut headers);
    request.parse(input) == Ok(Status::Complete(input.len()))
        && matches!(request.method, Some("GET" | "HEAD"))
        && value_of(request.headers, "upgrade").is_none()
}

/// Whether output begins with the head of a final response that is no event stream.
fn is_page(output: &[u8]) -> bool {
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut response = Response::new(&mut headers);
    let is_stream = |kind: &[u8]| kind.to_ascii_lowercase().starts_with(b"text/event-stream");
    matches!(response.parse(output), Ok(Status::Complete(_)))
        && response.code >= Some(200)
        && !value_of(response.headers, "content-type").is_some_and(is_stream)
}

impl Exchange {
    /// Records input that the process cannot have read before `sent`.
    pub(super) fn record_input(&mut self, input: &[u8], sent: Instant) {
        self.read_since = (self.turn == Turn::Idle && is_read(input)).then_some(sent);
        self.is_marked = false;
        if self.turn == Turn::Idle {
            let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
            self.turn = if line.ends_with(b" HTTP/1.1\r") {
                Turn::Requested
            } else {
                Turn::Other
            };
        }
    }

    /// Records released output. The rest of a response that has begun without the mark must wait for saves.
    pub(super) fn record_output(&mut self, is_saved: bool) {
        self.turn = Turn::Idle;
        self.read_since = self.read_since.filter(|_| self.is_marked || !is_saved);
        self.is_marked = self.read_since.is_some();
    }

    /// Adds `Quorate-Unsaved` if the output begins a response. Returns false if that response must stay held.
    pub(super) fn mark_unsaved(&self, output: &mut BytesMut) -> bool {
        if self.is_marked {
            return true;
        }
        let line_end = output.iter().position(|byte| *byte == b'\n');
        let Some(line_end) = line_end.filter(|_| is_page(output)) else {
            return false;
        };
        let rest = output.split_off(line_end + 1);
        output.extend_from_slice(UNSAVED);
        output.extend_from_slice(&rest);
        true
    }

    /// The error that takes the place of withheld output, if that begins a response.
    pub(super) fn replacement(&self, output: &[u8]) -> Option<Bytes> {
        if self.turn != Turn::Requested || !output.starts_with(b"HTTP/1.") {
            return None;
        }
        let status = Code::OutcomeUnknown.status();
        let body = Problem::new(Code::OutcomeUnknown, WITHHELD).json().to_string();
        let response = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
            body.len()
        );
        Some(response.into())
    }
}
