//! Adapts responses for the clients of releases `0d13ebb` and `ccbb41c`, which reject unknown spec fields and enum values.
//!
//! For each release, a text file that never changes lists what its client parses strictly. These lists are compared with the
//! current OpenAPI document, so any field or value added later is hidden from these clients automatically. Later clients
//! accept unknown fields and values, send a `User-Agent` and receive full responses.

mod shape;

use std::{
    collections::BTreeMap,
    sync::{LazyLock, OnceLock},
};

use axum::{
    body::{Body, to_bytes},
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, Version, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::TryStreamExt;
use serde_json::{Value, json};

use self::shape::{Plan, Shape};
use super::{
    App,
    request::{context::RequestContext, quotas::Visitor},
};
use crate::{
    http::{Code, Problem, body, params::Params, proxy::Relayed},
    model::{
        Event,
        unknown::{StandIns, equivalent, restore},
    },
    state::State,
};

/// All headers that the client of `0d13ebb` sends.
const FIRST_HEADERS: [&str; 9] = [
    "accept",
    "authorization",
    "content-length",
    "content-type",
    "host",
    "idempotency-key",
    "if-match",
    "if-none-match",
    "last-event-id",
];

/// The response header that names the release for which a response was adapted.
const REDUCED_FOR: &str = "quorate-reduced-for";

static FIRST: LazyLock<Rules> = LazyLock::new(|| Rules::parse(include_str!("0d13ebb.txt")));
static SECOND: LazyLock<Rules> = LazyLock::new(|| Rules::parse(include_str!("ccbb41c.txt")));

/// The fields and values that the client of one release accepts, by OpenAPI schema name.
#[derive(Debug, Default)]
struct Rules {
    /// All fields of the objects that may have no others.
    objects: BTreeMap<&'static str, Vec<&'static str>>,
    /// All values of each enum.
    enums: BTreeMap<&'static str, Vec<&'static str>>,
    /// The most entries that a map may have, by `Schema.field`.
    limits: BTreeMap<&'static str, usize>,
}

impl Rules {
    fn parse(text: &'static str) -> Self {
        let mut rules = Self::default();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>().as_slice() {
                ["object", name, fields @ ..] => drop(rules.objects.insert(name, fields.to_vec())),
                ["enum", name, values @ ..] => drop(rules.enums.insert(name, values.to_vec())),
                ["limit", field, most] => rules.limits.extend(most.parse().ok().map(|most| (*field, most))),
                _ => {}
            }
        }
        rules
    }

    /// Whether the client knows a value of an enum, or an equivalent of it.
    fn can_say(&self, kind: &str, value: &Value) -> bool {
        let value = value.as_str().unwrap_or_default();
        self.enums
            .get(kind)
            .is_none_or(|known| known.contains(&value) || equivalent(kind, value, known).is_some())
    }
}

/// The release of a strict client. Its requests have this as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// `0d13ebb`.
    First,
    /// `ccbb41c`.
    Second,
}

impl Release {
    /// Recognises a released client.
    ///
    /// Both send the same headers: `Accept: */*`, and neither `User-Agent` nor `Accept-Encoding`. They differ only in
    /// the TLS handshake, where the first offers no ALPN protocol. A proxy or plain HTTP hides that, and the
    /// client is then taken for the second: any bare `reqwest` program looks the same, and must keep that release's fields.
    pub fn of(request: &Request) -> Option<Self> {
        let headers = request.headers();
        if headers.contains_key(header::USER_AGENT)
            || headers.contains_key(header::ACCEPT_ENCODING)
            || headers.get(header::ACCEPT).is_none_or(|accept| accept != "*/*")
            || request.version() != Version::HTTP_11
        {
            return None;
        }
        let is_direct = headers.keys().all(|name| FIRST_HEADERS.contains(&name.as_str()));
        let alpn = request.extensions().get::<Visitor>().and_then(Visitor::used_alpn);
        Some(if is_direct && alpn == Some(false) {
            Self::First
        } else {
            Self::Second
        })
    }

    /// Whether an event can be put into this release's words. Other events are left out of its lists and streams.
    pub fn understands(self, event: &Event) -> bool {
        let rules = if self == Self::First { &FIRST } else { &SECOND };
        rules.can_say("ObjectKind", &json!(event.subject.kind()))
            && rules.can_say("EventType", &json!(event.what))
    }

    fn plan(self, app: &App) -> &'static Plan {
        static PLANS: [OnceLock<Plan>; 2] = [const { OnceLock::new() }; 2];
        PLANS[self as usize].get_or_init(|| {
            let api: Value = serde_json::from_slice(&app.openapi()).unwrap_or_default();
            match self {
                Self::First => Plan::new(&api, &FIRST),
                Self::Second => Plan::new(&api, &SECOND),
            }
        })
    }

    /// Reduces a successful answer to what this release can parse.
    pub async fn adapt(self, app: &App, method: &Method, path: &str, response: Response) -> Response {
        if !response.status().is_success() || response.extensions().get::<Relayed>().is_some() {
            return response;
        }
        let (plan, (mut parts, content)) = (self.plan(app), response.into_parts());
        let commit = if self == Self::First { "0d13ebb" } else { "ccbb41c" };
        parts
            .headers
            .insert(REDUCED_FOR, HeaderValue::from_static(commit));
        let content = match media_type(&parts.headers) {
            "application/json" => match plan.of_answer(method, path, parts.status) {
                Some(shape) => {
                    let Ok(full) = to_bytes(content, usize::MAX).await else {
                        return Problem::new(Code::Internal, "the response body could not be read in full")
                            .into_response();
                    };
                    parts.headers.remove(header::CONTENT_LENGTH);
                    let reduced = str::from_utf8(&full).ok().and_then(|json| shape.reduce(json));
                    Body::from(reduced.map_or(full, Bytes::from))
                }
                None => content,
            },
            "text/event-stream" => match plan.of_stream(path) {
                Some(shape) => Body::from_stream(
                    content
                        .into_data_stream()
                        .map_ok(|part| reduce_events(shape, part)),
                ),
                None => content,
            },
            _ => content,
        };
        Response::from_parts(parts, content)
    }

    /// The release of a call's client, if it is a strict one.
    pub fn of_call(call: &RequestContext) -> Option<Self> {
        call.parts.extensions.get().copied()
    }

    /// Completes the body of an update with what this release is not shown.
    ///
    /// `schema` names the body's type, and `current` finds the value that it replaces. Returns `None` if the body needs
    /// no change.
    ///
    /// # Errors
    /// Those of a linearizable read.
    pub async fn complete(
        self,
        app: &App,
        schema: &str,
        sent: &[u8],
        current: &(dyn Fn(&State) -> Option<Value> + Sync),
    ) -> Result<Option<Vec<u8>>, Problem> {
        let Some(shape) = self.plan(app).of_schema(schema) else {
            return Ok(None);
        };
        let view = Box::pin(app.view(&Params::default())).await?;
        let Some(full) = current(&view.state) else {
            return Ok(None);
        };
        let Some(reduced) = shape.reduce(&full.to_string()).filter(|_| !sent.is_empty()) else {
            return Ok(None);
        };
        let (reduced, mut edited): (Value, Value) = (body::parse(reduced.as_bytes())?, body::parse(sent)?);
        restore(&reduced, &full, &mut edited, StandIns::Restore);
        Ok(Some(edited.to_string().into_bytes()))
    }
}

fn media_type(headers: &HeaderMap) -> &str {
    let value = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    value
        .and_then(|value| value.split(';').next())
        .unwrap_or_default()
}

/// Reduces the data of server-sent events. Handlers write whole events into each part of a stream.
fn reduce_events(shape: &Shape, part: Bytes) -> Bytes {
    let Ok(text) = str::from_utf8(&part) else {
        return part;
    };
    let lines = text.split_inclusive('\n').map(|line| {
        let reduced = line.strip_prefix("data: ").and_then(|data| shape.reduce(data));
        reduced.map_or_else(|| line.to_owned(), |data| format!("data: {data}\n"))
    });
    lines.collect::<String>().into()
}
