//! The loopback listeners of links, and the replica to which each of their connections belongs.
//!
//! Links with the same `local_port` share a listener, and the client's user decides between them. A connection from any other
//! user is reset, so a neighbour cannot use a replica's permission.
//!
//! A client may write and close before its connection is accepted, and the kernel then no longer knows its user. The firewall has
//! refused other users by then, so such a connection is carried if all links on the port are equivalent.

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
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
    model::{LINK_CONNECTIONS, Link, Name, name_prefix},
    ports::{
        firewall::{Firewall, LinkRule},
        sockets,
    },
    wire::RelayedTcp,
};

/// The pause after `accept` has failed, as it does when no file can be opened.
const PAUSE: Duration = Duration::from_millis(100);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client's connection, and all links through which it may have been opened.
pub(super) type Accepted = (RelayedTcp, Vec<Weak<Member>>);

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
    /// The agent that has the link.
    from: Name,
    _rule: Option<Arc<LinkRule>>,
    /// `None` if the program may change its user.
    user: Option<u32>,
    /// Set once the process is followed.
    pub gate: OnceLock<Gate>,
    queue: mpsc::Sender<Accepted>,
}

fn bind(socket: TcpSocket, address: SocketAddr) -> io::Result<TcpSocket> {
    socket.set_reuseaddr(true)?;
    socket.bind(address).map(|()| socket)
}

impl Listener {
    /// It calls `guard` once it has the port, and before any client can connect.
    fn open<T>(port: u16, guard: impl FnOnce() -> io::Result<T>) -> io::Result<(Arc<Self>, T)> {
        let ipv4 = bind(TcpSocket::new_v4()?, (Ipv4Addr::LOCALHOST, port).into())?;
        let ipv6 = TcpSocket::new_v6().and_then(|socket| bind(socket, (Ipv6Addr::LOCALHOST, port).into()));
        let ipv6 = match ipv6 {
            // The replica's clients could reach that other program instead.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            other => other.ok(),
        };
        let guard = guard()?;
        let listener = Self {
            port,
            ipv4: ipv4.listen(LINK_CONNECTIONS)?,
            ipv6: ipv6.map(|socket| socket.listen(LINK_CONNECTIONS)).transpose()?,
            members: Mutex::default(),
        };
        Ok((Arc::new(listener), guard))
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
        if user.is_some() {
            owners.retain(|one| one.user.is_none() || one.user == user);
        } else if !owners.windows(2).all(|pair| pair[0].is_equivalent_to(&pair[1])) {
            tracing::warn!(
                port = self.port,
                "dropped a connection whose client has already closed it, because different links share its `local_port`"
            );
            return None;
        }
        let owner = owners.iter().max_by_key(|one| one.gate.get().is_some())?;
        let owners = owners.iter().map(Arc::downgrade).collect();
        owner.queue.try_send((stream, owners)).ok()
    }
}

impl Listeners {
    /// Adds a link to the listener on `port`, or to a new one on a free port. It must be called in the runtime's context.
    ///
    /// # Errors
    /// If the port is taken.
    pub(super) fn join(
        &self,
        firewall: &Firewall,
        (from, link): (&Name, &Link),
        port: Option<u16>,
        user: Option<u32>,
    ) -> io::Result<(Arc<Member>, mpsc::Receiver<Accepted>)> {
        let mut all = lock(&self.0);
        all.retain(|_, listener| listener.strong_count() > 0);
        let port = port.map_or_else(free_port::find, Ok)?;
        let guard = || firewall.guard_link(port, user);
        let (listener, rule) = match all.get(&port).and_then(Weak::upgrade) {
            Some(shared) => (shared, guard()?),
            None => Listener::open(port, guard)?,
        };
        all.insert(listener.port, Arc::downgrade(&listener));
        let is_ambiguous = |other: &Arc<Member>| {
            other.user.zip(user).is_none_or(|(theirs, own)| theirs == own) && !other.leads_where(link)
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
            from: from.clone(),
            _rule: rule,
            user,
            gate: OnceLock::new(),
            queue,
        });
        lock(&listener.members).push(Arc::downgrade(&member));
        Ok((member, accepted))
    }
}

impl Member {
    fn leads_where(&self, link: &Link) -> bool {
        (&self.link.agent, self.link.port) == (&link.agent, link.port)
    }

    /// Whether both have the same target, and the same permission to reach it.
    fn is_equivalent_to(&self, other: &Self) -> bool {
        self.leads_where(&other.link) && name_prefix(&self.from) == name_prefix(&other.from)
    }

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
