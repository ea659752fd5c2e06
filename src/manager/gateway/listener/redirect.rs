//! The plain listener beside a TLS gateway: it answers ACME challenges, and redirects all other requests to HTTPS.

use std::{net::IpAddr, sync::Arc};

use arc_swap::ArcSwap;
use axum::{
    extract::Request,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::{SharedVisitor, Visitor};
use crate::{
    admission::{Bounds, ConnectionLimits},
    gateway::{Gateway, health, site},
    http::{Code, PeerAddress, Problem, Serve},
};

const CHALLENGES: &str = "/.well-known/acme-challenge/";

pub(super) struct Redirect {
    gateway: Arc<ArcSwap<Gateway>>,
    connections: Arc<ConnectionLimits>,
}

impl Redirect {
    pub fn new(gateway: Arc<ArcSwap<Gateway>>, max_connections: usize) -> Self {
        // One slot stays free, so that idle connections cannot keep the ACME server out: a new one replaces them.
        let connections = max_connections.saturating_sub(1).max(1);
        let bounds = Bounds {
            connections,
            strangers: connections,
            of_one_source: connections,
        };
        Self {
            gateway,
            connections: ConnectionLimits::new(bounds),
        }
    }
}

impl Serve for Redirect {
    type Guard = SharedVisitor;
    const HTTP2: bool = false;

    fn let_in(&self, from: Option<IpAddr>) -> Option<Self::Guard> {
        let source = from?.to_canonical();
        let permit = self.connections.admit(source)?;
        Some(Visitor::shared(source, Some(permit), None))
    }

    async fn answer(&self, request: Request) -> Response {
        let gateway = self.gateway.load_full();
        let mut response = answer(&gateway, request).await.into_response();
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
        response
    }
}

async fn answer(gateway: &Arc<Gateway>, request: Request) -> Result<Response, Problem> {
    let address = &gateway.settings.address;
    if let Some(PeerAddress(source)) = request.extensions().get().copied() {
        let proxies = &gateway.settings.trusted_proxies;
        let client = site::client_address(&request, source.to_canonical(), proxies);
        gateway.limits.charge(None, client)?;
    }
    let host = site::authority_of(&request, address)?.host().to_ascii_lowercase();
    if let Some(token) = request.uri().path().strip_prefix(CHALLENGES).map(str::to_owned) {
        return challenge(gateway, &host, &token).await;
    }
    let site = site::Site::of(&request, address, false, &gateway.deps.consensus.objects())?;
    if site.agent.is_none() && request.uri().path() == health::PATH {
        return Ok(gateway.health.probe(&gateway.deps));
    }
    if !address.secure {
        let detail = "this port only redirects to HTTPS, and the gateway's URL does not use HTTPS";
        return Err(Problem::new(Code::Misdirected, detail));
    }
    let target = request
        .uri()
        .path_and_query()
        .map_or("/", |target| target.as_str());
    let to = HeaderValue::from_bytes(format!("{}{target}", address.origin_of(&host)).as_bytes());
    let to = to.map_err(|_| Problem::new(Code::InvalidRequest, "the path is not valid"))?;
    Ok((StatusCode::PERMANENT_REDIRECT, [(header::LOCATION, to)]).into_response())
}

async fn challenge(gateway: &Arc<Gateway>, host: &str, token: &str) -> Result<Response, Problem> {
    let find = || {
        let state = gateway.deps.consensus.objects();
        let challenge = state.certificate(host)?.challenge.as_ref()?;
        (challenge.token == token).then(|| challenge.key_authorization.clone())
    };
    let mut found = find();
    // The leader tells the ACME server as soon as a majority has the challenge, and this manager may not be part of it.
    if found.is_none() && gateway.catch_up().await {
        found = find();
    }
    let unknown = || Problem::new(Code::NotFound, "this host has no such ACME challenge");
    found.map(IntoResponse::into_response).ok_or_else(unknown)
}
