//! Accepts the gateway's connections, on a runtime of its own.
//!
//! A flood can keep that runtime busy. It has half of the processors, so heartbeats and the API are never queued behind it.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    thread,
    time::{Duration, Instant},
};

use axum::{
    extract::Request,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use metrics::{Counter, Histogram, counter, histogram};
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::{Builder, Handle},
    sync::oneshot,
    time::sleep,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use super::{
    Deps, Gateway, Settings, a2a,
    access::Caller,
    health::Health,
    limits::{Limits, Permit},
};
use crate::{
    admission::{Bounds, ConnectionLimits, ConnectionPermit, Handshakes},
    http::{self, ConnectionGuard, Hosts, Listener, Problem, Serve, Transport},
    telemetry::{GATEWAY_REQUESTS, GATEWAY_SECONDS},
};

/// The time between two sweeps of idle connections.
const SWEEP: Duration = Duration::from_millis(100);

/// How long calls may continue after the shutdown, which follows the drain. The manager itself waits for three seconds.
const LAST_CALLS: Duration = Duration::from_secs(2);

/// Starts the gateway. It stops listening during the manager's drain. The returned future ends when it has stopped after `shutdown`.
pub(crate) fn serve(
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    settings: Settings,
    deps: Deps,
    shutdown: CancellationToken,
) -> io::Result<impl Future<Output = ()>> {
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
    let listener = {
        let _entered = runtime.enter();
        TcpListener::from_std(listener.into_std()?)?
    };
    let limits = http::Limits {
        connections: settings.max_connections,
        // The shutdown ends the wait.
        drain: Duration::MAX,
        ..http::Limits::default()
    };
    let listening = deps.streams.begin_call();
    let front = Front::new(settings, deps, tls.is_some(), shutdown);
    let tls = tls.map(|mut config| {
        Arc::make_mut(&mut config).alpn_protocols = vec![b"http/1.1".to_vec()];
        config
    });
    let transport = tls.map_or(Transport::Plain(Hosts::any()), Transport::Tls);
    let (stopped, ended) = oneshot::channel::<()>();
    thread::Builder::new().name("gateway".into()).spawn(move || {
        runtime.spawn(front.gateway.clone().sweep());
        runtime.block_on(front.run(Listener::Tcp(listener, transport), limits, listening));
        drop((runtime, stopped));
    })?;
    Ok(async move { drop(ended.await) })
}

impl Gateway {
    async fn sweep(self: Arc<Self>) {
        loop {
            self.pool.has_idle().await;
            sleep(SWEEP).await;
            self.pool.sweep();
        }
    }
}

struct Front {
    gateway: Arc<Gateway>,
    /// The connections that have not shown a token. When there is no room, a new one replaces the oldest of the busiest source.
    anonymous: Arc<ConnectionLimits>,
    handshakes: Arc<Handshakes>,
    requests: [Counter; 5],
    seconds: Histogram,
}

impl Front {
    fn new(settings: Settings, deps: Deps, is_secure: bool, stopping: CancellationToken) -> Self {
        // One slot of the listener stays free, so that a new connection can be accepted and replace another.
        let connections = (settings.max_connections / 2).saturating_sub(1).max(1);
        let bounds = Bounds {
            connections,
            strangers: connections,
            of_one_source: settings.max_per_client.min(connections),
        };
        let gateway = Gateway {
            limits: Limits::new(&settings),
            owners: a2a::shared_with(&deps.peers),
            settings,
            deps,
            is_secure,
            balancer: Default::default(),
            pool: Default::default(),
            paths: Default::default(),
            confirm: Default::default(),
            health: Health::new(),
            manager: Handle::current(),
            stopping,
        };
        Self {
            gateway: Arc::new(gateway),
            anonymous: ConnectionLimits::new(bounds),
            handshakes: Arc::default(),
            requests: ["1xx", "2xx", "3xx", "4xx", "5xx"]
                .map(|class| counter!(GATEWAY_REQUESTS, "status" => class)),
            seconds: histogram!(GATEWAY_SECONDS),
        }
    }

    /// Serves until the shutdown. The drain waits for `listening`, which is dropped once the last request has been answered.
    async fn run(self, listener: Listener, limits: http::Limits, listening: TaskTrackerToken) {
        let gateway = self.gateway.clone();
        let closing = gateway.stopping.child_token();
        let deadline = async {
            let drained = async {
                gateway.deps.streams.draining().await;
                gateway.health.wait_until_unused().await;
                closing.cancel();
            };
            tokio::join!(closing.run_until_cancelled(drained), gateway.stopping.cancelled());
            sleep(LAST_CALLS).await;
        };
        tokio::select! {
            () = http::serve(listener, limits, self, closing.clone()) => drop(listening),
            () = deadline => {}
        }
        // Upgraded connections outlive their requests, and need this runtime.
        gateway.stopping.cancelled().await;
    }
}

impl Serve for Front {
    type Guard = Arc<Visitor>;

    /// Its streams share one connection's flow control and idle timer, so a client could park unread responses on it without limit.
    const HTTP2: bool = false;

    fn let_in(&self, from: Option<IpAddr>) -> Option<Self::Guard> {
        let source = from?.to_canonical();
        let proxies = &self.gateway.settings.trusted_proxies;
        let anonymous = match proxies.iter().any(|proxy| proxy.contains(source)) {
            true => None,
            false => Some(self.anonymous.admit(source)?),
        };
        Some(Arc::new(Visitor {
            source,
            anonymous,
            identified: OnceLock::new(),
            handshakes: self.handshakes.clone(),
        }))
    }

    async fn answer(&self, mut request: Request) -> Response {
        let began = Instant::now();
        let mut response = match request.extensions_mut().remove::<Self::Guard>() {
            Some(visitor) => self.gateway.answer(request, &visitor).await.into_response(),
            None => super::stopping().into_response(),
        };
        if let Some(requests) = self
            .requests
            .get(usize::from(response.status().as_u16() / 100) - 1)
        {
            requests.increment(1);
        }
        self.seconds.record(began.elapsed());
        // Otherwise the client's next request could cross the closing of its idle connection.
        if self.gateway.deps.streams.is_draining() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// A connection to the gateway.
pub(super) struct Visitor {
    pub source: IpAddr,
    /// A trusted proxy has none, because its connections carry the requests of many clients.
    anonymous: Option<ConnectionPermit>,
    identified: OnceLock<Permit>,
    handshakes: Arc<Handshakes>,
}

impl Visitor {
    /// Counts the connection against the first token that it shows, and no longer against its source.
    pub fn identify(&self, limits: &Limits, caller: &Caller) -> Result<(), Problem> {
        if let (Some(token), Some(anonymous), None) = (caller.id(), &self.anonymous, self.identified.get())
            && self.identified.set(limits.keep_connection(token)?).is_ok()
        {
            anonymous.transferred();
        }
        Ok(())
    }
}

impl ConnectionGuard for Arc<Visitor> {
    async fn shake_hands(
        &self,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        match &self.anonymous {
            Some(permit) => self.handshakes.accept(permit, acceptor, stream).await,
            None => acceptor.accept(stream).await,
        }
    }

    async fn stay(&self, connection: impl Future<Output = ()> + Send) {
        match &self.anonymous {
            Some(permit) => drop(permit.stay(connection).await),
            None => connection.await,
        }
    }
}
