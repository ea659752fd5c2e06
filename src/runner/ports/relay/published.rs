//! Relays the connections to the ports that a replica publishes on its machine.
//!
//! Other programs share that network. So a port is redirected only while all its listeners are the replica's, and the server of each
//! connection is checked again. A port that is not redirected is closed, so no connection passes unheld.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tokio_util::either::Either;

use super::{Status, swap::Route};
use crate::{
    agents::context::RunnerServices,
    ports::{firewall::Redirects, sockets},
    streams::proxy::{Endpoint, Source},
};

/// While a port has no listener, the pauses between looks are this fraction of the time waited so far, within these limits.
const PAUSE_SHARE: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
/// It is well below the time after which the table drops a port.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

pub(super) const UNHELD: &str = "connections to its published ports do not wait for saves, because its runner has no firewall that can redirect them";

/// The published ports of one process.
pub(super) struct Published {
    pub redirects: Redirects,
    pub services: Arc<RunnerServices>,
    pub endpoint: Arc<Endpoint>,
    /// Notified if a redirected port turns out not to be the replica's any more.
    pub outdated: Notify,
}

impl Published {
    /// Keeps the redirection and `status` up to date.
    pub(super) async fn follow_listeners(&self, status: &watch::Sender<Status>) -> Infallible {
        let mut waiting_since = Instant::now();
        loop {
            let mut next = Status::held();
            let mut is_complete = true;
            for &port in self.redirects.ports() {
                let listeners = sockets::listeners(port);
                let own = listeners
                    .iter()
                    .filter(|one| self.endpoint.ownership.owns(one))
                    .count();
                let is_own = own > 0 && own == listeners.len();
                self.redirects.set(port, is_own);
                is_complete &= is_own;
                if own > 0 && !is_own {
                    next.problem = Some(format!(
                        "its published port {port} is closed, because another program has that port on another address: use another port"
                    ));
                }
            }
            if !self.redirects.reach_table() {
                next = Status::unheld(UNHELD);
            }
            status.send_if_modified(|known| std::mem::replace(known, next.clone()) != next);
            let pause = if is_complete {
                waiting_since = Instant::now();
                LONGEST_PAUSE
            } else {
                (waiting_since.elapsed() / PAUSE_SHARE).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
            };
            // Callers must not be able to make this loop spin.
            sleep(SHORTEST_PAUSE).await;
            _ = timeout(pause - SHORTEST_PAUSE, self.outdated.notified()).await;
        }
    }

    /// Connects to the replica's server. The firewall admits the runner everywhere, so this must never reach another program.
    pub(super) async fn connect(&self, route: Route) -> Option<TcpStream> {
        if !self.redirects.ports().contains(&route.server.port()) {
            return None;
        }
        let connected = if route.client.ip().is_loopback() {
            self.connect_for_local_user(route.server.port()).await
        } else {
            self.connect_as_client(route).await.ok()
        };
        if connected.is_none() {
            self.outdated.notify_one();
        }
        connected
    }

    /// Servers trust loopback addresses without a password, so another user of the machine arrives from the machine's address.
    async fn connect_for_local_user(&self, port: u16) -> Option<TcpStream> {
        let dialed = self
            .services
            .proxy
            .dial(&self.endpoint, Some(port), Source::Container);
        match dialed.await.ok()? {
            Either::Left(stream) => Some(stream),
            Either::Right(_) => None,
        }
    }

    async fn connect_as_client(&self, route: Route) -> io::Result<TcpStream> {
        let is_own = || {
            let listener = sockets::find(route.server, SocketAddr::new(route.client.ip(), 0));
            listener.map(|one| self.endpoint.ownership.owns(&one))
        };
        if is_own() == Some(true) {
            let stream = route.connect().await?;
            // The port may have changed hands meanwhile. A server may also close its listener after the first connection.
            if is_own() != Some(false) {
                return Ok(stream);
            }
        }
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}
