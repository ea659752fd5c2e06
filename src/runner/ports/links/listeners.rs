//! The loopback listeners of links, and the replica to which each of their connections belongs.
//!
//! Links with the same `local_port` share a listener, and the client's user decides between them. A connection from any other
//! user is reset, so a neighbour cannot use a replica's permission.

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::mpsc,
    time::sleep,
};

use crate::{
    agents::free_port,
    files::sync::Gate,
    model::{LINK_CONNECTIONS, Link},
    ports::sockets,
    wire::RelayedTcp,
};

/// The pause after `accept` has failed, as it does when no file can be opened.
const PAUSE: Duration = Duration::from_millis(100);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client's connection, and the gates of all processes that may have opened it.
pub(super) type Accepted = (RelayedTcp, Vec<Gate>);

/// The listeners of one runner, by port.
#[derive(Default)]
pub(crate) struct Listeners(Mutex<BTreeMap<u16, Weak<Listener>>>);

struct Listener {
    port: u16,
    ipv4: TcpListener,
    /// For clients that connect to `localhost`. A container may have no IPv6.
    ipv6: Option<TcpListener>,
    members: Mutex<Vec<Weak<Member>>>,
}

/// One link of one process.
pub(super) struct Member {
    listener: Arc<Listener>,
    pub link: Link,
    /// `None` if the program may change its user.
    user: Option<u32>,
    /// Set once the process is followed.
    pub gate: OnceLock<Gate>,
    queue: mpsc::Sender<Accepted>,
}

fn listen(socket: TcpSocket, address: std::net::SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(LINK_CONNECTIONS)
}

impl Listener {
    fn bind(port: u16) -> io::Result<Arc<Self>> {
        let ipv4 = listen(TcpSocket::new_v4()?, (Ipv4Addr::LOCALHOST, port).into())?;
        let ipv6 =
            match TcpSocket::new_v6().and_then(|socket| listen(socket, (Ipv6Addr::LOCALHOST, port).into())) {
                // The replica's clients could reach that other program instead.
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
                other => other.ok(),
            };
        let members = Mutex::default();
        Ok(Arc::new(Self {
            port,
            ipv4,
            ipv6,
            members,
        }))
    }

    fn members(&self) -> Vec<Arc<Member>> {
        let mut members = lock(&self.members);
        members.retain(|one| one.strong_count() > 0);
        members.iter().filter_map(Weak::upgrade).collect()
    }

    /// Queues a connection for its replica, or resets it.
    fn dispatch(&self, stream: TcpStream) -> Option<()> {
        let client = sockets::find(stream.peer_addr().ok()?, stream.local_addr().ok()?);
        let user = client
            .filter(|socket| socket.inode != 0)
            .map(|socket| socket.user);
        let stream = RelayedTcp::new(stream).ok()?;
        let mut owners = self.members();
        owners.retain(|one| one.user.is_none() || one.user == user);
        // Processes that share a user cannot be told apart, so the output waits for the saves of them all.
        let gates = owners.iter().filter_map(|one| one.gate.get().cloned()).collect();
        let owner = owners.iter().max_by_key(|one| one.gate.get().is_some())?;
        owner.queue.try_send((stream, gates)).ok()
    }
}

impl Listeners {
    /// Adds a link to the listener on `port`, or to a new one on a free port. It must be called in the runtime's context.
    ///
    /// # Errors
    /// If the port is taken.
    pub(super) fn join(
        &self,
        link: &Link,
        port: Option<u16>,
        user: Option<u32>,
    ) -> io::Result<(Arc<Member>, mpsc::Receiver<Accepted>)> {
        let mut all = lock(&self.0);
        all.retain(|_, listener| listener.strong_count() > 0);
        let listener = match port.and_then(|port| all.get(&port)?.upgrade()) {
            Some(shared) => shared,
            None => Listener::bind(port.map_or_else(free_port::find, Ok)?)?,
        };
        all.insert(listener.port, Arc::downgrade(&listener));
        let is_ambiguous = |other: &Arc<Member>| {
            other.user.zip(user).is_none_or(|(theirs, own)| theirs == own)
                && (&other.link.agent, other.link.port) != (&link.agent, link.port)
        };
        if listener.members().iter().any(is_ambiguous) {
            return Err(io::Error::other(
                "an agent with the same user has a link to another target there",
            ));
        }
        let (queue, accepted) = mpsc::channel(LINK_CONNECTIONS as usize);
        let member = Arc::new(Member {
            listener: listener.clone(),
            link: link.clone(),
            user,
            gate: OnceLock::new(),
            queue,
        });
        lock(&listener.members).push(Arc::downgrade(&member));
        Ok((member, accepted))
    }
}

impl Member {
    pub(super) fn port(&self) -> u16 {
        self.listener.port
    }

    /// Accepts connections for all members of its listener. It never returns.
    pub(super) async fn accept(&self) {
        let listener = &self.listener;
        let ipv6 = || async {
            match &listener.ipv6 {
                Some(ipv6) => ipv6.accept().await,
                None => pending().await,
            }
        };
        loop {
            let accepted = tokio::select! {
                accepted = listener.ipv4.accept() => accepted,
                accepted = ipv6() => accepted,
            };
            match accepted {
                Ok((stream, _)) => _ = listener.dispatch(stream),
                Err(_) => sleep(PAUSE).await,
            }
        }
    }
}
