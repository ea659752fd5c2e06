//! Errors as `application/problem+json` (RFC 9457), and the one table of their stable codes.
//!
//! The table is one for all that is served, so that a code means the same everywhere. Unknown is never
//! told as failed: it is 504 with `"outcome": "unknown"`, and a 500 must be taken the same way. Everything else
//! had no effect.

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde_json::{Map, Value};

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $status:ident, $code:literal, $title:literal;)*) => {
        /// What went wrong, as programs may rely on it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Code { $($(#[$doc])* $variant,)* }

        impl Code {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the value of the `code` field, which never changes once released.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $code,)* }
            }

            /// What is the same for every problem with this code.
            pub fn title(self) -> &'static str {
                match self { $(Self::$variant => $title,)* }
            }

            /// The HTTP status.
            pub fn status(self) -> StatusCode {
                match self { $(Self::$variant => StatusCode::$status,)* }
            }
        }
    };
}

codes! {
    /// The request is invalid, and no more specific code applies.
    InvalidRequest = BAD_REQUEST, "invalid_request", "The request is not valid";
    /// A name or id has an invalid format.
    InvalidName = BAD_REQUEST, "invalid_name", "The name or id is not valid";
    /// A query parameter is unknown, is repeated or has an invalid value.
    InvalidParameter = BAD_REQUEST, "invalid_parameter", "A query parameter is not valid";
    /// The body is not JSON.
    MalformedJson = BAD_REQUEST, "malformed_json", "The body is not valid JSON";
    /// The JSON body has a field that this endpoint does not accept.
    UnknownField = BAD_REQUEST, "unknown_field", "The body has an unknown field";
    /// The JSON body does not match the expected schema.
    InvalidField = BAD_REQUEST, "invalid_field", "A field of the body is not valid";
    /// `If-Match` or `If-None-Match` is malformed, or is not supported by this endpoint.
    InvalidPrecondition = BAD_REQUEST, "invalid_precondition", "The precondition is not valid";
    /// `Idempotency-Key` is not 1 to 128 visible ASCII characters.
    InvalidIdempotencyKey = BAD_REQUEST, "invalid_idempotency_key", "The idempotency key is not valid";
    /// The token is missing, malformed or unknown.
    Unauthenticated = UNAUTHORIZED, "unauthenticated", "A valid token is required";
    /// The token is past its expiry time.
    TokenExpired = UNAUTHORIZED, "token_expired", "The token has expired";
    /// The token's role lacks the required permission.
    Forbidden = FORBIDDEN, "forbidden", "The token's role does not allow this";
    /// The object does not exist.
    NotFound = NOT_FOUND, "not_found", "The object was not found";
    /// No endpoint has this path.
    NoSuchPath = NOT_FOUND, "no_such_path", "The path was not found";
    /// The endpoint does not support this HTTP method.
    MethodNotAllowed = METHOD_NOT_ALLOWED, "method_not_allowed", "The method is not allowed for this path";
    /// Reading the request body timed out.
    BodyTimeout = REQUEST_TIMEOUT, "body_timeout", "The body did not arrive in time";
    /// The name or id is already in use.
    AlreadyExists = CONFLICT, "already_exists", "The object already exists";
    /// The request conflicts with the object's current state.
    Busy = CONFLICT, "busy", "The object's state does not allow this request";
    /// The change would widen access or lose data, and the request's `allow` does not permit that. `dangers` lists the reasons.
    DangerousChange = CONFLICT, "dangerous_change", "The change is dangerous, and was not allowed";
    /// The calling process is not yet, or is no longer, the replica's active process.
    Fenced = CONFLICT, "fenced", "The process is not the replica's active process";
    /// The request would exceed a cluster limit.
    QuotaExceeded = CONFLICT, "quota_exceeded", "A cluster limit has been reached";
    /// A commit acknowledges a message that is not, or no longer, delivered to this process.
    NotHeld = CONFLICT, "not_held", "The process does not hold the message";
    /// The request was cancelled, and nothing of it was committed.
    RequestCancelled = CONFLICT, "request_cancelled", "The request was cancelled";
    /// The request cannot be cancelled, because it has finished.
    RequestFinished = CONFLICT, "request_finished", "The request has finished";
    /// The request has finished, and its reply is no longer stored.
    ReplyExpired = GONE, "reply_expired", "The reply is no longer stored";
    /// The receiver rejected the request. Sending it again will not help.
    RequestRejected = UNPROCESSABLE_ENTITY, "request_rejected", "The receiver rejected the request";
    /// The request used up its attempts, or was removed from its mailbox. No reply will come.
    RequestFailed = BAD_GATEWAY, "request_failed", "The request failed";
    /// The limit of this mailbox, or the total limit of all mailboxes, has been reached.
    MailboxFull = CONFLICT, "mailbox_full", "The mailbox is full";
    /// The receiver of a message is stopped or not running.
    NotListening = CONFLICT, "not_listening", "The receiver is not accepting messages";
    /// The cluster would lose its quorum.
    QuorumAtRisk = CONFLICT, "quorum_at_risk", "The change would put the quorum at risk";
    /// Another manager membership change is in progress.
    ChangeInProgress = CONFLICT, "change_in_progress", "Another manager membership change is in progress";
    /// Removing a manager could lose a blob.
    OnlyCopy = CONFLICT, "only_copy", "The manager may have the only copy of a checkpoint or a message";
    /// The request requires a newer cluster version than the finalized one.
    NotFinalized = CONFLICT, "not_finalized", "The cluster is not finalized at the required version";
    /// The cluster has not reached the requested revision, or the requested time is in the future.
    Ahead = CONFLICT, "ahead", "The requested revision or time is in the future";
    /// The `If-Match` or `If-None-Match` condition is not met.
    PreconditionFailed = PRECONDITION_FAILED, "precondition_failed", "The object is not at the expected version";
    /// The requested events are no longer retained.
    EventsGone = GONE, "events_gone", "The events are no longer retained";
    /// The body exceeds the size limit.
    TooLarge = PAYLOAD_TOO_LARGE, "too_large", "The body is too large";
    /// The endpoint does not accept the body's content type.
    UnsupportedMediaType = UNSUPPORTED_MEDIA_TYPE, "unsupported_media_type", "The content type is not supported";
    /// The request is well-formed, but fails validation.
    InvalidSpec = UNPROCESSABLE_ENTITY, "invalid_spec", "The spec is not valid";
    /// The idempotency key was already used for a different request.
    IdempotencyKeyReused = UNPROCESSABLE_ENTITY, "idempotency_key_reused", "The idempotency key was used for another request";
    /// This manager does not serve the host that the request names.
    Misdirected = MISDIRECTED_REQUEST, "misdirected", "The request is for another host";
    /// The endpoint uses a WebSocket, but the request has no upgrade headers.
    UpgradeRequired = UPGRADE_REQUIRED, "upgrade_required", "The endpoint requires a WebSocket";
    /// This manager has too many pending requests.
    Overloaded = TOO_MANY_REQUESTS, "overloaded", "The manager is overloaded";
    /// The token has exceeded its rate limit.
    RateLimited = TOO_MANY_REQUESTS, "rate_limited", "Too many requests";
    /// A bug in Quorate. The manager's log has the details.
    Internal = INTERNAL_SERVER_ERROR, "internal", "The manager had an internal error";
    /// The cluster has no leader or no quorum.
    NoQuorum = SERVICE_UNAVAILABLE, "no_quorum", "There is no quorum";
    /// The manager has not yet applied the requested revision.
    Behind = SERVICE_UNAVAILABLE, "behind", "The manager is behind";
    /// The managers' disks or memory are nearly full.
    NoRoom = SERVICE_UNAVAILABLE, "no_room", "The managers are low on disk space or memory";
    /// The manager is stopping.
    Stopping = SERVICE_UNAVAILABLE, "stopping", "The manager is stopping";
    /// This manager cannot reach the engine.
    EngineUnreachable = BAD_GATEWAY, "engine_unreachable", "The engine is unreachable";
    /// The engine returned an error or an invalid response.
    EngineFailed = BAD_GATEWAY, "engine_failed", "The engine failed";
    /// The proxy's target is not accepting connections.
    TargetUnreachable = BAD_GATEWAY, "target_unreachable", "The target is not accepting connections";
    /// A chain of calls has exceeded the hop limit.
    LoopDetected = LOOP_DETECTED, "loop_detected", "A call loop was detected";
    /// No manager has a session with the container's runner.
    NoSession = SERVICE_UNAVAILABLE, "no_session", "The container has no open session";
    /// The stream to the container could not be opened or was interrupted.
    StreamFailed = SERVICE_UNAVAILABLE, "stream_failed", "The stream to the container failed";
    /// The gateway has no replica to send the request to.
    AgentUnavailable = SERVICE_UNAVAILABLE, "agent_unavailable", "The agent is not available";
    /// No reachable manager has the blob.
    BlobMissing = SERVICE_UNAVAILABLE, "blob_missing", "The checkpoint data is unavailable";
    /// No reply arrived before the timeout. The request may still have been handled.
    NoReply = GATEWAY_TIMEOUT, "no_reply", "The request received no reply in time";
    /// The request was forwarded, and may or may not have taken effect.
    OutcomeUnknown = GATEWAY_TIMEOUT, "outcome_unknown", "The outcome of the request is unknown";
}

/// The characters that are kept at each end of a long detail, which may quote the request.
const DETAIL_ENDS: usize = 4096;

/// Replaces the middle of a text with `…`, and keeps `ends` characters on each side.
pub(super) fn abridge(text: &str, ends: usize) -> String {
    let mut places = text.char_indices().map(|(at, _)| at);
    match (places.nth(ends), places.nth_back(ends.saturating_sub(1))) {
        (Some(from), Some(to)) => format!("{}…{}", &text[..from], &text[to..]),
        _ => text.to_owned(),
    }
}

/// An error answer. Boxed, because it travels in every `Result` of this module.
#[derive(Debug)]
pub struct Problem(Box<Content>);

#[derive(Debug)]
struct Content {
    code: Code,
    detail: String,
    extra: Map<String, Value>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Problem {
    /// A problem whose detail says what is wrong and what to do next.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        let mut headers = Vec::new();
        if matches!(
            code.status(),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        ) {
            headers.push((header::RETRY_AFTER, HeaderValue::from_static("1")));
        }
        if code.status() == StatusCode::UNAUTHORIZED {
            headers.push((header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer")));
        }
        let mut extra = Map::new();
        if code.status() == StatusCode::GATEWAY_TIMEOUT {
            extra.insert("outcome".into(), "unknown".into());
        }
        Self(Box::new(Content {
            code,
            detail: detail.into(),
            extra,
            headers,
        }))
    }

    /// Adds a member to the problem's JSON.
    #[must_use]
    pub fn with(mut self, member: &str, value: impl Into<Value>) -> Self {
        self.0.extra.insert(member.to_owned(), value.into());
        self
    }

    /// Sets a header of the response.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.0.headers.retain(|(known, _)| *known != name);
        self.append_header(name, value)
    }

    /// Adds a header to the response, after any others of that name.
    #[must_use]
    pub fn append_header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.0.headers.push((name, value));
        self
    }

    /// Says it in other words.
    #[must_use]
    pub fn detail(mut self, detail: String) -> Self {
        self.0.detail = detail;
        self
    }

    /// Replaces the code.
    #[must_use]
    pub fn with_code(mut self, code: Code) -> Self {
        self.0.code = code;
        self
    }

    /// Whether it has this code.
    pub fn is(&self, code: Code) -> bool {
        self.0.code == code
    }

    /// Its code.
    pub fn code(&self) -> Code {
        self.0.code
    }

    /// The body of the answer.
    pub fn json(&self) -> Value {
        let code = self.0.code;
        let mut members = Map::new();
        members.insert(
            "type".into(),
            format!("urn:quorate:problem:{}", code.as_str()).into(),
        );
        members.insert("title".into(), code.title().into());
        members.insert("status".into(), code.status().as_u16().into());
        members.insert("code".into(), code.as_str().into());
        members.insert("detail".into(), abridge(&self.0.detail, DETAIL_ENDS).into());
        for (member, value) in &self.0.extra {
            members.insert(member.clone(), value.clone());
        }
        Value::Object(members)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.json().to_string()));
        *response.status_mut() = self.0.code.status();
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/problem+json"),
        );
        for (name, value) in self.0.headers {
            headers.append(name, value);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn codes_are_distinct_and_errors() {
        let texts: BTreeSet<_> = Code::ALL.iter().map(|c| c.as_str()).collect();
        assert_eq!(texts.len(), Code::ALL.len());
        for code in Code::ALL {
            assert!(code.status().is_client_error() || code.status().is_server_error());
            assert!(code.as_str().bytes().all(|b| b.is_ascii_lowercase() || b == b'_'));
        }
    }

    #[test]
    fn what_is_unknown_says_so_and_nothing_else_does() {
        for code in Code::ALL {
            let json = Problem::new(*code, "x").json();
            assert_eq!(
                json.get("outcome").is_some(),
                code.status() == StatusCode::GATEWAY_TIMEOUT
            );
        }
    }

    #[test]
    fn a_long_detail_loses_its_middle() {
        assert_eq!([abridge("äbcö", 2), abridge("äbxcö", 2)], ["äbcö", "äb…cö"]);
        let json = Problem::new(Code::InvalidSpec, "é".repeat(500_000)).json();
        assert_eq!(
            json["detail"].as_str().unwrap().chars().count(),
            2 * DETAIL_ENDS + 1
        );
    }
}
