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
pub struct RelayedTcp(TcpStream);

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
        let relayed = Self(stream);
        relayed.reset_on_close(true)?;
        Ok(relayed)
    }

    fn reset_on_close(&self, resets: bool) -> io::Result<()> {
        let linger = libc::linger {
            l_onoff: resets.into(),
            l_linger: 0,
        };
        Ok(setsockopt(&self.0, sockopt::Linger, &linger)?)
    }
}

impl AsyncRead for RelayedTcp {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for RelayedTcp {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.0).poll_shutdown(context))?;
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
}
