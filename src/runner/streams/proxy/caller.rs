//! Counts a connection from the gateway as a call only until the gateway has closed its side.
//!
//! It does that when its own caller has gone. A server may keep such a connection open for ever, as Node does with an upgraded one,
//! and a stop must not wait for it.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection to a server. It drops `call` when its writing side is shut down.
pub(super) struct WhileCalled<S, C> {
    pub socket: S,
    pub call: Option<C>,
}

impl<S: AsyncRead + Unpin, C: Unpin> AsyncRead for WhileCalled<S, C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin, C: Unpin> AsyncWrite for WhileCalled<S, C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.call = None;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_call_ends_with_its_caller_while_the_server_keeps_its_side_open() {
        let (mut gateway, stream) = duplex(64);
        let (socket, mut server) = duplex(64);
        let call = Arc::new(());
        let target = WhileCalled {
            socket,
            call: Some(call.clone()),
        };
        tokio::spawn(crate::http::proxy::splice_for_gateway(stream, target));
        gateway.write_all(b"x").await.unwrap();
        server.read_u8().await.unwrap();
        assert_eq!(Arc::strong_count(&call), 2);
        gateway.shutdown().await.unwrap();
        server.read_u8().await.unwrap_err();
        assert_eq!(Arc::strong_count(&call), 1);
        server.write_all(b"y").await.unwrap();
        assert_eq!(gateway.read_u8().await.unwrap(), b'y');
    }
}
