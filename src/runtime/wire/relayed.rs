//! A TCP connection whose bytes are relayed to another one.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use nix::{
    libc,
    sys::socket::{setsockopt, sockopt},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// A connection that is reset if it is dropped before `shutdown`, so that its peer cannot take a part of the data for the whole.
/// Keepalives end it about two minutes after its peer has vanished.
#[derive(Debug)]
pub struct RelayedTcp {
    stream: TcpStream,
    /// The kernel reports a reset only once. If a write gets it, later reads see a regular end.
    has_failed: bool,
}

impl RelayedTcp {
    /// # Errors
    /// If the connection has already failed.
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        setsockopt(&stream, sockopt::KeepAlive, &true)?;
        #[cfg(target_os = "linux")]
        {
            setsockopt(&stream, sockopt::TcpKeepIdle, &60)?;
            setsockopt(&stream, sockopt::TcpKeepInterval, &10)?;
            setsockopt(&stream, sockopt::TcpKeepCount, &6)?;
        }
        let relayed = Self {
            stream,
            has_failed: false,
        };
        relayed.reset_on_close(true)?;
        Ok(relayed)
    }

    fn reset_on_close(&self, resets: bool) -> io::Result<()> {
        let linger = libc::linger {
            l_onoff: resets.into(),
            l_linger: 0,
        };
        Ok(setsockopt(&self.stream, sockopt::Linger, &linger)?)
    }
}

impl AsyncRead for RelayedTcp {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if self.has_failed && buffer.remaining() == room {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RelayedTcp {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        // `EPIPE` means that the peer had ended its output in order.
        self.has_failed |= written
            .as_ref()
            .is_err_and(|error| error.kind() != io::ErrorKind::BrokenPipe);
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
        // A reset would discard what the kernel has not sent yet.
        Poll::Ready(self.reset_on_close(false))
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn only_a_shutdown_looks_like_the_end_of_the_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for shuts_down in [true, false] {
            let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let mut relayed = RelayedTcp::new(listener.accept().await.unwrap().0).unwrap();
            relayed.write_all(b"part").await.unwrap();
            if shuts_down {
                relayed.shutdown().await.unwrap();
            }
            drop(relayed);
            assert_eq!(peer.read_to_end(&mut Vec::new()).await.is_ok(), shuts_down);
        }
    }

    #[tokio::test]
    async fn a_reset_that_a_write_has_noticed_also_fails_the_reads() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut relayed = RelayedTcp::new(stream).unwrap();
        drop(RelayedTcp::new(listener.accept().await.unwrap().0).unwrap());
        while relayed.write_all(b"upload").await.is_ok() {}
        assert!(relayed.read_to_end(&mut Vec::new()).await.is_err());
    }
}
