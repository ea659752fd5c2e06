//! WebSockets that each send a message, wait for its echo, and send the next one.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::{SinkExt, StreamExt, future::try_join_all};
use hyper::header::AUTHORIZATION;
use tokio::net::TcpStream;
use tokio_tungstenite::{
    WebSocketStream, client_async_with_config,
    tungstenite::{Message, client::IntoClientRequest, protocol::WebSocketConfig},
};

use super::stage::Route;

/// tungstenite clears its whole buffer before each read, and the default size would cost more than a small message does.
pub fn config() -> WebSocketConfig {
    WebSocketConfig::default().read_buffer_size(4 << 10)
}

async fn open(route: &Route, token: &str) -> Result<WebSocketStream<TcpStream>> {
    let mut request = route.url("ws").into_client_request()?;
    let credential = format!("Bearer {token}").parse()?;
    request.headers_mut().insert(AUTHORIZATION, credential);
    let stream = TcpStream::connect(route.address).await?;
    stream.set_nodelay(true)?;
    let opened = client_async_with_config(request, stream, Some(config())).await;
    Ok(opened
        .with_context(|| format!("no WebSocket through {}", route.name))?
        .0)
}

/// The round trips per second of all connections together. Fails if an echo is missing or wrong.
pub async fn rate(route: &Route, token: &str, connections: u32, duration: Duration) -> Result<f64> {
    let sockets = try_join_all((0..connections).map(|_| open(route, token))).await?;
    let message = Message::Binary(Bytes::from_static(&[b'x'; 100]));
    let began = Instant::now();
    let repeat = async |mut socket: WebSocketStream<TcpStream>| {
        let mut trips = 0;
        while began.elapsed() < duration {
            socket.send(message.clone()).await?;
            let echo = socket.next().await.context("the WebSocket was closed")??;
            ensure!(echo == message, "the echo differs from the message");
            trips += 1;
        }
        Ok(trips)
    };
    let trips: Vec<u32> = try_join_all(sockets.into_iter().map(repeat)).await?;
    Ok(f64::from(trips.iter().sum::<u32>()) / began.elapsed().as_secs_f64())
}
