//! `…/proxy` of agents and containers, and `…/port-forward`: calls to what listens there. `docs/reference/proxy.md` says what holds.
//!
//! The audit says who has called what, before anything is sent, and once in a while: the log is no access log. A call is cut off
//! when its token ends, when another placement acts for its exclusive replica, and when this manager stops.

use std::{
    collections::HashMap,
    net::IpAddr,
    num::NonZeroU16,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    extract::{Request, State},
    response::Response,
    routing::any,
};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep},
};

use crate::{
    App, Routes,
    access::auth::Caller,
    http::{
        Code, PeerAddress, Problem,
        proxy::{Outbound, Tunnel},
        quota::QuotaPermit,
    },
    model::{
        Agent, AgentId, Container, Name, ProxyChoice, ProxyError, Role, Scope, StreamService, TokenId,
        hub::HubErrorKind,
    },
    request::{context::RequestContext, quotas, resource::Named},
    security::Action,
    session::Destination,
    state,
    wire::streams::Stream,
};

/// Between two looks at whether a call may go on.
const LOOK: Duration = Duration::from_secs(1);

/// For how long one record of the audit stands for the same calls.
const NOTED_FOR: Duration = Duration::from_secs(600);

/// Records that are remembered. One that is forgotten is only made once more.
const REMEMBERED: usize = 4096;

pub(crate) fn routes(routes: Routes) -> Routes {
    let mut routes = routes!(routes: port_forward);
    let (to_agent, to_container) = (erased!(to_agent), erased!(to_container));
    // OpenAPI has no wildcard for methods or paths, so these are described and routed separately.
    let described: [utoipa_axum::router::UtoipaMethodRouter<App>; 2] =
        [utoipa_axum::routes!(to_agent), utoipa_axum::routes!(to_container)];
    for (_, paths, _) in described {
        routes.get_openapi_mut().paths.paths.extend(paths.paths);
    }
    ["", "/", "/{*path}"].into_iter().fold(routes, |routes, rest| {
        routes
            .route(&format!("/api/v1/agents/{{name}}/proxy{rest}"), any(to_agent))
            .route(
                &format!("/api/v1/containers/{{name}}/proxy/{{port}}{rest}"),
                any(to_container),
            )
    })
}

/// Proxy a request to an agent
///
/// Forwards the request to a running replica: to the first port in the spec, or to the replica's socket if there is none. Any
/// method, query, body and protocol upgrade is accepted. A response with the `Quorate-Target` header comes from the agent.
#[utoipa::path(get, path = "/api/v1/agents/{name}/proxy/{path}", tag = "agents",
    operation_id = "agents.proxy", security(("token" = ["operator"])),
    params(
        ("name" = Name, Path, description = "name or id"),
        ("path" = String, Path, description = "the path that the agent sees; may be empty or contain slashes"),
        ("Quorate-Replica" = Option<u32>, Header, description = "the replica number; defaults to any running replica", minimum = 1),
        ("Quorate-Port" = Option<u16>, Header, description = "a port from the agent's spec to use instead of \
            the first", minimum = 1, maximum = 65535),
        ("Quorate-Timeout" = Option<u32>, Header, description = "seconds to wait for the response to start; \
            defaults to 120", minimum = 1, maximum = 120),
    ),
    responses(
        (status = 200, description = "The agent's response, with any status"),
        (status = 400, description = "`invalid_request`: the path refers to a parent directory, or a proxy header is not valid"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`busy`: no replica is running"),
        (status = 502, description = "`target_unreachable`: nothing is listening at the target"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
        (status = 504, description = "`no_reply`: the response did not start in time; `outcome_unknown`: the connection was lost"),
        (status = 508, description = "`loop_detected`: the request passed through the proxy too many times"),
    ))]
pub(super) async fn to_agent(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let outbound = outbound(&app, &mut call, 5)?;
    let (choice, scope) = (outbound.choice, &call.caller.scope);
    let reached = reach(&app, &call.caller, Some((&name, choice.replica)), |state| {
        Destination::of_agent_in(state, scope, &name, choice)
    })
    .await?;
    let name = &reached.destination.peer.name;
    let note = app.note_request(&call, "agents.proxy", Some(name));
    app.proxied().note(&call, Way::Agent, name, note).await?;
    reached.send(app, call.caller, outbound).await
}

/// Proxy a request to a container
///
/// Forwards the request to a port on the container's loopback interface. Any method, query, body and protocol upgrade is
/// accepted. A response with the `Quorate-Target` header comes from the container.
#[utoipa::path(get, path = "/api/v1/containers/{name}/proxy/{port}/{path}", tag = "containers",
    operation_id = "containers.proxy", security(("token" = ["admin"])),
    params(
        ("name" = Name, Path, description = "name or id"),
        ("port" = u16, Path, description = "a port on the container's loopback interface", minimum = 1, maximum = 65535),
        ("path" = String, Path, description = "the path that the target server sees; may be empty or contain slashes"),
        ("Quorate-Timeout" = Option<u32>, Header, description = "seconds to wait for the response to start; \
            defaults to 120", minimum = 1, maximum = 120),
    ),
    responses(
        (status = 200, description = "The target server's response, with any status"),
        (status = 400, description = "`invalid_request`: the path refers to a parent directory, or the port or a proxy header \
            is not valid"),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 502, description = "`target_unreachable`: nothing is listening at the target"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
        (status = 504, description = "`no_reply`: the response did not start in time; `outcome_unknown`: the connection was lost"),
        (status = 508, description = "`loop_detected`: the request passed through the proxy too many times"),
    ))]
pub(super) async fn to_container(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: Name = call.name_in(Container::AT)?;
    let port = call.parts.uri.path().split('/').nth(6);
    let port = port.and_then(|port| port.parse::<NonZeroU16>().ok());
    let port = port.ok_or_else(|| {
        Problem::new(
            Code::InvalidRequest,
            "`proxy/` must be followed by a port from 1 to 65535",
        )
    })?;
    let outbound = outbound(&app, &mut call, 6)?;
    let reached = reach(&app, &call.caller, None, |state| {
        Destination::of_container(state, &name, port.get())
    })
    .await?;
    let name = &reached.destination.peer.name;
    let note = app.note_request(&call, "containers.proxy", Some(name));
    app.proxied().note(&call, Way::Container, name, note).await?;
    reached.send(app, call.caller, outbound).await
}

/// Forward a TCP connection to a replica
///
/// Connects to a port in the replica's container. Send `Upgrade: tcp`; after the response, the connection carries the raw TCP
/// stream. In a container that it shares with other namespaces, a scoped token reaches only the ports in the agent's spec.
/// A caller token reaches those ports of an agent that it names in full, unless the gateway serves that agent over HTTP.
#[utoipa::path(get, path = "/api/v1/agents/{name}/port-forward", tag = "agents",
    operation_id = "agents.port_forward", security(("token" = ["operator"])),
    params(
        ("name" = Name, Path, description = "name or id"),
        ("replica" = Option<u32>, Query, description = "the replica number; defaults to any running replica", minimum = 1),
        ("port" = Option<u16>, Query, description = "any port on the container's loopback interface; defaults to the first \
            port in the spec, or else the replica's socket", minimum = 1, maximum = 65535),
    ),
    responses(
        (status = 101, description = "The connection is open"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`busy`: no replica is running"),
        (status = 426, description = "`upgrade_required`: the request lacks `Upgrade: tcp`"),
        (status = 502, description = "`target_unreachable`: nothing is listening at the target"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
    ))]
pub(super) async fn port_forward(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Connect).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica", "port"])?;
    let port: Option<NonZeroU16> = params.parse("port", "a port from 1 to 65535")?;
    let choice = ProxyChoice {
        replica: params.parse("replica", "a number")?,
        port: None,
    };
    let tunnel = Tunnel::of(&call.parts)?;
    let scope = &call.caller.scope;
    let find = |state: &state::State| {
        if call.caller.role == Role::Caller {
            let port = port.map(NonZeroU16::get);
            check_caller_token(state, &call.caller, &name)?;
            return Destination::for_tcp(state, &name, ProxyChoice { port, ..choice });
        }
        let declared = port.filter(|_| !may_reach_any_port(state, scope, &name));
        let choice = ProxyChoice {
            port: declared.map(NonZeroU16::get),
            ..choice
        };
        let mut found = Destination::of_agent_in(state, scope, &name, choice)?;
        for Destination { peer, .. } in &mut found {
            peer.port = port.map(NonZeroU16::get).or(peer.port);
        }
        Ok(found)
    };
    let TargetStream {
        stream,
        destination,
        place,
    } = reach(&app, &call.caller, Some((&name, choice.replica)), find).await?;
    let peer = destination.peer.clone();
    let note = app.note_request(&call, "agents.port_forward", Some(&peer.name));
    app.proxied().note(&call, Way::Tunnel, &peer.name, note).await?;
    Ok(tunnel.open(stream, &peer, while_welcome(app, call.caller, destination, place)))
}

/// Checks that a caller token may connect to an agent. The refusal does not reveal whether that exists.
///
/// A pattern such as `*` was meant for the gateway. No token reaches the socket on which an agent takes calls, or an agent that is
/// exposed over HTTP, because it could then pose as any other caller.
fn check_caller_token(state: &state::State, caller: &Caller, name: &Name) -> Result<(), ProxyError> {
    let agent = state.find_agent_in(&caller.scope, name).map(|agent| &agent.spec);
    let patterns = state.token(caller.token).and_then(|token| token.scope.as_ref());
    let is_allowed = agent.zip(patterns).is_some_and(|(spec, scope)| {
        scope
            .agents
            .iter()
            .any(|pattern| pattern.as_str() == spec.name.as_str())
            && (spec.exposes_tcp() || spec.expose.is_none() && !spec.ports.is_empty())
    });
    let why = "a caller token may connect only to an agent that it names in full, and that either exposes `tcp`, or has `ports` and is not exposed";
    is_allowed
        .then_some(())
        .ok_or_else(|| HubErrorKind::Forbidden.because(why).into())
}

/// Whether a port need not be in the agent's spec. A scope must be able to run a command there, and to have the containers to itself.
fn may_reach_any_port(state: &state::State, scope: &Scope, name: &Name) -> bool {
    let is_own = |id: AgentId| state.agent(id).is_some_and(|one| scope.covers(&one.spec.name));
    scope.is_cluster()
        || state.find_agent(name).is_some_and(|agent| {
            state.placements_of(agent.id).all(|placement| {
                let spec = state.spec_of(placement).unwrap_or(&agent.spec);
                let mut neighbours = state.placements_in(placement.container);
                state.check_exec(scope, spec).is_ok() && neighbours.all(|one| is_own(one.replica.agent))
            })
        })
}

fn outbound(app: &App, call: &mut RequestContext, segments: usize) -> Result<Outbound, Problem> {
    let outbound = Outbound::of(
        call.parts.clone(),
        call.take_body(),
        segments,
        app.proxied().scheme,
    )?;
    Ok(outbound.by(&format!("token:{}", call.caller.name)))
}

/// A stream to a proxy target, with the caller's quota permit for it.
struct TargetStream {
    stream: Stream,
    destination: Destination,
    place: QuotaPermit,
}

async fn reach(
    app: &App,
    caller: &Caller,
    agent: Option<(&Name, Option<u32>)>,
    find: impl Fn(&state::State) -> Result<Vec<Destination>, ProxyError>,
) -> Result<TargetStream, Problem> {
    let place = quotas::share(&app.quotas().proxied, caller, 1, "proxied requests")?;
    let (streams, consensus) = (app.streams(), app.consensus());
    let (stream, destination) = match agent {
        Some(agent) if caller.role == Role::Caller => {
            streams
                .reach_agent(consensus, StreamService::Tcp, agent, find)
                .await?
        }
        Some(agent) => {
            streams
                .reach_agent(consensus, StreamService::Proxy, agent, find)
                .await?
        }
        None => streams.reach(consensus, StreamService::Proxy, find).await?,
    };
    Ok(TargetStream {
        stream,
        destination,
        place,
    })
}

impl TargetStream {
    async fn send(self, app: App, caller: Caller, outbound: Outbound) -> Result<Response, Problem> {
        let until = while_welcome(app.clone(), caller, self.destination.clone(), self.place);
        let response = outbound.send(self.stream, &self.destination.peer, until).await;
        app.streams()
            .record_response(&self.destination, response.as_ref());
        response
    }
}

/// Ends when a call must not go on.
async fn while_welcome(app: App, caller: Caller, destination: Destination, _place: QuotaPermit) {
    let may_go_on = |state: &state::State| {
        app.still_welcome(&caller, state)
            && !destination.is_superseded(state)
            && (caller.role != Role::Caller
                || check_caller_token(state, &caller, &destination.peer.name).is_ok())
    };
    while may_go_on(&app.consensus().objects()) {
        tokio::select! {
            () = sleep(LOOK) => {}
            () = app.stopping() => return,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Way {
    Agent,
    Container,
    Tunnel,
}

/// Identifies the proxied requests that share one audit record.
type AuditKey = (TokenId, Option<IpAddr>, Way, Name);

/// The time from which an audit record covers requests, and whether the record has been written.
type AuditEntry = (Instant, Arc<OnceCell<()>>);

/// What the proxy of one manager keeps.
#[derive(Debug)]
pub(crate) struct Proxied {
    /// How this manager is called.
    scheme: &'static str,
    noted: Mutex<HashMap<AuditKey, AuditEntry>>,
}

impl Proxied {
    pub fn new(is_secure: bool) -> Self {
        Self {
            scheme: if is_secure { "https" } else { "http" },
            noted: Mutex::default(),
        }
    }

    /// Makes the record, unless one stands for this call. Calls that come together wait for the same one.
    fn note<F>(
        &self,
        call: &RequestContext,
        way: Way,
        object: &Name,
        note: F,
    ) -> impl Future<Output = Result<(), Problem>> + use<F>
    where
        F: Future<Output = Result<(), Problem>>,
    {
        let from = call.parts.extensions.get::<PeerAddress>().map(|from| from.0);
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if noted.len() >= REMEMBERED {
            noted.clear();
        }
        let fresh = || (Instant::now(), Arc::default());
        let record = noted
            .entry((call.caller.token, from, way, object.clone()))
            .or_insert_with(fresh);
        if record.0.elapsed() >= NOTED_FOR {
            *record = fresh();
        }
        let made = record.1.clone();
        async move { made.get_or_try_init(|| note).await.map(drop) }
    }
}
