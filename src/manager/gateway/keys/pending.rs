//! Waits for the outcome of a request to a key, and returns it as a plain response or as server-sent events.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::BASE64;
use futures::{StreamExt, stream};
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::{
    gateway::{Call, stopping},
    http::{Code, Lasting, Problem},
    hub::followers::Follower,
    model::hub::{Delivery, Message, PayloadForm, SendAck, Sender},
};

/// The time between two checks of the caller's access, and of whether the request still exists.
const CHECK: Duration = Duration::from_secs(1);

/// How long a caller keeps waiting after this manager has found that it has no quorum.
const WITHOUT_QUORUM: Duration = Duration::from_secs(5);

/// A silent stream sends a comment this often, so that proxies keep it open.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The header of a reply with the number of chunks before it, and how long the reply waits for those that it has overtaken.
const CHUNKS: &str = "quorate-chunks";
const LATE_CHUNKS: Duration = Duration::from_secs(2);

/// An accepted request.
pub(super) struct Pending {
    call: Call,
    follower: Follower,
    number: u64,
    /// The attempt and the index of the next chunk. A caller that has joined the request expects none until it has seen one.
    expected: Option<(u32, u64)>,
    quorum_lost_at: Option<Instant>,
}

impl Pending {
    pub(super) fn new(call: Call, follower: Follower, accepted: &SendAck) -> Self {
        Self {
            call,
            follower,
            number: accepted.number,
            expected: (!accepted.repeated).then_some((0, 0)),
            quorum_lost_at: None,
        }
    }

    /// Waits for a change of the request, or until the next check. It fails if this manager stays without a quorum, because the
    /// others may have a reply that it cannot receive.
    async fn wait(&mut self) -> Result<(), Problem> {
        let has_changed = timeout(CHECK, self.follower.changed()).await.is_ok();
        let (gateway, now) = (&self.call.gateway, Instant::now());
        // A manager that reaches only the leader still receives replies.
        if has_changed || gateway.deps.streams.reaches_majority() || gateway.catch_up().await {
            self.quorum_lost_at = None;
        } else if self.quorum_lost_at.get_or_insert(now).elapsed() >= WITHOUT_QUORUM {
            let detail = "this manager has lost its quorum, but the request continues: repeat it at another manager, with the \
                          value of `Quorate-Request` as its `Idempotency-Key`";
            return Err(Problem::new(Code::OutcomeUnknown, detail));
        }
        Ok(())
    }

    /// The reply, or `None` while the request is open.
    fn outcome(&self) -> Result<Option<Arc<Message>>, Problem> {
        let (call, state) = (&self.call, self.call.gateway.deps.consensus.objects());
        if call.still_allowed(&state).is_err() {
            let detail = "the request was accepted, but the agent was deleted or may no longer be called";
            return Err(Problem::new(Code::OutcomeUnknown, detail));
        }
        match state.request_outcome(Sender::Webhook(call.agent.id), self.number) {
            Some(outcome) => Ok(Some(outcome?)),
            None if !state.is_request_open(call.agent.id, self.number) => {
                let detail = "this request has finished, and its result is no longer stored: read the key's state, or use a new `Idempotency-Key`";
                Err(Problem::new(Code::ReplyExpired, detail))
            }
            None if call.gateway.stopping.is_cancelled() => Err(stopping()),
            None => Ok(None),
        }
    }

    async fn with_payload(&self, reply: Arc<Message>) -> Result<Arc<Message>, Problem> {
        if reply.post.blob.is_none() {
            return Ok(reply);
        }
        let (hub, mut reply) = (self.call.gateway.deps.hub.clone(), Delivery::first(reply));
        let load = async move { hub.load_payload(&mut reply).await.map(|()| reply.message) };
        self.call.gateway.on_manager(load).await.ok_or_else(stopping)?.map_err(|_| {
            let detail = "the request was handled, but its reply cannot be read now: repeat it with the same `Idempotency-Key`";
            Problem::new(Code::OutcomeUnknown, detail)
        })
    }

    /// Responds with the reply's payload.
    pub(super) async fn into_reply(mut self) -> Result<Response, Problem> {
        let (began, limit) = (Instant::now(), self.call.expose.timeout());
        let reply = loop {
            if let Some(reply) = self.outcome()? {
                break self.with_payload(reply).await?;
            } else if began.elapsed() >= limit {
                let detail = format!(
                    "no reply arrived within {} s (`expose.timeout_seconds`), but the request continues: repeat it with the \
                     value of `Quorate-Request` as its `Idempotency-Key`",
                    limit.as_secs()
                );
                return Err(Problem::new(Code::NoReply, detail));
            }
            self.wait().await?;
        };
        let kind = match reply.post.form {
            _ if reply.post.payload.is_empty() => return Ok(StatusCode::NO_CONTENT.into_response()),
            PayloadForm::Json => "application/json",
            PayloadForm::Text => "text/plain; charset=utf-8",
            PayloadForm::Bytes => "application/octet-stream",
        };
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        Ok((headers, reply.post.payload.clone()).into_response())
    }

    /// Responds with the events `accepted`, `output`, and finally `reply` or `error`.
    pub(super) fn into_events(self, id: &str) -> Response {
        let first = event("accepted", &json!({"request": id}).to_string());
        let rest = stream::unfold(Some(self), |pending| async move {
            let mut pending = pending?;
            Some(match pending.next_events().await {
                Ok((events, is_last)) => (events, (!is_last).then_some(pending)),
                Err(problem) => (event("error", &problem.json().to_string()), None),
            })
        });
        let body = Body::from_stream(stream::iter([first]).chain(rest).map(Ok::<_, Infallible>));
        let headers = [
            ("content-type", "text/event-stream"),
            ("cache-control", "no-store"),
            ("x-accel-buffering", "no"),
        ];
        let mut response = (headers, body).into_response();
        response.extensions_mut().insert(Lasting);
        response
    }

    /// The next events, and whether they are the last.
    async fn next_events(&mut self) -> Result<(String, bool), Problem> {
        let (began, mut replied) = (Instant::now(), None);
        loop {
            let reply = self.outcome()?;
            if let Some(events) = self.output_events() {
                return Ok((events, false));
            }
            match reply {
                Some(reply)
                    if !self.lacks_chunks(&reply)
                        || replied.get_or_insert_with(Instant::now).elapsed() >= LATE_CHUNKS =>
                {
                    return Ok((reply_event(&*self.with_payload(reply).await?), true));
                }
                None if began.elapsed() >= KEEP_ALIVE => return Ok((": waiting\n\n".into(), false)),
                None => self.wait().await?,
                Some(_) => _ = timeout(CHECK, self.follower.changed()).await,
            }
        }
    }

    fn lacks_chunks(&self, reply: &Message) -> bool {
        let sent = reply
            .post
            .headers
            .get(CHUNKS)
            .and_then(|count| count.parse::<u64>().ok());
        sent.zip(self.expected)
            .is_some_and(|(sent, (_, next))| next < sent)
    }

    /// The events for the oldest new output. A runner that changes its manager may have sent output twice.
    fn output_events(&mut self) -> Option<String> {
        let mut events = String::new();
        while events.is_empty() {
            let output = self.follower.take_output()?;
            let attempt = output.attempt;
            for (index, chunk) in (u64::from(output.index)..).zip(&output.chunks) {
                if Some((attempt, index)) >= self.expected {
                    self.expected = Some((attempt, index + 1));
                    events += &event(
                        "output",
                        &format!(r#"{{"attempt":{attempt},"index":{index},"chunk":{chunk}}}"#),
                    );
                }
            }
        }
        Some(events)
    }
}

/// `json` must be on one line.
fn event(name: &str, json: &str) -> String {
    format!("event: {name}\ndata: {json}\n\n")
}

fn reply_event(reply: &Message) -> String {
    let payload = &reply.post.payload;
    let data = match reply.post.form {
        _ if payload.is_empty() => "{}".into(),
        PayloadForm::Json => format!(r#"{{"json":{}}}"#, String::from_utf8_lossy(payload)),
        PayloadForm::Text => json!({"text": String::from_utf8_lossy(payload)}).to_string(),
        PayloadForm::Bytes => json!({"base64": BASE64.encode(payload)}).to_string(),
    };
    event("reply", &data)
}
