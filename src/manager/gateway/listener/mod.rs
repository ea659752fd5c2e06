//! Accepts the gateway's connections, and passes their requests to the gateway with the current settings.

mod certificates;
mod redirect;
mod route;
mod server;
mod tcp;

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Instant,
};

use arc_swap::ArcSwap;
use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use metrics::{Counter, Histogram, counter, histogram};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

pub use self::server::{Protocols, Server};
use super::{
    Gateway,
    access::Caller,
    limits::{Limits, Permit},
    traffic::access_log::Entry,
};
use crate::{
    admission::{ConnectionPermit, Handshakes},
    http::{ConnectionGuard, Problem, Serve},
    telemetry::{GATEWAY_REQUESTS, GATEWAY_SECONDS},
};

struct Front {
    gateway: Arc<ArcSwap<Gateway>>,
    /// A listener without TLS has none.
    handshakes: Option<Arc<Handshakes>>,
    requests: [Counter; 5],
    seconds: Histogram,
}

impl Front {
    fn new(gateway: Arc<ArcSwap<Gateway>>, is_secure: bool) -> Self {
        Self {
            gateway,
            handshakes: is_secure.then(Arc::default),
            requests: ["1xx", "2xx", "3xx", "4xx", "5xx"]
                .map(|class| counter!(GATEWAY_REQUESTS, "status" => class)),
            seconds: histogram!(GATEWAY_SECONDS),
        }
    }
}

impl Serve for Front {
    type Guard = SharedVisitor;

    const HTTP2: bool = false;
    const SLOW_HANDLERS: bool = true;

    fn let_in(&self, from: Option<IpAddr>) -> Option<Self::Guard> {
        let (source, gateway) = (from?.to_canonical(), self.gateway.load());
        let proxies = &gateway.settings.trusted_proxies;
        let anonymous = match proxies.iter().any(|proxy| proxy.contains(source)) {
            true => None,
            false => Some(gateway.limits.anonymous.admit(source)?),
        };
        Some(Visitor::shared(source, anonymous, self.handshakes.clone()))
    }

    async fn answer(&self, mut request: Request) -> Response {
        let (began, gateway) = (Instant::now(), self.gateway.load_full());
        let (is_http2, is_head) = (
            request.version() == Version::HTTP_2,
            request.method() == Method::HEAD,
        );
        let entry = Entry::begin(&gateway, &mut request);
        let mut response = match request.extensions_mut().remove::<Self::Guard>() {
            Some(visitor) => gateway.answer(request, &visitor.0).await.into_response(),
            None => super::stopping().into_response(),
        };
        if let Some(requests) = self
            .requests
            .get(usize::from(response.status().as_u16() / 100) - 1)
        {
            requests.increment(1);
        }
        self.seconds.record(began.elapsed());
        // hyper omits the body only in HTTP/1.
        if is_http2 && is_head {
            *response.body_mut() = Body::empty();
        }
        // Otherwise the client's next request could cross the closing of its idle connection. HTTP/2 has `GOAWAY` for that.
        if !is_http2
            && gateway.deps.streams.is_draining()
            && response.status() != StatusCode::SWITCHING_PROTOCOLS
        {
            response
                .headers_mut()
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Entry::attach(entry, response)
    }
}

/// A connection to the gateway.
pub(super) struct Visitor {
    pub source: IpAddr,
    /// A trusted proxy has none, because its connections carry the requests of many clients.
    anonymous: Option<ConnectionPermit>,
    identified: OnceLock<Permit>,
    /// A connection without TLS has none.
    handshakes: Option<Arc<Handshakes>>,
}

impl Visitor {
    fn shared(
        source: IpAddr,
        anonymous: Option<ConnectionPermit>,
        handshakes: Option<Arc<Handshakes>>,
    ) -> SharedVisitor {
        SharedVisitor(Arc::new(Self {
            source,
            anonymous,
            identified: OnceLock::new(),
            handshakes,
        }))
    }

    /// Whether the connection uses TLS.
    pub fn is_secure(&self) -> bool {
        self.handshakes.is_some()
    }

    /// Counts the connection against the first caller that it shows, and no longer against its source.
    pub fn identify(&self, limits: &Limits, caller: &Caller) -> Result<(), Problem> {
        if let (Some(id), Some(anonymous), None) = (caller.id(), &self.anonymous, self.identified.get())
            && self.identified.set(limits.keep_connection(id)?).is_ok()
        {
            anonymous.transferred();
        }
        Ok(())
    }
}

/// The handle of a [`Visitor`] that each of its requests carries.
#[derive(Clone)]
pub(super) struct SharedVisitor(pub Arc<Visitor>);

impl ConnectionGuard for SharedVisitor {
    async fn shake_hands(
        &self,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        match (&self.0.anonymous, &self.0.handshakes) {
            (Some(permit), Some(handshakes)) => handshakes.accept(permit, acceptor, stream).await,
            _ => acceptor.accept(stream).await,
        }
    }

    async fn stay(&self, connection: impl Future<Output = ()> + Send) {
        match &self.0.anonymous {
            Some(permit) => drop(permit.stay(connection).await),
            None => connection.await,
        }
    }
}
