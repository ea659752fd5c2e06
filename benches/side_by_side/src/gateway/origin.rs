//! The server behind the proxies. It answers from memory on one thread, so that the figures show the cost of the proxies.
//!
//! | request | response |
//! |---|---|
//! | `GET /` | 100 bytes |
//! | `GET /mb/N` | N MB |
//! | `POST`, with any path | the number of bytes in the request's body |
//! | a WebSocket, with any path | each message is sent back |

use std::{convert::Infallible, net::Ipv4Addr, sync::LazyLock};

use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, Either, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, Incoming},
    header::{CONNECTION, CONTENT_LENGTH, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE},
    server::conn::http1,
    service::service_fn,
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{handshake::derive_accept_key, protocol::Role},
};

use super::websocket;
use crate::files::random_mib;

pub const MB: usize = 1_000_000;

type Body = Either<Full<Bytes>, UnsyncBoxBody<Bytes, Infallible>>;

/// Run the server of the `gateway` benchmark
#[derive(Debug, Clone, Args)]
pub struct Options {
    port: u16,
}

pub async fn run(options: &Options) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond));
        tokio::spawn(connection.with_upgrades());
    }
}

async fn respond(mut request: Request<Incoming>) -> Result<Response<Body>> {
    static PART: LazyLock<Bytes> = LazyLock::new(|| Bytes::copy_from_slice(&random_mib()[..MB]));
    let whole = |bytes: Bytes| Either::Left(Full::new(bytes));
    if let Some(key) = request.headers().get(SEC_WEBSOCKET_KEY) {
        let response = Response::builder()
            .status(StatusCode::SWITCHING_PROTOCOLS)
            .header(CONNECTION, "upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_ACCEPT, derive_accept_key(key.as_bytes()));
        tokio::spawn(echo(hyper::upgrade::on(&mut request)));
        return Ok(response.body(whole(Bytes::new()))?);
    }
    if request.method() == Method::POST {
        let mut received = 0;
        while let Some(frame) = request.frame().await {
            received += frame?.data_ref().map_or(0, Bytes::len);
        }
        return Ok(Response::new(whole(received.to_string().into())));
    }
    let Some(count) = request.uri().path().strip_prefix("/mb/") else {
        return Ok(Response::new(whole(Bytes::from_static(&[b'x'; 100]))));
    };
    let count: usize = count.parse()?;
    let parts = stream::repeat_with(|| Ok(Frame::data(PART.clone()))).take(count);
    let response = Response::builder().header(CONTENT_LENGTH, count * MB);
    Ok(response.body(Either::Right(UnsyncBoxBody::new(StreamBody::new(parts))))?)
}

async fn echo(upgrade: OnUpgrade) -> Result<()> {
    let stream = TokioIo::new(upgrade.await?);
    let socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(websocket::config())).await;
    let (sink, messages) = socket.split();
    Ok(messages.forward(sink).await?)
}
