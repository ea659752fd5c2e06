//! The fields of OTLP's messages that Quorate uses. The numbers are those of `opentelemetry-proto`, version 1.
//!
//! Strings are declared as bytes, which have the same encoding, so that constants need no allocation. They must be UTF-8, or a
//! collector rejects the whole request. The requests for logs and for traces have the same envelope, so it is declared once.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::model::Timestamp;

/// `ExportLogsServiceRequest` or `ExportTraceServiceRequest`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub resources: Vec<ResourceRecords>,
}

/// `ResourceLogs` or `ResourceSpans`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ResourceRecords {
    #[prost(message, optional, tag = "1")]
    pub resource: Option<Resource>,
    /// One encoded [`ScopeRecords`], followed by its records.
    #[prost(bytes = "bytes", tag = "2")]
    pub scope_records: Bytes,
}

/// `ScopeLogs` or `ScopeSpans`, without the records.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ScopeRecords {
    #[prost(message, optional, tag = "1")]
    pub scope: Option<Scope>,
}

/// [`ScopeRecords`] with its records, which stay encoded.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ListedRecords {
    #[prost(message, optional, tag = "1")]
    pub scope: Option<Scope>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub records: Vec<Bytes>,
}

/// The key that precedes each record in [`ScopeRecords`]: field 2, with a length.
pub(super) const RECORD_KEY: u8 = (2 << 3) | 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Scope {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub version: String,
}

/// The labels of the source of some records.
#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<KeyValue>,
}

impl Resource {
    pub fn new(attributes: impl IntoIterator<Item = (String, String)>) -> Self {
        let pairs = attributes
            .into_iter()
            .map(|(key, value)| KeyValue::new(key, value));
        Self {
            attributes: pairs.collect(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

impl KeyValue {
    pub fn new(key: impl Into<Bytes>, value: impl Into<AnyValue>) -> Self {
        Self {
            key: key.into(),
            value: Some(value.into()),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3, 4")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Value {
    #[prost(bytes = "bytes", tag = "1")]
    Text(Bytes),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
    #[prost(double, tag = "4")]
    Double(f64),
}

impl From<Value> for AnyValue {
    fn from(value: Value) -> Self {
        Self { value: Some(value) }
    }
}

impl AnyValue {
    /// Text in which invalid UTF-8 is replaced. Valid text is not copied.
    pub fn lossy(text: &Bytes) -> Self {
        match str::from_utf8(text) {
            Ok(_) => Value::Text(text.clone()).into(),
            Err(_) => String::from_utf8_lossy(text).into_owned().into(),
        }
    }
}

impl From<&'static str> for AnyValue {
    fn from(text: &'static str) -> Self {
        Value::Text(text.into()).into()
    }
}

impl From<String> for AnyValue {
    fn from(text: String) -> Self {
        Value::Text(text.into()).into()
    }
}

impl From<bool> for AnyValue {
    fn from(value: bool) -> Self {
        Value::Bool(value).into()
    }
}

impl From<u64> for AnyValue {
    fn from(number: u64) -> Self {
        Value::Int(i64::try_from(number).unwrap_or(i64::MAX)).into()
    }
}

impl From<f64> for AnyValue {
    fn from(number: f64) -> Self {
        Value::Double(number).into()
    }
}

/// Values of `SeverityNumber`.
#[derive(Debug, Clone, Copy)]
pub enum Severity {
    Unspecified = 0,
    Info = 9,
    Warn = 13,
    Error = 17,
}

#[derive(Clone, PartialEq, Message)]
pub struct LogRecord {
    #[prost(fixed64, tag = "1")]
    pub time_unix_nano: u64,
    #[prost(int32, tag = "2")]
    pub severity_number: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub severity_text: Bytes,
    #[prost(message, optional, tag = "5")]
    pub body: Option<AnyValue>,
    #[prost(message, repeated, tag = "6")]
    pub attributes: Vec<KeyValue>,
    #[prost(bytes = "bytes", tag = "9")]
    pub trace_id: Bytes,
    #[prost(bytes = "bytes", tag = "10")]
    pub span_id: Bytes,
}

impl LogRecord {
    pub fn new(at: Timestamp, severity: Severity, body: AnyValue, attributes: Vec<KeyValue>) -> Self {
        let text = match severity {
            Severity::Unspecified => "",
            Severity::Info => "INFO",
            Severity::Warn => "WARN",
            Severity::Error => "ERROR",
        };
        Self {
            time_unix_nano: at.0.saturating_mul(1_000_000),
            severity_number: severity as i32,
            severity_text: text.into(),
            body: Some(body),
            attributes,
            trace_id: Bytes::new(),
            span_id: Bytes::new(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Span {
    #[prost(bytes = "bytes", tag = "1")]
    pub trace_id: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub span_id: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub parent_span_id: Bytes,
    #[prost(string, tag = "5")]
    pub name: String,
    #[prost(int32, tag = "6")]
    pub kind: i32,
    #[prost(fixed64, tag = "7")]
    pub start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    pub end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    pub attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    pub status: Option<SpanStatus>,
}

impl Span {
    /// The `kind` of a span that handles a request.
    pub const SERVER: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub struct SpanStatus {
    #[prost(int32, tag = "3")]
    code: i32,
}

impl SpanStatus {
    pub const ERROR: Self = Self { code: 2 };
}

/// The body of a successful response.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    pub partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct PartialSuccess {
    #[prost(uint64, tag = "1")]
    pub rejected: u64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// `google.rpc.Status`, the body of an error response.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ErrorResponse {
    #[prost(string, tag = "2")]
    pub message: String,
}
