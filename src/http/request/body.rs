//! Bodies. Those of requests are bounded in size and time, and errors in their JSON point at the place.

use std::time::Duration;

use axum::{
    body::{Body, BodyDataStream},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use serde::de::DeserializeOwned;
use tokio::{fs::File, io::AsyncReadExt, time::timeout};
use tokio_util::io::ReaderStream;

use super::right_form;
use crate::{
    Code, Problem,
    model::{unknown_field, unknown_variant},
    problem::abridge,
    quota::QuotaPermit,
};

/// A body up to this size is parsed or hashed in about a millisecond. Handle a larger one on another thread.
pub const SMALL_BYTES: usize = 64 << 10;

/// The characters that are kept at each end of a parser's message. The end has room for the expected fields.
const MESSAGE_ENDS: usize = 1500;

/// The same for an unknown word in that message.
const WORD_ENDS: usize = 40;

/// Whether a body is known to have at most [`SMALL_BYTES`].
pub fn is_small(body: &Body) -> bool {
    axum::body::HttpBody::size_hint(body)
        .upper()
        .is_some_and(|bytes| bytes <= SMALL_BYTES as u64)
}

fn too_large(limit: usize) -> Problem {
    Problem::new(
        Code::TooLarge,
        format!("the body is larger than {limit} bytes: send a smaller body"),
    )
    .with("limit", limit)
}

fn no_room() -> Problem {
    let detail = "this manager's request buffer limit, in total or for this token, is reached: try again";
    Problem::new(Code::NoRoom, detail)
}

/// Reads a body of at most `limit` bytes, all of which arrive `within` this time; a larger one is
/// refused before it is read whole. What has arrived takes `room`, which stays taken until that is dropped.
///
/// # Errors
/// `too_large`, `body_timeout`, `no_room`, `unsupported_media_type`, or `invalid_request` when it breaks off.
pub async fn read(
    headers: &HeaderMap,
    body: Body,
    limit: usize,
    within: Duration,
    room: &mut QuotaPermit,
) -> Result<Bytes, Problem> {
    expect_identity(headers)?;
    let told = headers.get(header::CONTENT_LENGTH).and_then(|l| l.to_str().ok());
    let told = told.and_then(|l| l.parse::<u64>().ok());
    if told.is_some_and(|told| told > limit as u64) {
        return Err(too_large(limit));
    }
    timeout(within, collect(body.into_data_stream(), limit, room))
        .await
        .map_err(|_| {
            Problem::new(
                Code::BodyTimeout,
                "timed out reading the request body: send the request again",
            )
        })?
}

/// Rejects a compressed body, which would be stored as it is and served later without its `Content-Encoding`.
///
/// # Errors
/// `unsupported_media_type`.
pub fn expect_identity(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(header::CONTENT_ENCODING).iter();
    if codings.all(|coding| coding.is_empty() || coding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Ok(());
    }
    let detail = "`Content-Encoding` is not supported: send the body uncompressed, or omit the header to store these bytes";
    Err(Problem::new(Code::UnsupportedMediaType, detail))
}

async fn collect(mut chunks: BodyDataStream, limit: usize, room: &mut QuotaPermit) -> Result<Bytes, Problem> {
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    while let Some(chunk) = chunks.next().await {
        let chunk =
            chunk.map_err(|_| Problem::new(Code::InvalidRequest, "the request body is incomplete"))?;
        if first.len() + all.len() + chunk.len() > limit {
            return Err(too_large(limit));
        }
        if !room.take(chunk.len() as u64) {
            return Err(no_room());
        }
        // A body usually is one chunk, which is then taken as it is.
        if first.is_empty() && all.is_empty() {
            first = chunk;
        } else {
            if all.is_empty() {
                all.extend_from_slice(&std::mem::take(&mut first));
            }
            all.extend_from_slice(&chunk);
        }
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

/// An answer with the next `bytes` of a file, which are read as they are taken.
pub fn of_file(file: File, bytes: u64) -> Response {
    of_stream(ReaderStream::with_capacity(file.take(bytes), 64 << 10), bytes)
}

/// A binary response whose `bytes` come from a stream.
pub fn of_stream(
    stream: impl futures::Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    bytes: u64,
) -> Response {
    let headers = [
        (
            header::CONTENT_TYPE,
            HeaderValue::from_static("application/octet-stream"),
        ),
        (header::CONTENT_LENGTH, bytes.into()),
    ];
    (headers, Body::from_stream(stream)).into_response()
}

/// Whether the body is said to be JSON.
fn is_json(headers: &HeaderMap) -> bool {
    let given = headers.get(header::CONTENT_TYPE).and_then(|t| t.to_str().ok());
    let essence = given
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim();
    essence.eq_ignore_ascii_case("application/json")
}

/// Checks the content type of a JSON body, so that a wrong one is refused before the body is read.
///
/// # Errors
/// `unsupported_media_type`.
pub fn expect_json(headers: &HeaderMap) -> Result<(), Problem> {
    if is_json(headers) {
        return Ok(());
    }
    Err(Problem::new(
        Code::UnsupportedMediaType,
        "this endpoint requires JSON: send the body with `Content-Type: application/json`",
    ))
}

/// Reads a value out of JSON.
///
/// # Errors
/// `malformed_json`, `unknown_field` (with the nearest known one) or `invalid_field` (with the right form), with the line and column.
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(json).map_err(|error| invalid_json(json, &error))
}

fn invalid_json(json: &[u8], error: &serde_json::Error) -> Problem {
    // Serde quotes the offending name or value in full.
    let mut message = abridge(&error.to_string(), MESSAGE_ENDS);
    if let Some((word, _)) = unknown_field(&message).or_else(|| unknown_variant(&message)) {
        message = message.replacen(word, &abridge(word, WORD_ENDS), 1);
    }
    let (code, detail) = match (error.classify(), unknown_field(&message)) {
        (serde_json::error::Category::Data, Some((_, Some(near)))) => {
            (Code::UnknownField, format!("{message}; did you mean `{near}`?"))
        }
        (serde_json::error::Category::Data, Some((_, None))) => (Code::UnknownField, message),
        (serde_json::error::Category::Data, None) => match unknown_variant(&message) {
            Some((_, Some(near))) => (Code::InvalidField, format!("{message}; did you mean `{near}`?")),
            _ => (Code::InvalidField, right_form::explain(json, error, message)),
        },
        _ => (Code::MalformedJson, message),
    };
    Problem::new(code, detail)
        .with("line", error.line())
        .with("column", error.column())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{AgentSpec, Role, TokenId},
        quota::Quota,
    };

    #[test]
    fn json_errors_point_at_the_place() {
        let code = |json: &str| parse::<AgentSpec>(json.as_bytes()).unwrap_err().code();
        assert_eq!(code("{"), Code::MalformedJson);
        assert_eq!(code(""), Code::MalformedJson);
        assert_eq!(code(r#"{"name":"a","comand":"x"}"#), Code::UnknownField);
        assert_eq!(code(r#"{"name":"A","command":"x"}"#), Code::InvalidField);
        assert_eq!(code(r#"{"command":"x"}"#), Code::InvalidField);
        assert_eq!(code(r#"{"name":"a","command":"x"} x"#), Code::MalformedJson);
        assert!(parse::<AgentSpec>(br#"{"name":"a","command":"x"}"#).is_ok());
    }

    #[test]
    fn only_json_is_json() {
        for (value, expected) in [
            ("application/json", true),
            ("Application/JSON; charset=utf-8", true),
            ("text/plain", false),
            ("", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, value.parse().unwrap());
            assert_eq!(expect_json(&headers).is_ok(), expected, "{value}");
        }
        assert!(expect_json(&HeaderMap::new()).is_err());
    }

    #[tokio::test]
    async fn bodies_over_the_limit_are_refused_without_reading_them_whole() {
        use std::sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        };
        let within = Duration::from_secs(60);
        let quota = Quota::new(1 << 20);
        let room = &mut quota.share(TokenId(1), Role::Admin);
        let read_chunks = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read_chunks);
        let endless = futures::stream::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(Bytes::from_static(&[0; 1024]))
        });
        let error = read(
            &HeaderMap::new(),
            Body::from_stream(endless),
            10 * 1024,
            within,
            room,
        )
        .await
        .unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
        assert_eq!(read_chunks.load(Ordering::Relaxed), 11);

        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_LENGTH, 20.into());
        let never = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        assert_eq!(
            read(&headers, never, 10, within, room).await.unwrap_err().code(),
            Code::TooLarge
        );
        let never = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let late = read(&HeaderMap::new(), never, 10, Duration::from_millis(1), room).await;
        assert_eq!(late.unwrap_err().code(), Code::BodyTimeout);
        let parts = futures::stream::iter(["ab", "", "cd"].map(|p| Ok::<_, std::io::Error>(Bytes::from(p))));
        assert_eq!(
            read(&HeaderMap::new(), Body::from_stream(parts), 4, within, room)
                .await
                .unwrap(),
            "abcd"
        );
    }

    /// Ten thousand clients could each send a megabyte, and have the manager hold it.
    #[tokio::test]
    async fn bodies_take_room_as_they_arrive_and_there_is_no_more_than_so_much() {
        let (quota, within) = (Quota::new(4096), Duration::from_secs(60));
        let of = |token| quota.share(TokenId(token), Role::Admin);
        let read = async |size: usize, room: &mut QuotaPermit| {
            read(&HeaderMap::new(), Body::from(vec![0; size]), 4096, within, room).await
        };
        let (mut first, mut second) = (of(1), of(2));
        assert!(read(2048, &mut first).await.is_ok() && read(2000, &mut second).await.is_ok());
        assert_eq!(read(100, &mut of(3)).await.unwrap_err().code(), Code::NoRoom);
        drop(first);
        assert!(read(100, &mut of(3)).await.is_ok());
    }

    #[test]
    fn huge_names_and_values_are_not_echoed() {
        let (word, ticks) = ("x".repeat(500_000), "a`".repeat(250_000));
        for (member, code, most) in [
            (format!(r#""{word}":1"#), Code::UnknownField, MESSAGE_ENDS),
            (
                format!(r#""{ticks}":1"#),
                Code::UnknownField,
                2 * MESSAGE_ENDS + 100,
            ),
            (
                format!(r#""replicas":"{word}""#),
                Code::InvalidField,
                2 * MESSAGE_ENDS + 200,
            ),
        ] {
            let problem = parse::<AgentSpec>(format!("{{{member}}}").as_bytes()).unwrap_err();
            let json = problem.json();
            let detail = json["detail"].as_str().unwrap();
            assert!(detail.len() < most, "{} bytes", detail.len());
            assert!(problem.is(code) && detail.contains("expected"), "{detail}");
        }
    }
}
