//! The HTTP API (`/api/v1`), which every manager serves.
//!
//! A write becomes a command, and its response is built from that command's reply. A read is served from a state that meets
//! the requested consistency. Every handler authorizes its caller (`App::admit`) before it reads the body.
//!
//! A request passes through TLS and the connection limits, routing, authorization and parsing, and then a write or a read. It
//! ends in a response or a `Problem`. TLS and the HTTP server itself belong to `http`.

/// Adds handlers to [`Routes`], each at the method and path of its own `#[utoipa::path]`. One by one: together they
/// would all be at every one of their paths.
macro_rules! routes {
    ($routes:ident: $($handler:ident),+) => {
        $routes$(.routes({
            // `utoipa_axum` finds the description by the handler's name.
            let $handler = super::serving::ErasedHandler(|request, app| {
                axum::handler::Handler::call($handler, request, app)
            });
            utoipa_axum::routes!($handler)
        }))+
    };
}

mod agent_changes;
mod agents;
mod approve;
mod audit;
mod auth;
mod authority;
mod backup;
mod breaker;
mod cached;
mod call;
mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod deprecated;
mod discovery;
mod drains;
mod echo;
mod engines;
mod errors;
mod events;
mod examples;
mod exec;
mod freshness;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod headers;
mod health;
mod hub;
mod hub_dead;
mod hub_stats;
mod hub_watch;
mod join_tokens;
mod liveness;
mod logs;
mod metrics;
mod migrations;
mod names;
mod networks;
mod new_tokens;
mod openapi;
mod ops;
mod parameters;
mod peer_queries;
mod pools;
mod proxy;
mod quotas;
mod reasons;
mod rebalance;
mod refusals;
mod released;
mod resource;
mod roll_call;
mod secrets;
mod serving;
mod shapes;
mod stats;
mod tokens;
mod topology;
pub mod types;
mod verified;
mod view;
mod watch;
mod write;

use std::{fmt, sync::Arc};

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

pub use self::deprecated::*;
use self::{auth::Confirm, metrics::ReadMetrics, quotas::Quotas, roll_call::RollCall, verified::Verified};
pub use self::{peer_queries::PeerQueries, serving::serve, shapes::ApiShapes};
pub use crate::http::{Hosts, Limits, Transport};
use crate::{
    blobs::Blobs,
    cache::Reader,
    consensus::Consensus,
    engine::EngineAccess,
    http::rate::Rates,
    hub::Hub,
    peers::Peers,
    probe::Prober,
    security::{Credentials, Keyring},
    session::Streams,
};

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
    confirm: Confirm,
    /// For those who ask how the cluster is; strangers with bad tokens must not be in their way.
    probe: Confirm,
    verified: Verified,
    rates: Rates,
    keyring: Arc<Keyring>,
    credentials: Arc<Credentials>,
    reads: ReadMetrics,
    prober: Prober,
    engines: EngineAccess,
    metrics: RenderMetrics,
    peer_queries: Arc<dyn PeerQueries>,
    roll_call: Arc<RollCall>,
    streams: Arc<Streams>,
    blobs: Arc<Blobs>,
    hub: Arc<Hub>,
    openapi: Bytes,
    limits: Limits,
    quotas: Quotas,
    proxied: proxy::Proxied,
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
    fn new(deps: Deps, limits: Limits, is_secure: bool, openapi: Bytes, stopping: CancellationToken) -> Self {
        Self(Arc::new(Shared {
            roll_call: RollCall::start(deps.clone()),
            consensus: deps.consensus,
            cache: deps.cache,
            confirm: Confirm::default(),
            probe: Confirm::default(),
            verified: Verified::default(),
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
            proxied: proxy::Proxied::new(is_secure),
            stopping,
        }))
    }

    fn consensus(&self) -> &Consensus {
        &self.0.consensus
    }

    fn cache(&self) -> Option<&Reader> {
        self.0.cache.as_ref()
    }

    fn confirm(&self) -> &Confirm {
        &self.0.confirm
    }

    fn probe(&self) -> &Confirm {
        &self.0.probe
    }

    fn reads(&self) -> &ReadMetrics {
        &self.0.reads
    }

    fn quotas(&self) -> &Quotas {
        &self.0.quotas
    }

    fn proxied(&self) -> &proxy::Proxied {
        &self.0.proxied
    }

    fn prober(&self) -> &Prober {
        &self.0.prober
    }

    fn verified(&self) -> &Verified {
        &self.0.verified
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

    fn roll_call(&self) -> &RollCall {
        &self.0.roll_call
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
    let routes = cluster::routes(openapi::described());
    let routes = topology::routes(routes);
    let routes = audit::routes(routes);
    let routes = authority::routes(routes);
    let routes = breaker::routes(routes);
    let routes = liveness::routes(routes);
    let routes = join_tokens::routes(routes);
    let routes = tokens::routes(routes);
    let routes = configs::routes(routes);
    let routes = containers::routes(routes);
    let routes = stats::routes(routes);
    let routes = echo::routes(routes);
    let routes = approve::routes(routes);
    let routes = discovery::routes(routes);
    let routes = agents::routes(routes);
    let routes = agent_changes::routes(routes);
    let routes = checkpoints::routes(routes);
    let routes = migrations::routes(routes);
    let routes = drains::routes(routes);
    let routes = rebalance::routes(routes);
    let routes = pools::routes(routes);
    let routes = backup::routes(routes);
    let routes = logs::routes(routes);
    let routes = exec::routes(routes);
    let routes = proxy::routes(routes);
    let routes = secrets::routes(routes);
    let routes = engines::routes(routes);
    let routes = networks::routes(routes);
    let routes = events::routes(routes);
    let routes = hub::routes(routes);
    let routes = hub_watch::routes(routes);
    let routes = hub_stats::routes(routes);
    let routes = hub_dead::routes(routes);
    ops::routes(routes)
}
