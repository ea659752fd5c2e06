//! The HTTP API (`/api/v1`), which every manager serves.
//!
//! A write becomes a command in the Raft log, and its response is built from that command's reply. A read is served from a state
//! that meets the requested consistency. Every handler authorizes its caller (`App::admit`) before it reads the body.
//!
//! A request passes through TLS and the connection limits, routing, authorization and parsing, and then a write or a read. It
//! ends in a response or a `Problem`. TLS and the HTTP server itself belong to `http`.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

/// Boxes the future of a handler, which takes `State<App>` and `Request`.
///
/// axum's own `Handler` impl allocates the same box, but its bounds make the compiler prove many times that the future is `Send`.
macro_rules! erased {
    ($handler:ident) => {
        crate::request::serving::ErasedHandler(|request, app| {
            Box::pin(async move {
                axum::response::IntoResponse::into_response(
                    $handler(axum::extract::State(app), request).await,
                )
            })
        })
    };
}

/// Adds handlers to [`Routes`], each at the method and path of its own `#[utoipa::path]`. They are added one by one, because
/// `utoipa_axum` routes a group of handlers at all paths of the group.
macro_rules! routes {
    ($routes:ident: $($handler:ident),+) => {
        $routes$(.routes({
            // `utoipa_axum` finds the description by the handler's name.
            let $handler = erased!($handler);
            utoipa_axum::routes!($handler)
        }))+
    };
}

mod access;
mod agents;
mod bundles;
mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod engines;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod hub;
mod liveness;
mod migrations;
mod openapi;
mod request;
mod streams;
pub mod views;

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_archive::backup_store;
use quorate_client::api_types;
use quorate_consensus::{self as consensus, peers};
use quorate_engine as engine;
use quorate_http as http;
use quorate_manager::{backups, blobs, cache, gateway, oidc, saves, session};
use quorate_model::{self as model, command};
use quorate_runtime::{config, otlp, task, telemetry, wire};
use quorate_security::{self as security, admission, probe};
use quorate_state::{self as state, plan};
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use self::{
    access::{browser::codes::SignInCodes, token_cache::TokenCache},
    cluster::member_status::MemberStatusPoller,
    request::{metrics::ReadMetrics, quotas::Quotas},
};
pub use self::{cluster::gateway::GatewayStatus, request::serving::serve_with_gateway};
pub use self::{
    cluster::peer_queries::PeerQueries,
    request::{cache_shapes::ApiShapes, serving::serve},
};
pub use crate::http::{Hosts, Limits, Transport};
use crate::{
    admission::SourceRates,
    blobs::Blobs,
    cache::Reader,
    consensus::{Consensus, SharedRead},
    engine::EngineAccess,
    http::rate::Rates,
    oidc::Verifier,
    peers::Peers,
    probe::Prober,
    security::{Credentials, Keyring},
    session::Streams,
};
pub use quorate_client::api_types as types;
use quorate_manager::hub::Hub;

/// A router that describes what it routes.
type Routes = OpenApiRouter<App>;

/// Writes all metrics in the text format of Prometheus.
pub type RenderMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// What the API needs of the rest of the manager.
#[derive(Clone)]
pub struct Deps {
    /// Commands and reads.
    pub consensus: Consensus,
    /// The cluster's CA and keys: join tokens name it, and new tokens are made of them.
    pub keyring: Arc<Keyring>,
    /// What this manager shows.
    pub credentials: Arc<Credentials>,
    /// Dials candidates that are approved.
    pub prober: Prober,
    /// How engines are reached, for what is asked of them.
    pub engines: EngineAccess,
    /// The body of `/metrics`.
    pub metrics: RenderMetrics,
    /// Asks managers for what is not in the state.
    pub peer_queries: Arc<dyn PeerQueries>,
    /// The ways to the other managers, who are asked how they are.
    pub peers: Peers,
    /// The way into containers.
    pub streams: Arc<Streams>,
    /// The bytes of checkpoints.
    pub blobs: Arc<Blobs>,
    /// Messages.
    pub hub: Arc<Hub>,
    /// Redis, if there is one.
    pub cache: Option<Reader>,
    /// The setting `api.health_grace`.
    pub health_grace: Duration,
}

impl fmt::Debug for Deps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deps")
            .field("consensus", &self.consensus)
            .finish_non_exhaustive()
    }
}

/// What all handlers share. Cheap to clone.
#[derive(Clone)]
struct App(Arc<Shared>);

struct Shared {
    consensus: Consensus,
    cache: Option<Reader>,
    /// For tokens that are unknown here.
    confirm: SharedRead,
    /// For those who ask how the cluster is; strangers with bad tokens must not be in their way.
    probe: SharedRead,
    verified: TokenCache,
    sign_in_codes: SignInCodes,
    verifier: Verifier,
    /// The attempts to exchange a JWT, by source address.
    sso_attempts: SourceRates,
    /// Whether the API is served over TLS.
    is_secure: bool,
    rates: Rates,
    keyring: Arc<Keyring>,
    credentials: Arc<Credentials>,
    reads: ReadMetrics,
    prober: Prober,
    engines: EngineAccess,
    metrics: RenderMetrics,
    peer_queries: Arc<dyn PeerQueries>,
    roll_call: Arc<MemberStatusPoller>,
    scanner: cluster::queries::Scanner,
    monitor: Arc<cluster::monitor::Monitor>,
    streams: Arc<Streams>,
    blobs: Arc<Blobs>,
    downloads: Arc<crate::saves::Downloads>,
    uploads: crate::saves::Uploads,
    hub: Arc<Hub>,
    openapi: Bytes,
    limits: Limits,
    quotas: Quotas,
    proxied: streams::proxy::Proxied,
    gateway: Arc<GatewayStatus>,
    screens: streams::screen::ScreenScheduler,
    activity: Arc<cluster::activity::ActivityRecorder>,
    peers: Peers,
    stopping: CancellationToken,
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App")
            .field("consensus", &self.0.consensus)
            .finish_non_exhaustive()
    }
}

impl App {
    fn new(
        deps: Deps,
        gateway: GatewayStatus,
        verifier: Verifier,
        limits: Limits,
        is_secure: bool,
        openapi: Bytes,
        stopping: CancellationToken,
    ) -> Self {
        hub::traffic::answer_peers(&deps.peers, &deps.hub);
        Self(Arc::new(Shared {
            activity: cluster::activity::ActivityRecorder::start(&deps, stopping.clone()),
            monitor: cluster::monitor::Monitor::start(&deps, stopping.clone()),
            gateway: gateway.answer_peers(&deps.peers),
            roll_call: MemberStatusPoller::start(deps.clone()),
            downloads: Arc::default(),
            uploads: Default::default(),
            sign_in_codes: SignInCodes::start(deps.peers.clone()),
            verifier,
            sso_attempts: SourceRates::new(access::sso::ATTEMPTS.0, access::sso::ATTEMPTS.1),
            is_secure,
            scanner: cluster::queries::Scanner::default(),
            consensus: deps.consensus,
            cache: deps.cache,
            confirm: SharedRead::default(),
            probe: SharedRead::default(),
            verified: TokenCache::default(),
            rates: Rates::new(limits.rate),
            keyring: deps.keyring,
            credentials: deps.credentials,
            reads: ReadMetrics::new(),
            prober: deps.prober,
            engines: deps.engines,
            metrics: deps.metrics,
            peer_queries: deps.peer_queries,
            streams: deps.streams,
            blobs: deps.blobs,
            hub: deps.hub,
            openapi,
            limits,
            quotas: Quotas::new(&limits),
            proxied: streams::proxy::Proxied::new(is_secure),
            screens: streams::screen::ScreenScheduler::default(),
            peers: deps.peers,
            stopping,
        }))
    }

    fn consensus(&self) -> &Consensus {
        &self.0.consensus
    }

    fn cache(&self) -> Option<&Reader> {
        self.0.cache.as_ref()
    }

    fn confirm(&self) -> &SharedRead {
        &self.0.confirm
    }

    fn probe(&self) -> &SharedRead {
        &self.0.probe
    }

    fn reads(&self) -> &ReadMetrics {
        &self.0.reads
    }

    fn quotas(&self) -> &Quotas {
        &self.0.quotas
    }

    fn proxied(&self) -> &streams::proxy::Proxied {
        &self.0.proxied
    }

    fn gateway(&self) -> &GatewayStatus {
        &self.0.gateway
    }

    fn screens(&self) -> &streams::screen::ScreenScheduler {
        &self.0.screens
    }

    fn activity(&self) -> &cluster::activity::ActivityRecorder {
        &self.0.activity
    }

    fn peers(&self) -> &Peers {
        &self.0.peers
    }

    fn prober(&self) -> &Prober {
        &self.0.prober
    }

    fn verified(&self) -> &TokenCache {
        &self.0.verified
    }

    fn verifier(&self) -> &Verifier {
        &self.0.verifier
    }

    fn rates(&self) -> &Rates {
        &self.0.rates
    }

    fn limits(&self) -> &Limits {
        &self.0.limits
    }

    fn keyring(&self) -> &Keyring {
        &self.0.keyring
    }

    fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    fn engines(&self) -> &EngineAccess {
        &self.0.engines
    }

    fn render_metrics(&self) -> String {
        (self.0.metrics)()
    }

    fn peer_queries(&self) -> &dyn PeerQueries {
        &*self.0.peer_queries
    }

    fn roll_call(&self) -> &MemberStatusPoller {
        &self.0.roll_call
    }

    fn scanner(&self) -> &cluster::queries::Scanner {
        &self.0.scanner
    }

    fn monitor(&self) -> &Arc<cluster::monitor::Monitor> {
        &self.0.monitor
    }

    fn streams(&self) -> &Streams {
        &self.0.streams
    }

    fn hub(&self) -> &Arc<Hub> {
        &self.0.hub
    }

    fn blobs(&self) -> &Arc<Blobs> {
        &self.0.blobs
    }

    fn openapi(&self) -> Bytes {
        self.0.openapi.clone()
    }

    /// Ends when this manager begins to stop.
    async fn stopping(&self) {
        self.0.stopping.cancelled().await;
    }
}

/// Every route, with its description.
fn routes() -> Routes {
    let routes = cluster::managers::routes(openapi::described());
    let routes = cluster::topology::routes(routes);
    let routes = cluster::queries::routes(routes);
    let routes = cluster::activity::routes(routes);
    let routes = cluster::settings::routes(routes);
    let routes = access::audit::routes(routes);
    let routes = access::authority::routes(routes);
    let routes = liveness::breaker::routes(routes);
    let routes = liveness::timeouts::routes(routes);
    let routes = access::join_tokens::routes(routes);
    let routes = access::tokens::routes(routes);
    let routes = access::namespaces::routes(routes);
    let routes = access::sso::routes(routes);
    let routes = access::browser::sign_in::routes(routes);
    let routes = cluster::dashboard::routes(routes);
    let routes = configs::values::routes(routes);
    let routes = containers::registry::routes(routes);
    let routes = containers::stats::routes(routes);
    let routes = streams::echo::routes(routes);
    let routes = containers::approve::routes(routes);
    let routes = engines::discovery::routes(routes);
    let routes = agents::read::routes(routes);
    let routes = agents::write::routes(routes);
    let routes = agents::dry_run::routes(routes);
    let routes = agents::emergency::routes(routes);
    let routes = agents::saves::routes(routes);
    let routes = bundles::routes(routes);
    let routes = checkpoints::routes(routes);
    let routes = migrations::migrate::routes(routes);
    let routes = migrations::drains::routes(routes);
    let routes = migrations::rebalance::routes(routes);
    let routes = engines::pools::routes(routes);
    let routes = engines::images::routes(routes);
    let routes = cluster::backup::routes(routes);
    let routes = streams::logs::routes(routes);
    let routes = streams::usage::routes(routes);
    let routes = streams::exec::routes(routes);
    let routes = streams::proxy::routes(routes);
    let routes = configs::secrets::routes(routes);
    let routes = engines::registry::routes(routes);
    let routes = engines::networks::routes(routes);
    let routes = cluster::events::routes(routes);
    let routes = cluster::gateway::routes(routes);
    let routes = hub::messages::routes(routes);
    let routes = hub::watch::routes(routes);
    let routes = hub::stats::routes(routes);
    let routes = hub::traffic::routes(routes);
    let routes = hub::keys::routes(routes);
    let routes = hub::dead_letters::routes(routes);
    cluster::ops::routes(routes)
}
