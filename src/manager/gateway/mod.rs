//! The gateway: a second listener, through which outside callers reach the agents that have `expose` in their spec.
//!
//! ```text
//!  request ─> site ─> access ─┬─> http, mcp, a2a ─> balancer ─> pooled connection ─> runner ─> replica
//!           (which   (who may ├─> webhook, keys ─> hub
//!            agent)   call it) └─> directory
//!  connection to the port of an agent that exposes `tcp` ─> policy ─> runner ─> replica
//! ```
//!
//! Guarantees:
//!
//! - It has no route of the management API, and connects only to the first port or the socket of an exposed agent.
//! - A refusal is the same whether the agent is missing, not exposed, or not allowed for the caller.
//! - It runs on threads of its own, and limits connections, calls and request rates for each source and each caller.
//! - An MCP session, and an A2A context with its tasks, belong to the caller that started them.
//! - Any manager can serve any request. The only routing state that managers share is which replica has an A2A context.

mod a2a;
mod access;
mod affinity;
mod balancer;
mod directory;
mod forward;
mod health;
mod keys;
mod limits;
mod listener;
mod mcp;
mod pool;
mod prefix;
mod recent;
mod rewrite;
mod site;
mod traffic;
mod webhook;

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use futures::FutureExt;
use tokio::{runtime::Handle, sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::Instrument;

use self::{
    access::Caller,
    forward::{AnsweredBy, OnStop},
    limits::{CountedBody, Limits, Permit},
    site::Site,
    traffic::access_log::Entry,
};
pub use self::{
    listener::{Protocols, Server},
    traffic::{Counts, MINUTES, Traffic, access_log::CallExport},
};
use crate::{
    consensus::{Consensus, SharedRead},
    http::{Code, Problem, proxy::IdleTimer, workers::Workers},
    hub::Hub,
    model::{Agent, Cidr, Expose, ExposeAffinity, ExposeProtocol, GatewayAddress, GatewayHosts},
    oidc::Verifier,
    peers::Peers,
    security::Keyring,
    session::Streams,
};

/// The gateway's configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    pub address: GatewayAddress,
    pub trusted_proxies: Vec<Cidr>,
    /// The limit on connections, and separately on calls in flight.
    pub max_connections: usize,
    /// The same for one source or one token.
    pub max_per_client: usize,
    /// Requests per second for a client without a caller token.
    pub max_rate: u32,
    /// How long a call waits for a replica.
    pub wait: Duration,
    /// Whether hosts get the certificates from the ACME server.
    pub uses_acme: bool,
}

/// The status of a manager's gateway.
#[derive(Debug, Default)]
pub struct Listening {
    /// `None` if it does not listen.
    pub address: Option<GatewayAddress>,
    /// `None` if it does not use ACME.
    pub acme: Option<GatewayHosts>,
    /// Whether any certificate can be valid for the hosts in `expose.hosts`. The manager's own is not.
    pub covers_custom_hosts: bool,
    /// The settings that are not in effect, and why. Each text continues "the gateway …".
    pub problems: Vec<String>,
}

/// What the gateway needs from the rest of the manager.
#[derive(Clone)]
pub struct Deps {
    pub consensus: Consensus,
    pub streams: Arc<Streams>,
    pub hub: Arc<Hub>,
    pub peers: Peers,
    pub keyring: Arc<Keyring>,
    pub traffic: Arc<Traffic>,
    pub export: Arc<CallExport>,
    pub verifier: Verifier,
}

/// The state that all requests share. A change of the settings replaces it; calls in flight keep the old one.
struct Gateway {
    settings: Settings,
    deps: Deps,
    limits: Limits,
    balancer: Arc<balancer::Balancer>,
    pool: Arc<pool::Pool>,
    owners: Arc<a2a::Owners>,
    /// The A2A tasks that were found to belong to a caller.
    own_tasks: Arc<recent::Recent<()>>,
    /// Whether a process has a path.
    paths: recent::Recent<bool>,
    /// Whether a JWT was valid when it was last sent.
    valid_jwts: Arc<recent::Recent<bool>>,
    confirm: SharedRead,
    health: Arc<health::Health>,
    /// Why a port for raw TCP is not open.
    tcp_problem: watch::Sender<Option<String>>,
    /// The runtime of the rest of the manager.
    manager: Handle,
    stopping: CancellationToken,
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gateway").field(&self.settings).finish()
    }
}

/// An authorized request to an agent.
#[derive(Debug, Clone)]
struct Call {
    gateway: Arc<Gateway>,
    agent: Arc<Agent>,
    expose: Expose,
    caller: Caller,
    site: Site,
    client: IpAddr,
    /// Counts the call against the limits, until its response has ended.
    permit: Arc<Permit>,
}

fn stopping() -> Problem {
    Problem::new(
        Code::OutcomeUnknown,
        "this manager is stopping: use another manager",
    )
}

impl Gateway {
    /// Must be called on the manager's runtime.
    fn new(settings: Settings, deps: Deps, stopping: CancellationToken) -> Self {
        Self {
            limits: Limits::new(&settings),
            owners: a2a::shared_with(&deps.peers),
            own_tasks: Arc::default(),
            settings,
            deps,
            balancer: Arc::default(),
            pool: Arc::default(),
            valid_jwts: Arc::default(),
            paths: Default::default(),
            confirm: SharedRead::default(),
            health: Arc::new(health::Health::new()),
            tcp_problem: watch::Sender::default(),
            manager: Handle::current(),
            stopping,
        }
    }

    /// The same gateway with other settings.
    fn with(&self, settings: Settings) -> Self {
        Self {
            limits: self.limits.with(&settings),
            owners: self.owners.clone(),
            own_tasks: self.own_tasks.clone(),
            settings,
            deps: self.deps.clone(),
            balancer: self.balancer.clone(),
            pool: self.pool.clone(),
            valid_jwts: self.valid_jwts.clone(),
            paths: Default::default(),
            confirm: SharedRead::default(),
            health: self.health.clone(),
            tcp_problem: self.tcp_problem.clone(),
            manager: self.manager.clone(),
            stopping: self.stopping.clone(),
        }
    }

    /// Runs a task on the manager's runtime. Connections that it opens are shared with the manager, and so must not depend on
    /// threads that a flood can keep busy. Returns `None` if the manager has stopped.
    async fn on_manager<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        AbortOnDropHandle::new(self.manager.spawn(task.boxed()))
            .await
            .ok()
    }

    /// Waits until the local state has every change that was acknowledged before this call, if a quorum can confirm that.
    async fn catch_up(self: &Arc<Self>) -> bool {
        let gateway = self.clone();
        let read = async move { gateway.confirm.up_to_date(&gateway.deps.consensus).await.is_ok() };
        self.on_manager(read).await == Some(true)
    }
}

impl Call {
    /// `session` is the cookie for a browser that has just signed in.
    async fn serve(self, request: Request, session: Option<HeaderValue>) -> Response {
        let (began, version) = (Instant::now(), request.version());
        Entry::identify(&self, &request);
        let response = match access::check_origin(&self, request.headers()) {
            Ok(shared_with) => {
                let idle = IdleTimer::of(&request);
                let dispatched = std::pin::pin!(self.dispatch(request));
                let answered = idle.suspend(self.expose.timeout(), dispatched).await;
                let mut response = answered.into_response();
                access::share(&mut response, shared_with);
                let headers = response.headers_mut();
                access::protect_cookies(headers);
                headers.extend(session.map(|cookie| (header::SET_COOKIE, cookie)));
                // A shared cache cannot tell from a cookie that the response needed a credential.
                if self.caller.is_ambient() && !self.site.has_prefix {
                    headers.append(header::CACHE_CONTROL, HeaderValue::from_static("private"));
                }
                response
            }
            Err(problem) => problem.into_response(),
        };
        let replica = response.extensions().get().map(|AnsweredBy(ordinal, _)| *ordinal);
        tracing::debug!(status = response.status().as_u16(), replica, took = ?began.elapsed(), "answered a call");
        let traffic = &self.gateway.deps.traffic;
        traffic.record(
            self.agent.id,
            response.status().is_server_error(),
            began.elapsed(),
        );
        let permit = self.permit;
        match version {
            Version::HTTP_2 => response.map(|body| Body::new(CountedBody { body, permit })),
            _ => response,
        }
    }

    /// Moves a call off the gateway's threads if its body is large, and may have to be parsed or hashed.
    async fn dispatch(&self, request: Request) -> Result<Response, Problem> {
        // Not the API's pool, because these callers may be anonymous.
        static WORKERS: Workers = Workers::new("gateway-bodies");
        if matches!(self.expose.protocol, ExposeProtocol::Http) || crate::http::body::is_small(request.body())
        {
            return self.by_protocol(request).await;
        }
        let call = self.clone();
        let handler = async move { call.by_protocol(request).await.into_response() };
        Ok(WORKERS.run(handler.in_current_span().boxed()).await)
    }

    async fn by_protocol(&self, request: Request) -> Result<Response, Problem> {
        match self.expose.protocol {
            ExposeProtocol::Http => self.http(request).await,
            ExposeProtocol::Mcp | ExposeProtocol::McpStdio => Box::pin(mcp::serve(self, request)).await,
            ExposeProtocol::A2a => Box::pin(a2a::serve(self, request)).await,
            ExposeProtocol::Keys => Box::pin(keys::serve(self, request)).await,
            ExposeProtocol::Webhook => Box::pin(webhook::serve(self, request)).await,
            ExposeProtocol::Tcp => Err(Problem::new(Code::NotFound, "the agent is not exposed over HTTP")),
        }
    }

    async fn http(&self, request: Request) -> Result<Response, Problem> {
        let (uri, is_upgrade) = (request.uri(), request.headers().contains_key(header::UPGRADE));
        // A page's relative links work only below `/NAME/`.
        if self.site.has_prefix && request.method() == Method::GET && !uri.path()[1..].contains('/') {
            let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
            if let (Ok(to), false) = (
                HeaderValue::from_bytes(format!("{}/{query}", uri.path()).as_bytes()),
                is_upgrade,
            ) {
                return Ok((StatusCode::PERMANENT_REDIRECT, [(header::LOCATION, to)]).into_response());
            }
        }
        let link = self.own_link(&request);
        let request = self.validate(request)?;
        let keyed = self.keyed_replica(&request);
        let uses_cookie = keyed.is_none() && self.expose.affinity == Some(ExposeAffinity::Cookie);
        let cookie = uses_cookie
            .then(|| affinity::Cookie::of(&request.headers))
            .flatten();
        let pin = keyed.or(cookie.map(|cookie| cookie.pin(&request.headers)));
        let on_stop = if request.is_upgrade() {
            OnStop::Yield
        } else {
            OnStop::Finish
        };
        let mut response = self
            .forward_with(request, pin.unwrap_or_default(), on_stop, forward::UNCHANGED)
            .await?;
        let by = response.extensions().get::<AnsweredBy>().copied();
        let missed = link
            .zip(by)
            .filter(|_| response.status() == StatusCode::NOT_FOUND);
        if let Some((link, by)) = missed
            && let Some(redirect) = Box::pin(self.retry_link(link, by)).await
        {
            return Ok(redirect);
        }
        if uses_cookie {
            affinity::remember(&mut response, cookie, &self.site);
        }
        Ok(response)
    }
}
