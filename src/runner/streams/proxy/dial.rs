//! Connects to the port or the socket of a process in this container.

use std::{
    fs::File,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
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
    net::{TcpSocket, TcpStream, UnixStream},
    time::timeout,
};
use tokio_util::either::Either;

use super::{Endpoint, Proxy};
use crate::{blocking, interfaces, model::ProxyError, ports::sockets};

/// The time limit for a connection. The manager waits longer.
const CONNECT: Duration = Duration::from_secs(3);

/// A server that listens on `localhost` may have bound either.
const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

pub(crate) type Socket = Either<TcpStream, UnixStream>;

/// The address from which a server sees a connection arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Loopback,
    /// For raw TCP from others. PostgreSQL's image and Redis trust loopback addresses without a password.
    Container,
}

#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("cannot connect to port {0} on the container's loopback interface: {1}")]
    Refused(u16, io::Error),
    #[error(
        "another agent in the container listens on port {0}: list the port in that agent's `ports`, or use another port"
    )]
    Neighbour(u16),
    #[error(
        "a program that the agent has not started listens on port {0}: use another port, or set `any_listener`"
    )]
    Foreign(u16),
    #[error(
        "the container has only loopback addresses, from which a server might trust the connection without a password"
    )]
    NoAddress,
    #[error(
        "the agent listens only on `[::1]:{0}`, and its container has no other IPv6 address to connect from: listen on 127.0.0.1"
    )]
    OnlyIpv6(u16),
}

impl From<DialError> for ProxyError {
    fn from(error: DialError) -> Self {
        Self::Unreachable(error.to_string())
    }
}

impl Proxy {
    /// Connects to a process at `port`. Without one, it tries the process's socket and then the port that the runner chose for it.
    pub(crate) async fn dial(
        &self,
        endpoint: &Endpoint,
        port: Option<u16>,
        source: Source,
    ) -> Result<Socket, ProxyError> {
        if let Some(port) = port {
            return Ok(Either::Left(self.to_port_of(endpoint, port, source).await?));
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
        match self.to_port_of(endpoint, port, source).await {
            Err(DialError::Refused(..)) => Err(ProxyError::Unreachable(
                "the agent is listening neither on `$PORT` nor on `$QUORATE_LISTEN_SOCKET`; if it uses a fixed port, \
                 list that in `ports`"
                    .into(),
            )),
            other => Ok(Either::Left(other?)),
        }
    }

    /// Connects to a process's listener on a port, and records whether another program has that port.
    async fn to_port_of(
        &self,
        endpoint: &Endpoint,
        port: u16,
        source: Source,
    ) -> Result<TcpStream, DialError> {
        let connected = self.to_listener(endpoint, port, source).await;
        if endpoint.ownership.ports.contains(&port) {
            let is_foreign =
                |error: &&DialError| matches!(error, DialError::Foreign(_) | DialError::Neighbour(_));
            let why = connected
                .as_ref()
                .err()
                .filter(is_foreign)
                .map(ToString::to_string);
            endpoint
                .foreign_listener
                .send_if_modified(|known| std::mem::replace(known, why.clone()) != why);
        }
        connected
    }

    /// Tries the loopback addresses, and then the others on which the process listens.
    async fn to_listener(
        &self,
        endpoint: &Endpoint,
        port: u16,
        source: Source,
    ) -> Result<TcpStream, DialError> {
        let mut failure = None;
        let attempt = async |ip: IpAddr, failure: &mut Option<DialError>| {
            let connected = connect(SocketAddr::new(ip, port), source).await;
            let checked =
                connected.and_then(|stream| self.check_server(endpoint, port, &stream).map(|()| stream));
            // The first failure is the best explanation, unless a later one has found a server.
            checked.map_err(|error| match (&*failure, &error) {
                (None, _) | (Some(DialError::Refused(..)), DialError::Foreign(_)) => *failure = Some(error),
                _ => {}
            })
        };
        for ip in LOOPBACK {
            if let Ok(stream) = attempt(ip, &mut failure).await {
                return Ok(stream);
            }
        }
        let listeners = sockets::listeners(port);
        let own = listeners.iter().filter(|one| endpoint.ownership.owns(one));
        for ip in Vec::from_iter(own.map(|one| one.address.ip())) {
            if !ip.is_unspecified()
                && !LOOPBACK.contains(&ip)
                && let Ok(stream) = attempt(ip, &mut failure).await
            {
                return Ok(stream);
            }
        }
        if source == Source::Container && listeners.iter().any(|one| one.address.ip() == LOOPBACK[1]) {
            failure.take_if(|error| matches!(error, DialError::Refused(..)));
            return Err(failure.unwrap_or(DialError::OnlyIpv6(port)));
        }
        Err(failure.unwrap_or(DialError::Foreign(port)))
    }

    /// Checks who has accepted a connection, before anything is sent.
    ///
    /// Both the listener and its end of the connection are looked up, in this order. Older kernels report a connection as root's
    /// until it is accepted, and after that the listener may be closed.
    fn check_server(&self, endpoint: &Endpoint, port: u16, stream: &TcpStream) -> Result<(), DialError> {
        let refused = |error| DialError::Refused(port, error);
        let server = stream.peer_addr().map_err(refused)?;
        let client = stream.local_addr().map_err(refused)?;
        let listener = sockets::find(server, SocketAddr::new(client.ip(), 0));
        let accepted = sockets::find(server, client).filter(|one| one.inode != 0);
        let is_neighbour = |socket: &sockets::Socket| {
            ![0, endpoint.user].contains(&socket.user)
                && self.endpoints().values().any(|other| other.user == socket.user)
        };
        let mut found = listener.iter().chain(&accepted);
        if found.clone().any(is_neighbour) {
            return Err(DialError::Neighbour(port));
        }
        let ownership = &endpoint.ownership;
        if ownership.ports.contains(&port) && !found.next().is_some_and(|socket| ownership.owns(socket)) {
            return Err(DialError::Foreign(port));
        }
        Ok(())
    }
}

async fn connect(server: SocketAddr, source: Source) -> Result<TcpStream, DialError> {
    let own = match source {
        Source::Loopback => None,
        Source::Container => Some(interfaces::any_address(server.is_ipv6()).ok_or(DialError::NoAddress)?),
    };
    let connected = async {
        let socket = if server.is_ipv6() {
            TcpSocket::new_v6()?
        } else {
            TcpSocket::new_v4()?
        };
        own.map_or(Ok(()), |ip| socket.bind(SocketAddr::new(ip, 0)))?;
        let stream = timeout(CONNECT, socket.connect(server)).await??;
        stream.set_nodelay(true).map(|()| stream)
    };
    connected
        .await
        .map_err(|error| DialError::Refused(server.port(), error))
}

/// Connects to any server on a port of the container's loopback interface.
pub(crate) async fn to_port(port: u16) -> Result<TcpStream, ProxyError> {
    let [first, second] = LOOPBACK.map(|ip| SocketAddr::new(ip, port));
    match connect(first, Source::Loopback).await {
        Ok(stream) => Ok(stream),
        Err(error) => connect(second, Source::Loopback).await.map_err(|_| error.into()),
    }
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
