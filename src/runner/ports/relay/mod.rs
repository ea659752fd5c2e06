//! Holds the direct connections to a replica with `sync`: those to its published ports, and those of its project's other services.
//!
//! A database then confirms a commit to its client only when the commit is saved. An nftables table redirects the connections to this
//! relay, which connects to the server. For a service with a container of its own, [`table`] redirects all of them. On a machine,
//! the firewall redirects the [`published`] ports.

mod published;
pub(super) mod swap;
mod table;

use std::{
    future::pending,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Once},
    time::Duration,
};

use futures::future::{join, join_all};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{Notify, Semaphore, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

pub(super) use self::table::install;
use self::{published::Published, swap::Route};
use super::firewall::{Redirects, ReplicaRules};
use crate::{
    agents::context::RunnerServices, files::sync::Gate, http::proxy::splice_direct, liveness::lease::Lease,
    model::AgentSpec, streams::proxy::Endpoint, task::spawn_boxed, wire::RelayedTcp,
};

/// Each takes two of the runner's 16,384 open files.
const MAX_CONNECTIONS: u32 = 4096;

/// How long a connection may take to deliver what its process wrote before it exited.
const LAST_BYTES: Duration = Duration::from_secs(30);

/// The pause after a failure to accept, such as for a lack of open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const UNHELD: &str = "its direct connections do not wait for saves, because its container lacks the nftables table `inet quorate_relay` (the leader's log has the cause)";

/// How often a port is chosen that then turns out to be taken for IPv6 or UDP.
const PORT_ATTEMPTS: usize = 16;

/// What a replica's report says about its direct connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// Whether they wait for saves. It is `None` if the spec does not ask for that.
    pub is_relayed: Option<bool>,
    /// A clause for the replica's reason.
    pub problem: Option<String>,
}

impl Status {
    fn held() -> Self {
        Self {
            is_relayed: Some(true),
            problem: None,
        }
    }

    fn unheld(why: &str) -> Self {
        Self {
            is_relayed: Some(false),
            problem: Some(why.into()),
        }
    }
}

/// The listeners for one process. There are none unless its connections are held.
#[derive(Default)]
pub(crate) struct Relay {
    listeners: Vec<TcpListener>,
    redirects: Option<Redirects>,
    pub status: watch::Sender<Status>,
}

/// Listens on all addresses. With port 0, the first listener chooses the port.
fn listen(port: u16) -> io::Result<Vec<TcpListener>> {
    let bind = |socket: TcpSocket, address: SocketAddr| {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(MAX_CONNECTIONS)
    };
    let first = bind(TcpSocket::new_v4()?, (Ipv4Addr::UNSPECIFIED, port).into())?;
    let port = first.local_addr()?.port();
    let mut listeners = vec![first];
    // The kernel may lack IPv6.
    if let Ok(socket) = TcpSocket::new_v6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
        listeners.push(bind(socket, (Ipv6Addr::UNSPECIFIED, port).into())?);
    }
    Ok(listeners)
}

impl Relay {
    /// Prepares the relay of a process that is about to start, or is reattached. It must be called in the runtime's context.
    ///
    /// # Errors
    /// If the relay cannot listen.
    pub(crate) fn open(spec: &AgentSpec, rules: Option<&ReplicaRules>) -> io::Result<Self> {
        if spec.holds_published_ports() {
            return match rules.filter(|rules| rules.needs_relay()) {
                Some(rules) => Self::for_published_ports(rules),
                None => Ok(Self::with(Vec::new(), Status::unheld(published::UNHELD))),
            };
        }
        let is_held = spec.holds_direct_connections();
        let has_table = spec.container.is_some() && table::switch(is_held)?;
        Ok(if !is_held {
            Self::default()
        } else if has_table {
            Self::with(listen(table::PORT)?, Status::held())
        } else {
            Self::with(Vec::new(), Status::unheld(UNHELD))
        })
    }

    fn with(listeners: Vec<TcpListener>, status: Status) -> Self {
        Self {
            listeners,
            redirects: None,
            status: watch::Sender::new(status),
        }
    }

    fn for_published_ports(rules: &ReplicaRules) -> io::Result<Self> {
        let attempt = || -> io::Result<Self> {
            let listeners = listen(0)?;
            let redirects = rules.redirects_to(listeners[0].local_addr()?.port())?;
            Ok(Self {
                redirects: Some(redirects),
                ..Self::with(listeners, Status::held())
            })
        };
        (1..PORT_ATTEMPTS).fold(attempt(), |relay, _| relay.or_else(|_| attempt()))
    }

    /// Accepts connections until the process has `exited`.
    pub(crate) fn serve(
        &mut self,
        services: &Arc<RunnerServices>,
        endpoint: &Arc<Endpoint>,
        gate: Gate,
        lease: Option<Lease>,
        exited: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let published = self.redirects.take().map(|redirects| Published {
            redirects,
            services: services.clone(),
            endpoint: endpoint.clone(),
            outdated: Notify::new(),
        });
        let carrier = Arc::new(Carrier {
            published,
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
        let status = self.status.clone();
        async move {
            let followed = async {
                if let Some(published) = &carrier.published {
                    published.follow_listeners(&status).await;
                }
            };
            drop(exited.run_until_cancelled(join(accepted, followed)).await);
            // Connections may keep the carrier for longer, and another program may take the ports at once.
            if let Some(published) = &carrier.published {
                published.redirects.clear();
            }
        }
    }
}

/// The state shared by one process's relayed connections.
struct Carrier {
    /// `None` in a service's own container.
    published: Option<Published>,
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

    async fn connect(&self, route: Route) -> Option<TcpStream> {
        match &self.published {
            Some(published) => published.connect(route).await,
            // A connection to the relay's own port would go round in circles.
            None if route.server.port() == table::PORT => None,
            None => route.connect().await.ok(),
        }
    }

    /// The client learns of each failure from a reset.
    async fn carry(self: Arc<Self>, client: TcpStream) -> Option<()> {
        let route = Route::of(&client);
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
            let server = self
                .connect(route?)
                .await
                .ok_or(io::ErrorKind::ConnectionRefused)?;
            let server = RelayedTcp::new(server)?;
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
