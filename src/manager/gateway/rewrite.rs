//! Edits the JSON messages in a response: its whole body, or each `data` line of an event stream.
//!
//! A message that exceeds the limits on buffered bodies passes unchanged, and so does the rest of its response.

use std::mem;

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, header},
    response::Response,
};
use futures::{StreamExt, stream};

use super::limits::MAX_BODY_BYTES;
use crate::http::quota::QuotaPermit;

/// Returns the edited message, or `None` to leave it as it is.
pub(super) type Edit = Box<dyn Fn(&str) -> Option<String> + Send>;

/// Removes the request headers that would make a response impossible to edit.
pub(super) fn prepare(request: &mut HeaderMap) {
    for name in [
        header::ACCEPT_ENCODING,
        header::IF_NONE_MATCH,
        header::IF_MODIFIED_SINCE,
        header::RANGE,
    ] {
        request.remove(name);
    }
}

/// Applies `edit` to each message of a successful response.
pub(super) fn messages(mut response: Response, share: QuotaPermit, edit: Edit) -> Response {
    let kind = response
        .headers()
        .get(header::CONTENT_TYPE)
        .and_then(|kind| kind.to_str().ok());
    let is_events = kind.is_some_and(|kind| kind.starts_with("text/event-stream"));
    if !response.status().is_success() || response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    for name in [header::CONTENT_LENGTH, header::ETAG] {
        response.headers_mut().remove(name);
    }
    let editor = Editor {
        is_events,
        edit,
        held: Vec::new(),
        reserved: 0,
        share: Some(share),
    };
    response.map(|body| {
        let edited = stream::unfold(Some((body.into_data_stream(), editor)), async |state| {
            let (mut chunks, mut editor) = state?;
            Some(match chunks.next().await {
                Some(chunk) => (chunk.map(|chunk| editor.push(chunk)), Some((chunks, editor))),
                None => (Ok(editor.finish()), None),
            })
        });
        Body::from_stream(edited)
    })
}

struct Editor {
    is_events: bool,
    edit: Edit,
    /// The start of a message that is incomplete.
    held: Vec<u8>,
    /// The largest size of `held` so far, which `share` has taken.
    reserved: usize,
    /// `None` once a message was too large.
    share: Option<QuotaPermit>,
}

impl Editor {
    /// Takes a chunk, and returns what can be sent.
    fn push(&mut self, chunk: Bytes) -> Bytes {
        let Some(share) = &mut self.share else {
            return chunk;
        };
        let start = self.held.len();
        self.held.extend_from_slice(&chunk);
        let more = self.held.len().saturating_sub(self.reserved);
        if self.held.len() > MAX_BODY_BYTES || !share.take(more as u64) {
            self.share = None;
            return mem::take(&mut self.held).into();
        }
        self.reserved += more;
        let last_break = chunk.iter().rposition(|byte| *byte == b'\n');
        let Some(end) = last_break.filter(|_| self.is_events) else {
            return Bytes::new();
        };
        let rest = self.held.split_off(start + end + 1);
        let (lines, mut edited) = (mem::replace(&mut self.held, rest), Vec::new());
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let data = str::from_utf8(line)
                .ok()
                .and_then(|line| line.strip_prefix("data:"));
            match data.and_then(|data| (self.edit)(data.trim())) {
                Some(message) => edited.extend_from_slice(format!("data: {message}\n").as_bytes()),
                None => edited.extend_from_slice(line),
            }
        }
        edited.into()
    }

    fn finish(self) -> Bytes {
        let whole = str::from_utf8(&self.held).ok().filter(|_| !self.is_events);
        whole
            .and_then(&self.edit)
            .map_or_else(|| self.held.into(), Bytes::from)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;
    use crate::{
        http::quota::Quota,
        model::{Role, TokenId},
    };

    /// The body after it was edited in chunks of three bytes, with `room` bytes to hold.
    async fn edited(kind: &str, body: &'static str, room: u64) -> Bytes {
        let chunks = stream::iter(body.as_bytes().chunks(3).map(Ok::<_, Infallible>));
        let response = Response::builder()
            .header("content-type", kind)
            .body(Body::from_stream(chunks));
        let share = Quota::new(2 * room).share(TokenId(1), Role::Admin);
        let edit = Box::new(|message: &str| (message == "{\"a\":1}").then(|| "{}".to_owned()));
        let body = messages(response.unwrap(), share, edit).into_body();
        axum::body::to_bytes(body, usize::MAX).await.unwrap()
    }

    #[tokio::test]
    async fn messages_are_edited_across_chunks_and_pass_whole_when_they_are_too_large() {
        let events = ": ping\r\n\r\ndata: {\"a\":1}\r\n\r\ndata: {\"a\":2}\n\ndata: {";
        let expected = ": ping\r\n\r\ndata: {}\n\r\ndata: {\"a\":2}\n\ndata: {";
        assert_eq!(edited("text/event-stream", events, 20).await, expected);
        assert_eq!(edited("text/event-stream", events, 5).await, events);
        assert_eq!(edited("application/json", "{\"a\":1}", 20).await, "{}");
        assert_eq!(edited("application/json", "{\"a\":1}", 5).await, "{\"a\":1}");
    }
}
