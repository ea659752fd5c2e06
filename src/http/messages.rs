//! The calls of the hub over HTTP. The local API of agents and the public API take and answer them alike.

use std::time::Duration;

use axum::http::HeaderMap;
use serde::Deserialize;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use smol_str::{SmolStr, format_smolstr};

use super::{
    Code, IntoResponse, Json, Problem, Response, json_text,
    request::{body, params::Params},
};
use crate::model::hub::{
    AcceptedMessages, CommitRequest, Committed, Disposition, Fetch, HubCall, HubError, HubErrorKind,
    HubResponse, MAX_HUB_WAIT, MAX_PAYLOAD_BYTES, MessageKind, MessageNumbers, MessageRefusal, MessageView,
    NackRequest, NewMessage, NewMessages, OutgoingMessage, PartialOutput, ReceiveRequest, ReceivedMessages,
    SettledMessages, StateView, Subscriptions, is_traceparent,
};

/// The largest body of a call, in bytes: the largest payload in Base64, and some more.
pub const MAX_BODY_BYTES: usize = MAX_PAYLOAD_BYTES / 3 * 4 + (64 << 10);

/// How long a receive may wait, and how long a request does unless it says otherwise.
pub const WAIT: Duration = Duration::from_secs(30);

/// What is asked of the hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HubVerb {
    /// Sends one message.
    Send,
    /// Sends several.
    Batch,
    /// Sends one, and waits for its reply.
    Request,
    /// Takes messages.
    Receive,
    /// Acknowledges messages.
    Ack,
    /// Refuses messages.
    Nack,
    /// Asks for more time.
    Extend,
    /// Subscribes to topics.
    Subscribe,
    /// Ends subscriptions.
    Unsubscribe,
    /// Applies a commit.
    Commit,
    /// Reads a state and its timers.
    State,
    /// Sends partial output to the caller of a request.
    Output,
}

fn code_of(kind: HubErrorKind) -> Code {
    match kind {
        HubErrorKind::Invalid => Code::InvalidRequest,
        HubErrorKind::TooLarge => Code::TooLarge,
        HubErrorKind::Fenced => Code::Fenced,
        HubErrorKind::Forbidden => Code::Forbidden,
        HubErrorKind::NotFound => Code::NotFound,
        HubErrorKind::NotListening => Code::NotListening,
        HubErrorKind::MailboxFull => Code::MailboxFull,
        HubErrorKind::Quota => Code::QuotaExceeded,
        HubErrorKind::Unavailable => Code::NoQuorum,
        HubErrorKind::Unknown => Code::OutcomeUnknown,
        HubErrorKind::VersionMismatch => Code::PreconditionFailed,
        HubErrorKind::NotHeld => Code::NotHeld,
        HubErrorKind::Rejected => Code::RequestRejected,
        HubErrorKind::Failed => Code::RequestFailed,
        HubErrorKind::Cancelled => Code::RequestCancelled,
        HubErrorKind::Finished => Code::RequestFinished,
        HubErrorKind::IdReused => Code::IdempotencyKeyReused,
    }
}

/// Adds advice to the refusal of a body over [`MAX_BODY_BYTES`], which a payload within its own limit can cause.
pub fn advise_on_size(problem: Problem) -> Problem {
    if !problem.is(Code::TooLarge) {
        return problem;
    }
    problem.detail(format!(
        "the body is larger than {MAX_BODY_BYTES} bytes. A payload can have {MAX_PAYLOAD_BYTES} bytes, but JSON escapes count towards the body: send it as unescaped UTF-8 or in `base64`, and split large batches"
    ))
}

impl From<HubError> for Problem {
    fn from(error: HubError) -> Self {
        Self::new(code_of(error.kind), error.detail)
    }
}

impl HubVerb {
    /// The call that a request makes. Of `params` a request takes `timeout`.
    ///
    /// # Errors
    /// What is wrong with the request.
    pub fn call(self, headers: &HeaderMap, params: &Params, json: &[u8]) -> Result<HubCall, Problem> {
        if !json.is_empty() {
            body::expect_json(headers)?;
        }
        let numbers = || body::parse::<MessageNumbers>(json).map(|asked| asked.numbers);
        let topics = || body::parse::<Subscriptions>(json).map(|asked| asked.topics);
        Ok(match self {
            Self::Send => HubCall::Send(vec![one_post(headers, json)?]),
            Self::Batch => HubCall::Send(posts(headers, body::parse::<NewMessages>(json)?.messages, None)?),
            Self::Request => request(one_post(headers, json)?, params)?,
            Self::Receive if json.is_empty() => receive(ReceiveRequest::default())?,
            Self::Receive => receive(body::parse::<Option<_>>(json)?.unwrap_or_default())?,
            Self::Ack => HubCall::Settle(numbers()?, Disposition::Ack),
            Self::Extend => HubCall::Settle(numbers()?, Disposition::Extend),
            Self::Nack => {
                let NackRequest {
                    numbers,
                    delay_seconds,
                    dead,
                    reason,
                } = body::parse(json)?;
                let reason = reason.into();
                HubCall::Settle(
                    numbers,
                    Disposition::Nack {
                        delay_seconds,
                        dead,
                        reason,
                    },
                )
            }
            Self::Commit => commit(headers, body::parse(json)?)?,
            Self::Output => output(body::parse(json)?),
            Self::State => HubCall::ReadState(params.parse("key", "a key of 1 to 256 bytes")?),
            Self::Subscribe => HubCall::Subscribe {
                add: topics()?,
                remove: Vec::new(),
            },
            Self::Unsubscribe => HubCall::Subscribe {
                add: Vec::new(),
                remove: topics()?,
            },
        })
    }

    /// The response to that request.
    ///
    /// # Errors
    /// `no_reply`.
    pub fn response(self, answer: HubResponse) -> Result<Response, Problem> {
        Ok(match answer {
            _ if self == Self::Output => Json(serde_json::json!({})).into_response(),
            HubResponse::Sent(sent) if self == Self::Send => Json(sent.accepted.first()).into_response(),
            HubResponse::Sent(sent) => {
                let refusal = sent.refusal.map(|why| MessageRefusal {
                    code: code_of(why.kind).as_str().into(),
                    detail: why.detail,
                });
                Json(AcceptedMessages {
                    accepted: sent.accepted,
                    refusal,
                })
                .into_response()
            }
            HubResponse::Replied(Some(reply)) => Json(MessageView::from(&reply)).into_response(),
            HubResponse::Replied(None) => {
                let detail = "no reply arrived in time, but the request may still be handled. If it was sent with a longer `ttl_seconds`, repeat it with the same `id` to keep waiting. Otherwise it has expired unless a receiver has taken it, and only a new `id` sends it again";
                return Err(Problem::new(Code::NoReply, detail));
            }
            HubResponse::Fetched(fetched) if self == Self::Receive => Json(ReceivedMessages {
                messages: fetched.deliveries.iter().map(MessageView::from).collect(),
                cursor: fetched.cursor.unwrap_or_default(),
                unknown: fetched.unknown,
            })
            .into_response(),
            HubResponse::Fetched(settled) => Json(SettledMessages {
                unknown: settled.unknown,
            })
            .into_response(),
            HubResponse::Subscribed(topics) => Json(Subscriptions { topics }).into_response(),
            HubResponse::Committed(result) => Json(Committed {
                id: result.id,
                version: result.version,
                repeated: result.repeated,
            })
            .into_response(),
            HubResponse::State(snapshot) => Json(StateView::from(&*snapshot)).into_response(),
        })
    }
}

fn idempotency_key(headers: &HeaderMap) -> Option<SmolStr> {
    let key = headers.get("idempotency-key")?;
    Some(String::from_utf8_lossy(key.as_bytes()).into())
}

/// A commit without an id gets one, so that the runner can retry it.
fn commit(headers: &HeaderMap, mut request: CommitRequest) -> Result<HubCall, Problem> {
    let id = idempotency_key(headers).unwrap_or_else(|| format_smolstr!("{:016x}", rand::random::<u64>()));
    let send = posts(headers, std::mem::take(&mut request.send), None)?;
    Ok(HubCall::Commit(Box::new(request.into_commit(id, send)?)))
}

/// The body of `POST /v1/hub/output`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OutputRequest {
    number: u64,
    attempt: u32,
    index: u32,
    chunks: Vec<Box<RawValue>>,
}

fn output(request: OutputRequest) -> HubCall {
    let chunks = request.chunks.iter();
    HubCall::Output(PartialOutput {
        request: request.number,
        attempt: request.attempt,
        index: request.index,
        chunks: chunks.map(|chunk| json_text::on_one_line(chunk.get())).collect(),
    })
}

fn one_post(headers: &HeaderMap, json: &[u8]) -> Result<OutgoingMessage, Problem> {
    let mut posts = posts(headers, vec![body::parse(json)?], idempotency_key(headers))?;
    posts
        .pop()
        .ok_or_else(|| Problem::new(Code::Internal, "cannot parse the message"))
}

/// Gives each message an id if it has none, so that it can be sent again on its way. Those of one call stand side by side.
fn posts(
    headers: &HeaderMap,
    messages: Vec<NewMessage>,
    key: Option<SmolStr>,
) -> Result<Vec<OutgoingMessage>, Problem> {
    // A header that is not understood is passed over, as W3C Trace Context asks.
    let trace = headers.get("traceparent").and_then(|value| value.to_str().ok());
    let trace = trace.filter(|trace| is_traceparent(trace)).map(SmolStr::from);
    // A batch that is sent again with its key has the same ids.
    let of_key = headers
        .get("idempotency-key")
        .and_then(|key| Sha256::digest(key.as_bytes()).first_chunk().copied());
    let call = of_key.map_or_else(rand::random, u64::from_be_bytes);
    let each = messages.into_iter().enumerate().map(|(place, mut message)| {
        message.traceparent = message.traceparent.or_else(|| trace.clone());
        message.into_post(|| {
            key.clone()
                .unwrap_or_else(|| format_smolstr!("{call:016x}-{place:03}"))
        })
    });
    Ok(each.collect::<Result<_, _>>()?)
}

fn request(mut post: OutgoingMessage, params: &Params) -> Result<HubCall, Problem> {
    let longest = MAX_HUB_WAIT.as_secs();
    let seconds = params
        .parse("timeout", "a number of seconds")?
        .unwrap_or(WAIT.as_secs());
    if !(1..=longest).contains(&seconds) {
        let detail = format!(
            "`timeout` must be 1 to {longest} seconds: to wait longer, set `ttl_seconds` and repeat the request with the same `id`"
        );
        return Err(Problem::new(Code::InvalidParameter, detail));
    }
    post.kind = MessageKind::Request;
    // It is 60 at most.
    post.ttl_seconds = post.ttl_seconds.or(Some(seconds as u32));
    Ok(HubCall::Request(Box::new(post), Duration::from_secs(seconds)))
}

fn receive(asked: ReceiveRequest) -> Result<HubCall, Problem> {
    let wait = Duration::from_secs(asked.wait_seconds.into());
    if wait > WAIT {
        return Err(Problem::new(
            Code::InvalidField,
            "`wait_seconds` must be at most 30: repeat the request to wait longer",
        ));
    }
    let fetch = Fetch {
        ack: asked.ack,
        max: asked.max.unwrap_or(1),
        after: asked.after,
    };
    Ok(HubCall::Receive(fetch, wait))
}
