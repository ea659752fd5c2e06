//! Connects to the port or the socket of a process in this container.

use std::{
    fs::File,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    os::{
        fd::AsRawFd,
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::PathBuf,
    time::Duration,
};

use nix::{
    fcntl::{self, OFlag},
    sys::stat::Mode,
};
use tokio::{
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_util::either::Either;

use super::{Endpoint, Proxy, owner};
use crate::{blocking, model::ProxyError};

/// The time limit for a connection. The manager waits longer.
const CONNECT: Duration = Duration::from_secs(3);

pub(crate) type Socket = Either<TcpStream, UnixStream>;

impl Proxy {
    /// Connects to a process at `port`. Without one, it tries the process's socket and then the port that the runner chose for it.
    pub(crate) async fn dial(&self, endpoint: &Endpoint, port: Option<u16>) -> Result<Socket, ProxyError> {
        if let Some(port) = port {
            return Ok(Either::Left(self.to_port_of(endpoint, port).await?));
        }
        let error = match to_socket(endpoint.socket.clone(), endpoint.user).await {
            Ok(socket) => return Ok(socket),
            Err(error) => error,
        };
        let Some(port) = endpoint
            .chosen_port
            .filter(|_| error.kind() == io::ErrorKind::NotFound)
        else {
            return Err(ProxyError::Unreachable(format!(
                "the agent has no `ports` and is not listening on `$QUORATE_LISTEN_SOCKET`: {error}"
            )));
        };
        self.to_port_of(endpoint, port).await.map(Either::Left).map_err(|_| {
            ProxyError::Unreachable(
                "the agent is listening neither on `$PORT` nor on `$QUORATE_LISTEN_SOCKET`; if it uses a fixed port, \
                 list that in `ports`"
                    .into(),
            )
        })
    }

    /// Connects to a port unless another agent listens there. A server of the container itself may stand in for an agent.
    async fn to_port_of(&self, endpoint: &Endpoint, port: u16) -> Result<TcpStream, ProxyError> {
        let stream = to_port(port).await?;
        let (Ok(server), Ok(client)) = (stream.peer_addr(), stream.local_addr()) else {
            return Err(ProxyError::Unreachable(format!(
                "the server on port {port} reset the connection"
            )));
        };
        let is_neighbour = |user: &u32| {
            ![0, endpoint.user].contains(user) && self.endpoints().values().any(|other| other.user == *user)
        };
        if owner::of(server, client).await.iter().any(is_neighbour) {
            return Err(ProxyError::Unreachable(format!(
                "another agent in the container listens on port {port}: list the port in that agent's `ports`, or use another port"
            )));
        }
        Ok(stream)
    }
}

/// Connects to 127.0.0.1, or else to ::1: a server that listens on `localhost` may have bound either.
pub(crate) async fn to_loopback(port: u16) -> std::io::Result<TcpStream> {
    match TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await {
        Ok(stream) => Ok(stream),
        Err(error) => TcpStream::connect((Ipv6Addr::LOCALHOST, port))
            .await
            .map_err(|_| error),
    }
}

pub(super) async fn to_port(port: u16) -> Result<TcpStream, ProxyError> {
    let connected = async {
        let stream = to_loopback(port).await?;
        stream.set_nodelay(true).map(|()| stream)
    };
    let connected = timeout(CONNECT, connected)
        .await
        .unwrap_or_else(|late| Err(late.into()));
    connected.map_err(|error| {
        ProxyError::Unreachable(format!(
            "cannot connect to port {port} on the container's loopback interface: {error}"
        ))
    })
}

/// The runner may be root, and the agent decides what is at the path. So the file is held first and looked at then, and the
/// connection is made to what is held: a link to the engine's socket is not followed, whenever it is put there.
async fn to_socket(path: PathBuf, user: u32) -> io::Result<Socket> {
    let held = blocking(move || {
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let held = File::from(fcntl::open(&path, flags, Mode::empty())?);
        let found = held.metadata()?;
        if !found.file_type().is_socket() || found.uid() != user {
            return Err(io::Error::other(
                "the path is not a socket owned by the agent's user",
            ));
        }
        Ok(held)
    })
    .await?;
    let connected = UnixStream::connect(format!("/proc/self/fd/{}", held.as_raw_fd()));
    Ok(Either::Right(timeout(CONNECT, connected).await??))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use nix::unistd::Uid;
    use tokio::net::UnixListener;

    use super::{super::prepare, *};

    #[tokio::test]
    async fn only_a_socket_of_the_agents_own_is_connected_to() {
        let (dir, me) = (tempfile::tempdir().unwrap(), Uid::effective().as_raw());
        let (path, other) = (
            PathBuf::from(prepare(dir.path(), None).unwrap().1),
            dir.path().join("engine.sock"),
        );
        let _engine = UnixListener::bind(&other).unwrap();
        assert!(to_socket(path.clone(), me).await.is_err());
        symlink(&other, &path).unwrap();
        assert!(UnixStream::connect(&path).await.is_ok());
        assert!(to_socket(path.clone(), me).await.is_err());
        fs::remove_file(&path).unwrap();
        fs::hard_link(&other, &path).unwrap();
        assert!(to_socket(path.clone(), me + 1).await.is_err());
        fs::remove_file(&path).unwrap();
        let _own = UnixListener::bind(&path).unwrap();
        to_socket(path, me).await.unwrap();
    }
}
