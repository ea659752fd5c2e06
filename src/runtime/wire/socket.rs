//! What a TCP connection needs that is to last.

use std::{io, os::fd::AsFd, time::Duration};

#[cfg(target_os = "linux")]
use nix::sys::socket::{setsockopt, sockopt::TcpUserTimeout};
use tokio::net::TcpStream;

/// For how long the system tries to bring bytes to the other side before it gives the connection up, also when this
/// process has closed it long ago. Without a bound it goes on for a quarter of an hour, and what was said before a network
/// broke arrives after all that was said since.
const UNDELIVERED: Duration = Duration::from_secs(10);

/// Sets a connection up that is to last: small frames go at once, and none arrives long after it was sent.
///
/// # Errors
/// When the connection is over already.
pub fn lasting(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    give_up_after(stream, UNDELIVERED)
}

/// Has the system give a connection up when the other side takes nothing for so long. Of a listener this holds for all
/// connections that it accepts.
///
/// # Errors
/// When the connection is over already.
#[cfg(target_os = "linux")]
pub fn give_up_after(socket: &impl AsFd, undelivered: Duration) -> io::Result<()> {
    let millis = u32::try_from(undelivered.as_millis()).unwrap_or(u32::MAX);
    setsockopt(socket, TcpUserTimeout, &millis).map_err(io::Error::from)
}

/// Only managers and runners need this timeout, and they run on Linux.
#[cfg(not(target_os = "linux"))]
pub fn give_up_after(_: &impl AsFd, _: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use nix::sys::socket::getsockopt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn what_can_not_be_delivered_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert_eq!(getsockopt(&stream, TcpUserTimeout).unwrap(), 0);
        lasting(&stream).unwrap();
        assert_eq!(getsockopt(&stream, TcpUserTimeout).unwrap(), 10_000);
        assert!(stream.nodelay().unwrap());
    }

    #[tokio::test]
    async fn accepted_connections_are_given_up_as_their_listener_says() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        give_up_after(&listener, Duration::from_secs(75)).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(getsockopt(&accepted, TcpUserTimeout).unwrap(), 75_000);
    }
}
