//! Holds the direct connections to a service with `sync`: those of its project's other services, and those to its published ports.
//!
//! A database then confirms a commit to its client only when the commit is saved. The service has its container to itself, so
//! [`table`] redirects all of that container's incoming TCP connections to this relay, which connects to the server.

mod table;

use std::{
    future::pending,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Once},
    time::Duration,
};

use futures::future::join_all;
use nix::sys::socket::{getsockopt, setsockopt, sockopt};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::Semaphore,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

pub(super) use self::table::install;
use crate::{
    files::sync::Gate, http::proxy::splice_direct, liveness::lease::Lease, model::AgentSpec,
    task::spawn_boxed, wire::RelayedTcp,
};

/// Each takes two of the runner's 16,384 open files.
const MAX_CONNECTIONS: u32 = 4096;

/// How long a connection may take to deliver what its process wrote before it exited.
const LAST_BYTES: Duration = Duration::from_secs(30);

/// The pause after a failure to accept, such as for a lack of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const UNHELD: &str = "its direct connections do not wait for saves, because its container lacks the nftables table `inet quorate_relay` (the leader's log has the cause)";

/// The listeners for one process. There are none unless its connections are held.
#[derive(Default)]
pub(crate) struct Relay {
    listeners: Vec<TcpListener>,
    /// A clause for the replica's reason.
    pub problem: Option<&'static str>,
}

fn listen(socket: TcpSocket, address: SocketAddr) -> io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(MAX_CONNECTIONS)
}

impl Relay {
    /// Switches the table for a process that is about to start, or is reattached. It must be called in the runtime's context.
    ///
    /// # Errors
    /// If the relay cannot listen.
    pub(crate) fn open(spec: &AgentSpec) -> io::Result<Self> {
        let is_held = spec.holds_direct_connections();
        let has_table = spec.container.is_some() && table::switch(is_held)?;
        let mut relay = Self {
            listeners: Vec::new(),
            problem: (is_held && !has_table).then_some(UNHELD),
        };
        if is_held && has_table {
            relay.listeners.push(listen(
                TcpSocket::new_v4()?,
                (Ipv4Addr::UNSPECIFIED, table::PORT).into(),
            )?);
            // The kernel may lack IPv6.
            if let Ok(socket) = TcpSocket::new_v6() {
                setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
                relay
                    .listeners
                    .push(listen(socket, (Ipv6Addr::UNSPECIFIED, table::PORT).into())?);
            }
        }
        Ok(relay)
    }

    /// Accepts connections until the process has `exited`.
    pub(crate) fn serve(
        &mut self,
        gate: Gate,
        lease: Option<Lease>,
        exited: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let carrier = Arc::new(Carrier {
            gate,
            lease,
            exited: exited.clone(),
            connections: Semaphore::new(MAX_CONNECTIONS as usize),
            reported_full: Once::new(),
        });
        let accepted = join_all(
            self.listeners
                .drain(..)
                .map(|listener| carrier.clone().accept(listener)),
        );
        async move { drop(exited.run_until_cancelled(accepted).await) }
    }
}

/// The state shared by one process's relayed connections.
struct Carrier {
    gate: Gate,
    lease: Option<Lease>,
    exited: CancellationToken,
    connections: Semaphore,
    reported_full: Once,
}

impl Carrier {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((client, _)) => drop(spawn_boxed(self.clone().carry(client))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// The client learns of each failure from a reset.
    async fn carry(self: Arc<Self>, client: TcpStream) -> Option<()> {
        let route = route_of(&client);
        let client = RelayedTcp::new(client).ok()?;
        let Ok(_permit) = self.connections.try_acquire() else {
            let report = || {
                tracing::warn!(
                    "a replica has {MAX_CONNECTIONS} direct connections, so further ones are reset"
                )
            };
            self.reported_full.call_once(report);
            return None;
        };
        let carried = async {
            let (socket, address) = route?;
            let server = RelayedTcp::new(socket.connect(address).await?)?;
            splice_direct(client, self.gate.hold(server)).await
        };
        let fenced = async {
            match &self.lease {
                Some(lease) => lease.ended().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = fenced => None,
            carried = carried => carried.ok(),
            () = async { self.exited.cancelled().await; sleep(LAST_BYTES).await } => None,
        }
    }
}

/// The socket and the address that lead to the server which a redirected connection was meant for. See [`table`].
fn route_of(client: &TcpStream) -> io::Result<(TcpSocket, SocketAddr)> {
    let mut peer = client.peer_addr()?;
    let mut own = client.local_addr()?;
    let socket = if peer.is_ipv4() {
        let meant = getsockopt(client, sockopt::OriginalDst)?;
        own.set_ip(Ipv4Addr::from(u32::from_be(meant.sin_addr.s_addr)).into());
        peer.set_port(u16::from_be(meant.sin_port));
        let socket = TcpSocket::new_v4()?;
        setsockopt(&socket, sockopt::Ipv4Ttl, &table::TTL.into())?;
        socket
    } else {
        let meant = getsockopt(client, sockopt::Ip6tOriginalDst)?;
        own.set_ip(Ipv6Addr::from(meant.sin6_addr.s6_addr).into());
        peer.set_port(u16::from_be(meant.sin6_port));
        let socket = TcpSocket::new_v6()?;
        setsockopt(&socket, sockopt::Ipv6Ttl, &table::TTL.into())?;
        socket
    };
    // A connection to the relay's own port would go round in circles.
    if peer.port() == table::PORT {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    // Otherwise each closed connection would reserve its port for a minute, and a busy service would run out of them.
    setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
    own.set_port(0);
    socket.bind(own)?;
    Ok((socket, peer))
}
