//! The gateway's runtime, and the listeners on it. Settings and listeners can change while calls are in flight.
//!
//! A flood can keep that runtime busy. It has half of the processors, so heartbeats and the API are never queued behind it.

use std::{future::pending, io, sync::Arc, thread, time::Duration};

use arc_swap::ArcSwap;
use rustls::{ServerConfig, server::ResolvesServerCert};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle},
    sync::{oneshot, watch},
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{Front, certificates::Certificates, redirect::Redirect, tcp};
use crate::{
    consensus::Consensus,
    gateway::{Deps, Gateway, Settings, pool::Pool},
    http::{self, Hosts, Listener, Serve, Transport, proxy::GATEWAY_IDLE},
    model::{ObjectKind, Tables},
    security::outside_server,
};

/// The time between two sweeps of idle connections, and the same while agents change.
const SWEEP: Duration = Duration::from_millis(100);
const SHORTEST_SWEEP: Duration = Duration::from_millis(2);

/// How long calls may continue after the shutdown, which follows the drain. The manager itself waits for three seconds.
const LAST_CALLS: Duration = Duration::from_secs(2);

/// The protocols that a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocols {
    /// HTTP/1.1 without TLS.
    Plain,
    /// HTTP/1.1 over TLS, and optionally HTTP/2.
    Tls { http2: bool },
}

/// A gateway, with any number of listeners.
pub struct Server {
    gateway: Arc<ArcSwap<Gateway>>,
    certificates: Arc<Certificates>,
    tls: Arc<ServerConfig>,
    runtime: Handle,
    listeners: TaskTracker,
    /// Closed when the runtime has stopped.
    ended: oneshot::Receiver<()>,
}

impl Server {
    /// Starts the runtime, which lasts until `shutdown`. `fallback` has the certificate for hosts without one of their own.
    pub fn start(
        settings: Settings,
        deps: Deps,
        fallback: Arc<dyn ResolvesServerCert>,
        shutdown: CancellationToken,
    ) -> io::Result<Self> {
        let certificates = Certificates::new(deps.consensus.clone(), deps.keyring.clone(), fallback);
        let certificates = Arc::new(certificates);
        certificates.use_acme(settings.uses_acme);
        let tls = outside_server(certificates.clone()).map_err(io::Error::other)?;
        let consensus = deps.consensus.clone();
        let gateway = Gateway::new(settings, deps, shutdown.clone());
        let (listeners, pool) = (TaskTracker::new(), gateway.pool.clone());
        let (stopped, ended) = oneshot::channel::<()>();
        let threads = thread::available_parallelism().map_or(1, |count| count.get() / 2);
        let mut builder = match threads {
            0 | 1 => Builder::new_current_thread(),
            _ => Builder::new_multi_thread(),
        };
        let runtime = builder
            .worker_threads(threads.max(1))
            .thread_name("gateway")
            .enable_all()
            .build()?;
        let (handle, open) = (runtime.handle().clone(), listeners.clone());
        thread::Builder::new().name("gateway".into()).spawn(move || {
            runtime.spawn(sweep(pool, consensus));
            // Upgraded connections outlive their requests and their listener, and need this runtime.
            runtime.block_on(async {
                shutdown.cancelled().await;
                open.close();
                let _ = timeout(LAST_CALLS, open.wait()).await;
            });
            drop((runtime, stopped));
        })?;
        Ok(Self {
            gateway: Arc::new(ArcSwap::from_pointee(gateway)),
            certificates,
            tls,
            runtime: handle,
            listeners,
            ended,
        })
    }

    /// Applies settings to the requests that arrive from now on.
    pub fn configure(&self, settings: Settings) {
        let current = self.gateway.load_full();
        if current.settings != settings {
            self.certificates.use_acme(settings.uses_acme);
            self.gateway.store(Arc::new(current.with(settings)));
        }
    }

    /// Serves agents on a port, until the guard is dropped or the manager drains. Calls in flight then finish.
    pub fn serve(
        &self,
        listener: TcpListener,
        protocols: Protocols,
        connections: usize,
    ) -> io::Result<DropGuard> {
        let transport = match protocols {
            Protocols::Plain => Transport::Plain(Hosts::any()),
            Protocols::Tls { http2 } => {
                let mut tls = ServerConfig::clone(&self.tls);
                tls.alpn_protocols
                    .retain(|protocol| http2 || protocol.as_slice() != b"h2");
                Transport::Tls(Arc::new(tls))
            }
        };
        let front = Front::new(self.gateway.clone(), protocols != Protocols::Plain);
        let ports = tcp::follow_ports(self.gateway.clone(), listener.local_addr()?.ip());
        self.listen(listener, transport, connections, front, ports)
    }

    /// The same for a plain port that answers ACME challenges and redirects to HTTPS.
    pub fn redirect(&self, listener: TcpListener, connections: usize) -> io::Result<DropGuard> {
        let redirect = Redirect::new(self.gateway.clone(), connections);
        self.listen(
            listener,
            Transport::Plain(Hosts::any()),
            connections,
            redirect,
            pending(),
        )
    }

    /// Why a port for raw TCP is not open.
    pub fn tcp_problem(&self) -> watch::Receiver<Option<String>> {
        self.gateway.load().tcp_problem.subscribe()
    }

    /// `beside` runs for as long as the listener is open.
    fn listen(
        &self,
        listener: TcpListener,
        transport: Transport,
        connections: usize,
        service: impl Serve,
        beside: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<DropGuard> {
        let listener = {
            let _entered = self.runtime.enter();
            Listener::Tcp(TcpListener::from_std(listener.into_std()?)?, transport)
        };
        let limits = http::Limits {
            connections,
            // Longer than any call may wait for its response. The shutdown ends the wait sooner.
            drain: GATEWAY_IDLE,
            ..http::Limits::default()
        };
        let gateway = self.gateway.load_full();
        // The manager's drain waits for this token, which is dropped once the last request has been answered.
        let listening = gateway.deps.streams.begin_call();
        let closing = gateway.stopping.child_token();
        let guard = closing.clone().drop_guard();
        let served = async move {
            let drained = async {
                gateway.deps.streams.draining().await;
                gateway.health.wait_until_unused().await;
                closing.cancel();
            };
            tokio::join!(
                closing.run_until_cancelled(drained),
                closing.run_until_cancelled(beside),
                http::serve(listener, limits, service, closing.clone())
            );
            drop(listening);
        };
        self.listeners.spawn_on(served, &self.runtime);
        Ok(guard)
    }

    /// Waits until the runtime has stopped after the shutdown.
    pub async fn stopped(self) {
        drop(self.ended.await);
    }
}

async fn sweep(pool: Arc<Pool>, consensus: Consensus) {
    let mut agents = consensus.watch(Tables::of(&[ObjectKind::Agent]));
    loop {
        pool.has_idle().await;
        pool.sweep(&consensus.objects());
        // The pause limits the sweeps of a cluster whose agents change all the time.
        sleep(SHORTEST_SWEEP).await;
        tokio::select! {
            Ok(()) = agents.changed() => {}
            () = sleep(SWEEP) => {}
        }
    }
}
