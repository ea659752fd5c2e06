//! Tells the protocol of a new connection from its first bytes.

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::{Code, Problem};

/// Whether a plain connection begins as only HTTP/2 does (RFC 9113, section 3.4): by prior knowledge, for
/// there is no ALPN. What is looked at stays in the stream. A client that sends the first three bytes one
/// by one is taken for HTTP/1.1, which refuses it.
pub(super) async fn begins_with_http2(stream: &TcpStream) -> std::io::Result<bool> {
    let mut first = [0; 3];
    let seen = stream.peek(&mut first).await?;
    Ok(first[..seen] == *b"PRI")
}

/// Whether a connection begins as a TLS handshake does (RFC 8446, section 5.1), and not with a letter, as HTTP. What is
/// looked at stays in the stream.
pub(super) async fn begins_with_tls(stream: &TcpStream) -> std::io::Result<bool> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    Ok(!first[0].is_ascii_uppercase())
}

/// Answers a client that speaks plain HTTP where TLS is spoken: a handshake that fails says nothing to it.
pub(super) async fn tell_of_tls(mut stream: TcpStream) -> std::io::Result<()> {
    // As a rule the whole request: what is left unread when a connection is closed takes the answer with it.
    let _ = stream.read(&mut [0; 8 << 10]).await?;
    let detail = "this port requires HTTPS: use `https://` instead of `http://`; nothing was changed";
    let body = Problem::new(Code::InvalidRequest, detail).json().to_string();
    let head = format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: application/problem+json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all((head + &body).as_bytes()).await?;
    stream.shutdown().await
}
