//! The access log and the span of each request, and the propagation of its trace (W3C Trace Context).
//!
//! A request is recorded when its response has ended or its caller has left. A record has no header, query or body, because
//! any of them may hold a secret.

use std::{
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode},
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tracing::Level;

use crate::{
    gateway::{Call, Gateway, forward::AnsweredBy, health, listener::SharedVisitor, site},
    model::{Name, TelemetrySignal, hub::is_traceparent},
    otlp::{KeyValue, LogRecord, Queue, Severity, Span, SpanStatus},
};

const MAX_PATH: usize = 256;

/// The prefixes of API, browser and join tokens, of invitations, and of sign-in codes.
const SECRET_PREFIXES: [&str; 5] = ["qat_", "qbt_", "qjt_", "qit_", "qsc_"];

/// Any other method is recorded as `_OTHER`, so that callers cannot make up span names.
const METHODS: [&str; 9] = [
    "GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "CONNECT", "TRACE",
];

/// The records that the gateway hands to the manager's exporters.
#[derive(Debug)]
pub struct CallExport {
    pub access: Queue,
    pub spans: Queue,
    /// The share of new traces that are recorded.
    pub sample_percent: AtomicU32,
}

impl Default for CallExport {
    fn default() -> Self {
        Self {
            access: Queue::new(TelemetrySignal::Access),
            spans: Queue::new(TelemetrySignal::Traces),
            sample_percent: AtomicU32::new(100),
        }
    }
}

/// The value of a `traceparent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TraceContext {
    trace: u128,
    span: u64,
    is_sampled: bool,
}

impl TraceContext {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let mut all = headers.get_all("traceparent").iter();
        let text = all.next()?.to_str().ok()?;
        if all.next().is_some() || !is_traceparent(text) || text.starts_with("ff") {
            return None;
        }
        let context = Self {
            trace: u128::from_str_radix(&text[3..35], 16).ok()?,
            span: u64::from_str_radix(&text[36..52], 16).ok()?,
            is_sampled: u8::from_str_radix(&text[53..], 16).ok()? & 1 == 1,
        };
        (context.trace != 0 && context.span != 0).then_some(context)
    }

    /// Starts the gateway's span, and makes it the parent of whatever the agent does.
    fn start(parent: Option<Self>, sample_percent: u32, headers: &mut HeaderMap) -> Self {
        let span = rand::random_range(1..=u64::MAX);
        let own = match parent {
            Some(parent) => Self { span, ..parent },
            None => {
                headers.remove("tracestate");
                Self {
                    trace: rand::random_range(1..=u128::MAX),
                    span,
                    is_sampled: rand::random_range(0..100) < sample_percent,
                }
            }
        };
        let text = format!("00-{:032x}-{span:016x}-0{}", own.trace, u8::from(own.is_sampled));
        if let Ok(value) = HeaderValue::try_from(text) {
            headers.insert("traceparent", value);
        }
        own
    }

    fn trace_id(self) -> Bytes {
        Bytes::copy_from_slice(&self.trace.to_be_bytes())
    }

    fn span_id(self) -> Bytes {
        Bytes::copy_from_slice(&self.span.to_be_bytes())
    }
}

/// The names of the agent and of the caller, once a request is authorized.
#[derive(Debug, Clone, Default)]
struct Parties(Arc<OnceLock<(Name, Option<String>)>>);

/// One request. Dropping it writes its records.
pub(in crate::gateway) struct Entry {
    export: Arc<CallExport>,
    started: SystemTime,
    began: Instant,
    method: &'static str,
    path: String,
    client: IpAddr,
    parties: Parties,
    parent: Option<TraceContext>,
    own: Option<TraceContext>,
    status: Option<StatusCode>,
    replica: Option<u32>,
    response_bytes: u64,
    is_cut_off: bool,
}

impl Entry {
    /// Returns `None` if nothing would record the request.
    pub fn begin(gateway: &Gateway, request: &mut Request) -> Option<Box<Self>> {
        let export = &gateway.deps.export;
        let is_wanted = export.access.is_on()
            || export.spans.is_on()
            || tracing::enabled!(target: "access", Level::DEBUG);
        if !is_wanted || request.uri().path() == health::PATH {
            return None;
        }
        let source = request.extensions().get::<SharedVisitor>()?.0.source;
        let (parent, parties) = (TraceContext::of(request.headers()), Parties::default());
        let percent = export.sample_percent.load(Ordering::Relaxed);
        let own = export
            .spans
            .is_on()
            .then(|| TraceContext::start(parent, percent, request.headers_mut()));
        request.extensions_mut().insert(parties.clone());
        let method = METHODS.into_iter().find(|one| *one == request.method().as_str());
        Some(Box::new(Self {
            export: export.clone(),
            started: SystemTime::now(),
            began: Instant::now(),
            method: method.unwrap_or("_OTHER"),
            path: redacted(request.uri().path()),
            client: site::client_address(request, source, &gateway.settings.trusted_proxies),
            parties,
            parent,
            own,
            status: None,
            replica: None,
            response_bytes: 0,
            is_cut_off: false,
        }))
    }

    /// Adds the agent and the caller to the entry of a request.
    pub fn identify(call: &Call, request: &Request) {
        if let Some(Parties(parties)) = request.extensions().get::<Parties>() {
            parties.get_or_init(|| (call.agent.spec.name.clone(), call.caller.label()));
        }
    }

    /// Keeps the entry open until the response's body has ended.
    pub fn attach(entry: Option<Box<Self>>, response: Response) -> Response {
        let Some(mut entry) = entry else { return response };
        entry.status = Some(response.status());
        entry.replica = response.extensions().get::<AnsweredBy>().map(|by| by.0);
        response.map(|body| Body::new(Counted { body, entry }))
    }

    fn agent(&self) -> Option<&str> {
        self.parties.0.get().map(|(agent, _)| agent.as_str())
    }

    fn caller(&self) -> Option<&str> {
        self.parties.0.get()?.1.as_deref()
    }

    /// A 4xx status is the caller's error, not the server's.
    fn error(&self) -> Option<&str> {
        match &self.status {
            None => Some("cancelled"),
            Some(status) if status.is_server_error() => Some(status.as_str()),
            Some(_) => self.is_cut_off.then_some("cut_off"),
        }
    }

    /// The names follow OpenTelemetry's semantic conventions for HTTP servers.
    fn attributes(&self) -> Vec<KeyValue> {
        let text = |key: &'static str, value: Option<&str>| Some(KeyValue::new(key, value?.to_owned()));
        let number = |key: &'static str, value: Option<u64>| Some(KeyValue::new(key, value?));
        let status = self.status.map(|status| u64::from(status.as_u16()));
        let all = [
            Some(KeyValue::new("http.request.method", self.method)),
            text("url.path", Some(self.path.as_str())),
            Some(KeyValue::new("client.address", self.client.to_string())),
            number("http.response.status_code", status),
            number("http.response.body.size", Some(self.response_bytes)),
            text("error.type", self.error()),
            text("quorate.agent", self.agent()),
            text(
                "quorate.replica",
                self.replica.map(|one| one.to_string()).as_deref(),
            ),
            text("quorate.caller", self.caller()),
        ];
        all.into_iter().flatten().collect()
    }

    fn span(&self, own: TraceContext, took: Duration) -> Span {
        let start = self.started.duration_since(UNIX_EPOCH).unwrap_or_default();
        let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Span {
            trace_id: own.trace_id(),
            span_id: own.span_id(),
            parent_span_id: self.parent.map(TraceContext::span_id).unwrap_or_default(),
            name: match self.agent() {
                Some(agent) => format!("{} {agent}", self.method),
                None => self.method.to_owned(),
            },
            kind: Span::SERVER,
            start_time_unix_nano: nanos(start),
            end_time_unix_nano: nanos(start + took),
            attributes: self.attributes(),
            status: self.error().map(|_| SpanStatus::ERROR),
        }
    }

    fn log_record(&self, took: Duration) -> LogRecord {
        let mut attributes = self.attributes();
        attributes.push(KeyValue::new("http.server.request.duration", took.as_secs_f64()));
        let status = self.status.as_ref().map_or("-", StatusCode::as_str);
        let body = format!("{} {} {status}", self.method, self.path);
        let severity = self.error().map_or(Severity::Info, |_| Severity::Error);
        let context = self.own.or(self.parent);
        LogRecord {
            trace_id: context.map(TraceContext::trace_id).unwrap_or_default(),
            span_id: context.map(TraceContext::span_id).unwrap_or_default(),
            ..LogRecord::new(self.started.into(), severity, body.into(), attributes)
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        tracing::debug!(
            target: "access",
            agent = self.agent(),
            replica = self.replica,
            caller = self.caller(),
            client = %self.client,
            method = self.method,
            path = %self.path,
            status = self.status.map(|status| status.as_u16()),
            error = self.error(),
            bytes = self.response_bytes,
            seconds = took.as_secs_f64(),
            trace = self.own.or(self.parent).map(|context| format!("{:032x}", context.trace)),
            "a request has ended"
        );
        if self.export.access.is_on() {
            self.export.access.push(&self.log_record(took));
        }
        if let Some(own) = self.own.filter(|own| own.is_sampled && self.export.spans.is_on()) {
            self.export.spans.push(&self.span(own, took));
        }
    }
}

/// The start of a path, without any segment that contains a token of the cluster.
fn redacted(path: &str) -> String {
    let mut shown = String::new();
    for segment in path.split_inclusive('/') {
        if SECRET_PREFIXES.iter().any(|prefix| segment.contains(prefix)) {
            shown.push_str("REDACTED");
            shown.extend(segment.ends_with('/').then_some('/'));
        } else {
            let room = MAX_PATH - shown.len();
            shown.extend(segment.chars().take(room));
        }
        if shown.len() >= MAX_PATH {
            break;
        }
    }
    while shown.len() > MAX_PATH {
        shown.pop();
    }
    shown
}

/// A response body that counts its bytes.
struct Counted {
    body: Body,
    entry: Box<Entry>,
}

impl HttpBody for Counted {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => self.entry.response_bytes += frame.data_ref().map_or(0, Bytes::len) as u64,
            Some(Err(_)) => self.entry.is_cut_off = true,
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
