//! Engine requests whose responses are decoded into Quorate's own types (see [`responses`](super::responses)).
//!
//! Every response is limited in bytes, and a list is also limited in elements. Any other response is read whole, so its limit is
//! small. A caller that retains data from a list's elements must limit that data too: a label takes dozens of times more bytes
//! in memory than on the wire.

use bollard::{BollardRequest, body_full, errors::Error};
use bytes::Bytes;
use data_encoding::BASE64;
use futures::stream::{self, BoxStream, StreamExt as _};
use hyper::{Method, Request, Response, body::Incoming};
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    error::{CallError, ResponseTooLarge},
    responses::{Event, FileStat},
    streaming::{Body, Element, Pieces},
    transport::{ANSWER, Destination, Meter},
};

/// The longest list, in bytes: of four thousand containers, each with four times what it takes.
const LIST: u64 = 16 << 20;

/// How much an engine may send without an event in it.
const EVENT: u64 = 1 << 20;

/// Of an error's words so many bytes are read, about.
const REFUSAL: usize = 16 << 10;

/// What an engine says when it does not do what it is asked for.
#[derive(Deserialize)]
struct Refusal {
    message: String,
}

/// A text as part of a query.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => escaped.push(byte.into()),
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped
}

/// Asks and reads the whole answer, which is one object of so many bytes at most.
pub(crate) async fn answer<T: DeserializeOwned>(
    way: &Destination,
    target: &str,
    most: u64,
) -> Result<T, CallError> {
    let mut body = Body::of(get(way, target, Meter::new(most)).await?);
    let mut answer = Vec::new();
    while let Some(part) = body.next().await {
        answer.extend_from_slice(&part?);
    }
    Ok(serde_json::from_slice(&answer)?)
}

/// Asks what is at a path in a container, which the head of the answer says.
pub(super) async fn stat(way: &Destination, target: &str) -> Result<FileStat, CallError> {
    let response = send(way, Method::HEAD, target, Meter::new(ANSWER)).await?;
    let told = response.headers().get("x-docker-container-path-stat");
    let told = told.and_then(|told| BASE64.decode(told.as_bytes()).ok());
    let told =
        told.ok_or_else(|| CallError::Nonsense("the response has no valid path stat header".into()))?;
    Ok(serde_json::from_slice(&told)?)
}

/// Asks for a list and has `take` take each of its elements, of which there may be so many, until it refuses one.
pub(crate) async fn each<T: DeserializeOwned>(
    way: &Destination,
    target: &str,
    most: usize,
    mut take: impl FnMut(T) -> Result<(), ResponseTooLarge>,
) -> Result<(), CallError> {
    let mut pieces = Pieces::of(get(way, target, Meter::new(LIST)).await?);
    let no_list = || CallError::Nonsense("the response is not a list, or is truncated".into());
    let (before, _) = pieces.up_to(|byte| byte == b'[').await?.ok_or_else(no_list)?;
    if !is_blank(&before) {
        return Err(no_list());
    }
    for count in 0.. {
        let mut element = Element::default();
        let (text, end) = pieces
            .up_to(|byte| element.ends(byte))
            .await?
            .ok_or_else(no_list)?;
        let last = end == b']';
        if last && count == 0 && is_blank(&text) {
            break;
        }
        if count == most {
            return Err(ResponseTooLarge::Things(most).into());
        }
        take(serde_json::from_slice(&text)?)?;
        if last {
            break;
        }
    }
    Ok(())
}

fn is_blank(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_whitespace)
}

/// Events from now on, one a line, until the stream ends or makes no sense any more.
pub(crate) fn events(way: Destination, target: String) -> BoxStream<'static, Result<Event, CallError>> {
    let meter = Meter::new(EVENT);
    let opened = async move {
        match get(&way, &target, meter.clone()).await {
            Ok(response) => lines(Pieces::of(response), meter).left_stream(),
            Err(error) => stream::iter([Err(error)]).right_stream(),
        }
    };
    stream::once(opened).flatten().boxed()
}

fn lines(pieces: Pieces, meter: Meter) -> impl futures::Stream<Item = Result<Event, CallError>> {
    stream::unfold((pieces, meter), |(mut pieces, meter)| async move {
        let line = loop {
            match pieces.up_to(|byte| byte == b'\n').await {
                Ok(Some((line, _))) if is_blank(&line) => {}
                Ok(Some((line, _))) => break serde_json::from_slice(&line).map_err(CallError::from),
                Ok(None) => return None,
                Err(error) => break Err(error),
            }
        };
        meter.refill();
        Some((line, (pieces, meter)))
    })
}

/// Whether the engine responds. A proxy may deny a ping, and reports an unreachable engine with a server error.
pub(super) async fn responds(way: &Destination) -> bool {
    match get(way, "/_ping", Meter::new(ANSWER)).await {
        Ok(_) => true,
        Err(error) => error.status().is_some_and(|status| status < 500),
    }
}

async fn get(way: &Destination, target: &str, meter: Meter) -> Result<Response<Incoming>, CallError> {
    send(way, Method::GET, target, meter).await
}

async fn send(
    way: &Destination,
    method: Method,
    target: &str,
    meter: Meter,
) -> Result<Response<Incoming>, CallError> {
    let request: BollardRequest = Request::builder()
        .method(method)
        .uri(target)
        .body(body_full(Bytes::new()))
        .map_err(Error::from)?;
    let response = way.clone().send(meter, request).await?;
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status().as_u16();
    let (mut body, mut said) = (Body::of(response), Vec::new());
    while let Some(Ok(part)) = body.next().await
        && said.len() < REFUSAL
    {
        said.extend_from_slice(&part);
    }
    let words = match serde_json::from_slice(&said) {
        Ok(Refusal { message }) => message,
        Err(_) => String::from_utf8_lossy(&said).into_owned(),
    };
    Err(CallError::Refused { status, words })
}
