//! The peer port: TLS over TCP, in both directions.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use rustls::{ClientConfig, ServerConfig};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsConnector, server::TlsStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};

use crate::{
    admission::{Bounds, Complaints, ConnectionLimits, ConnectionPermit, Handshakes},
    dns,
    model::{ManagerId, ShutOut},
    peers::{BoxedStream, Dial, Peers},
    security::{self, PeerIdentity},
    task::SpawnBoxed,
    wire,
};

/// How long a TLS handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Between looks at where the other managers are.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Dials other managers.
#[derive(Debug)]
pub(super) struct TlsDial {
    config: Arc<ClientConfig>,
}

impl TlsDial {
    pub fn new(config: Arc<ClientConfig>) -> Self {
        Self { config }
    }
}

impl Dial for TlsDial {
    fn dial(&self, address: String, who: Option<ManagerId>) -> BoxFuture<'static, io::Result<BoxedStream>> {
        let connector = TlsConnector::from(self.config.clone());
        Box::pin(async move {
            let stream = dns::connect(&address).await?;
            wire::lasting(&stream)?;
            let stream = connector.connect(security::manager_name(), stream).await?;
            let there = PeerIdentity::of(stream.get_ref().1).map_err(io::Error::other)?;
            let there = there.and_then(|identity| identity.manager_id());
            if let Some(expected) = who.filter(|who| there != Some(*who)) {
                let there = there.map_or("another peer".to_owned(), |id| format!("manager {id}"));
                return Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    format!(
                        "found {there} at {address} instead of manager {expected}: check the peer addresses"
                    ),
                ));
            }
            Ok(Box::new(stream) as BoxedStream)
        })
    }

    fn shut_out(&self, error: &io::Error) -> Option<ShutOut> {
        security::shut_out(error)
    }
}

/// Places for connections that have not shown a certificate, of `most` in all. A quarter of them is for the addresses of
/// managers, whoever else calls.
fn bounds(most: usize) -> Bounds {
    let connections = most.div_ceil(4);
    let strangers = connections.div_ceil(4) * 3;
    Bounds {
        connections,
        strangers,
        of_one_source: strangers,
    }
}

/// Accepts connections from other managers until `end`, and no more than `most` at a time.
pub(super) async fn accept(
    listener: TcpListener,
    config: Arc<ServerConfig>,
    most: usize,
    peers: Peers,
    end: CancellationToken,
) {
    let bounds = bounds(most);
    let port = Arc::new(Port {
        acceptor: TlsAcceptor::from(config),
        limits: ConnectionLimits::new(bounds),
        handshakes: Handshakes::default(),
        managers: Semaphore::new(most.saturating_sub(bounds.connections).max(1)),
        complaints: Complaints::default(),
        peers,
    });
    let connections = TaskTracker::new();
    tokio::select! {
        () = port.clone().accept(listener, &connections, &end) => {}
        () = port.know_managers() => {}
        () = port.complaints.sum_up() => {}
        () = end.cancelled() => {}
    }
    connections.close();
    connections.wait().await;
}

/// The answering side.
struct Port {
    acceptor: TlsAcceptor,
    limits: Arc<ConnectionLimits>,
    handshakes: Handshakes,
    /// Places for connections of managers.
    managers: Semaphore,
    complaints: Complaints,
    peers: Peers,
}

impl Port {
    async fn accept(
        self: Arc<Self>,
        listener: TcpListener,
        connections: &TaskTracker,
        end: &CancellationToken,
    ) {
        loop {
            let (stream, from) = match listener.accept().await {
                Ok((stream, from)) => (stream, quorate_runtime::interfaces::unmapped(from)),
                Err(error) => {
                    // Out of descriptors, say: waiting helps, ending does not.
                    warn!(%error, "cannot accept a peer connection");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(permit) = self.limits.admit(from.ip()) else {
                self.complain(from, &"too many handshakes are in progress");
                continue;
            };
            let (port, end) = (self.clone(), end.clone());
            connections.spawn_boxed(async move {
                end.run_until_cancelled(port.serve(stream, from, permit)).await;
            });
        }
    }

    /// Keeps in mind where the other managers are, so that strangers can't take their places.
    async fn know_managers(&self) {
        loop {
            for manager in self.peers.others().into_values() {
                // A name that is not found now may be found later.
                for address in dns::lookup(&manager.info.peer).await.into_iter().flatten() {
                    self.limits.know(address.ip());
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    fn complain(&self, from: SocketAddr, why: &dyn std::fmt::Display) {
        if self.complaints.due(from.ip()) {
            warn!(%from, %why, "rejected a peer connection");
        }
    }

    async fn serve(&self, stream: TcpStream, from: SocketAddr, permit: ConnectionPermit) {
        if let Err(error) = wire::lasting(&stream) {
            debug!(%error, "a peer connection closed immediately");
            return;
        }
        let shaken = timeout(HANDSHAKE, self.shake_hands(stream, &permit));
        let (stream, id) = match permit.stay(shaken).await {
            Some(Ok(Ok(known))) => known,
            Some(Ok(Err(error))) => return self.complain(from, &error),
            Some(Err(_)) => return self.complain(from, &"the client did not finish its handshake in time"),
            None => {
                return self.complain(
                    from,
                    &"the client was idle, and its slot was needed for a new connection",
                );
            }
        };
        permit.identified();
        let Ok(_place) = self.managers.try_acquire() else {
            return self.complain(from, &"the limit on connections from managers is reached");
        };
        self.peers.serve(Box::new(stream), id).await;
    }

    async fn shake_hands(
        &self,
        stream: TcpStream,
        permit: &ConnectionPermit,
    ) -> io::Result<(TlsStream<TcpStream>, ManagerId)> {
        let stream = self.handshakes.accept(permit, &self.acceptor, stream).await?;
        let identity = PeerIdentity::of(stream.get_ref().1).ok().flatten();
        // The TLS configuration lets only managers' certificates pass.
        let id = identity.and_then(|identity| identity.manager_id());
        let id =
            id.ok_or_else(|| io::Error::other("the client's certificate does not identify a manager"))?;
        Ok((stream, id))
    }
}
