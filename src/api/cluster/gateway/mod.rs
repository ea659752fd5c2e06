//! `/api/v1/gateway`: the gateway's listeners, its policy, and the exposed agents with their calls.
//!
//! Each manager knows only its own listener and its own counts, so the responding manager asks the others.

mod certificates;
mod health;
mod policy;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use futures::future::join;
use serde::{Deserialize, Serialize};
use serde_json::json;

use self::health::ProblemsRequest;
pub(crate) use self::health::gateway_checks;
use crate::{
    App, Routes,
    api_types::{Changed, ExposedAgent, GatewayCalls, GatewayListener, GatewayView, List, mark_admin_advice},
    command::{ClusterCommand, Command},
    gateway::{Counts, Listening, MINUTES, Traffic},
    http::{Code, Problem, params::Paging, precondition},
    model::{
        Agent, AgentId, ExposeAuth, GatewayAddress, GatewayPolicy, HostName, ManagerId, Name, Timestamp,
    },
    openapi::parameters::{Expecting, Fresh, InNamespace, Keyed, Paged},
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
    request::{
        context::json,
        freshness::{NAMESPACED_LIST, READ},
        resource::named,
    },
    security::Action,
    state,
};

const AGENTS: &str = "/api/v1/gateway/agents/";
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn routes(routes: Routes) -> Routes {
    let routes = certificates::routes(routes);
    routes!(routes: get, set_policy, list_agents, get_agent)
}

/// This manager's gateway.
#[derive(Debug, Default)]
pub struct GatewayStatus {
    pub listening: Arc<ArcSwap<Listening>>,
    pub traffic: Arc<Traffic>,
}

/// Requests a manager's address, and its counts from the minute `first` on.
#[derive(Debug, Serialize, Deserialize)]
struct StatusRequest {
    agents: Vec<AgentId>,
    first: u64,
    /// Otherwise all calls are reported for the first minute.
    by_minute: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct StatusReport {
    address: Option<GatewayAddress>,
    counts: BTreeMap<(AgentId, u64), Counts>,
}

impl PeerRequest for StatusRequest {
    const ID: QuestionId = QuestionId(63);
    type Answer = StatusReport;
}

/// Requests a manager's refused signatures from the minute `first` on.
#[derive(Debug, Serialize, Deserialize)]
struct RefusalsRequest {
    first: u64,
}

impl PeerRequest for RefusalsRequest {
    const ID: QuestionId = QuestionId(65);
    type Answer = Vec<((AgentId, u64), u64)>;
}

impl GatewayStatus {
    /// Starts responding to the other managers.
    pub(crate) fn answer_peers(self, peers: &Peers) -> Arc<Self> {
        let status = Arc::new(self);
        peers.answer(
            ConnectionKind::FORWARD,
            &status,
            |status, _, request: StatusRequest| async move { Ok(status.report(&request)) },
        );
        peers.answer(
            ConnectionKind::FORWARD,
            &status,
            |status, _, request: RefusalsRequest| async move {
                Ok(status.traffic.refused_signatures(request.first))
            },
        );
        peers.answer(
            ConnectionKind::FORWARD,
            &status,
            |status, _, ProblemsRequest| async move { Ok(status.listening.load().problems.clone()) },
        );
        status
    }

    fn report(&self, request: &StatusRequest) -> StatusReport {
        let mut counts = BTreeMap::<_, Counts>::new();
        for agent in &request.agents {
            for (minute, calls) in self.traffic.of(*agent, request.first) {
                let minute = if request.by_minute { minute } else { request.first };
                counts.entry((*agent, minute)).or_default().add(&calls);
            }
        }
        let address = self.listening.load().address.clone();
        StatusReport { address, counts }
    }
}

/// The reports of all managers that responded.
struct Survey {
    request: StatusRequest,
    reports: BTreeMap<ManagerId, StatusReport>,
    /// By agent and minute.
    refused_signatures: BTreeMap<(AgentId, u64), u64>,
    unanswered: Vec<ManagerId>,
    /// The responding manager's gateway.
    own: Arc<Listening>,
}

impl Survey {
    async fn of(app: &App, agents: Vec<AgentId>, by_minute: bool) -> Self {
        let first = (Traffic::minute() + 1).saturating_sub(MINUTES);
        let request = StatusRequest {
            agents,
            first,
            by_minute,
        };
        let (others, refusals) = join(
            app.peers().ask_others(&request, PEER_TIMEOUT),
            app.peers().ask_others(&RefusalsRequest { first }, PEER_TIMEOUT),
        )
        .await;
        let mut refused_signatures = BTreeMap::new();
        let own = app.gateway().traffic.refused_signatures(first);
        for (key, count) in refusals.answered.into_values().flatten().chain(own) {
            *refused_signatures.entry(key).or_default() += count;
        }
        let mut reports = others.answered;
        reports.insert(app.consensus().id(), app.gateway().report(&request));
        Self {
            request,
            reports,
            refused_signatures,
            unanswered: others.unanswered,
            own: app.gateway().listening.load_full(),
        }
    }

    fn addresses(&self) -> impl Iterator<Item = (ManagerId, &GatewayAddress)> {
        self.reports
            .iter()
            .filter_map(|(id, report)| Some((*id, report.address.as_ref()?)))
    }

    fn calls(&self, agent: AgentId, first: u64, minutes: u64) -> GatewayCalls {
        let (mut sum, range) = (Counts::default(), (agent, first)..(agent, first + minutes));
        let all = self
            .reports
            .values()
            .flat_map(|report| report.counts.range(range.clone()));
        all.for_each(|(_, counts)| sum.add(counts));
        GatewayCalls {
            since: Timestamp(first * 60_000),
            count: sum.latencies.count(),
            errors: sum.errors,
            refused_signatures: self.refused_signatures.range(range).map(|(_, count)| count).sum(),
            p50_micros: sum.latencies.percentile(50),
            p99_micros: sum.latencies.percentile(99),
        }
    }

    fn host_problem(&self, state: &state::State, agent: &Agent, address: &GatewayAddress) -> Option<String> {
        let hosts = agent.spec.hosts();
        if let Some(host) = hosts.iter().find(|host| host.as_str() == address.host()) {
            return Some(format!(
                "{host} is the gateway's own host, where the path names the agent: use another host, or change `gateway.url`"
            ));
        }
        for host in hosts {
            let owner = state.agent_below(host.as_str(), address.domain.as_deref());
            if let Some(owner) = owner.filter(|owner| owner.id != agent.id) {
                let namespace = state.namespace_of(&agent.spec.name);
                let owner = match namespace.is_none_or(|one| one.name.owns(&owner.spec.name)) {
                    true => format!("agent `{}`", owner.spec.name),
                    false => "another agent".to_owned(),
                };
                return Some(format!(
                    "{host} leads to {owner}, because it is that agent's name below `gateway.domain`: use another host"
                ));
            }
        }
        let is_uncovered = self.own.address.is_some() && !self.own.covers_custom_hosts;
        let host = hosts.first().filter(|_| is_uncovered)?;
        Some(format!(
            "the gateway has no certificate for {host}: set `acme.directory`, or `gateway.cert_file`"
        ))
    }

    fn view(&self, state: &state::State, agent: &Agent) -> ExposedAgent {
        let (name, first) = (&agent.spec.name, self.request.first);
        let expose = agent.spec.expose.clone().unwrap_or_default();
        let address = self.addresses().next().map(|(_, address)| address);
        let off =
            "no manager has a gateway: set `gateway.listen`, or see `quorate gateway status` if it is set";
        let problem = |address| {
            state
                .withdrawn_host_problem(agent)
                .or_else(|| state.exposure_problem(&agent.spec))
                .or_else(|| self.host_problem(state, agent, address))
        };
        let hosts = address
            .filter(|_| !agent.spec.exposes_tcp())
            .map(|address| Hosts::of(state, agent, address, &self.own))
            .unwrap_or_default();
        let url_of = |host: &HostName| Some(address?.origin_of(host.as_str()) + expose.protocol.entry_path());
        let certified = hosts.certified.into_iter();
        let minutes = (first..first + MINUTES).filter(|_| self.request.by_minute);
        let mut view = ExposedAgent {
            name: name.clone(),
            protocol: expose.protocol,
            auth: expose.auth,
            url: address.map(|address| address.agent_url(name, expose.protocol)),
            host_url: address
                .filter(|_| hosts.has_own)
                .and_then(|address| address.host_url(name, expose.protocol)),
            custom_urls: hosts.custom.iter().filter_map(url_of).collect(),
            certificates: certified
                .map(|(host, agent)| certificates::view(state, host, agent))
                .collect(),
            problem: address.map_or_else(|| Some(off.into()), problem),
            calls: self.calls(agent.id, first, MINUTES),
            minutes: minutes.map(|minute| self.calls(agent.id, minute, 1)).collect(),
        };
        if agent.spec.exposes_tcp() {
            view.auth = ExposeAuth::None;
            view.url = address
                .zip(state.tcp_port(agent.id))
                .map(|(address, port)| address.tcp_url(port));
        }
        if state.namespace_of(name).is_some() {
            let of_certificates = view
                .certificates
                .iter_mut()
                .filter_map(|one| one.problem.as_mut());
            for problem in of_certificates.chain(view.problem.as_mut()) {
                mark_admin_advice(problem);
            }
        }
        view
    }
}

/// The hosts at which an agent is served.
#[derive(Default)]
struct Hosts<'a> {
    /// Whether `NAME.DOMAIN` leads to it.
    has_own: bool,
    custom: Vec<HostName>,
    /// Those that get a certificate from the ACME server. The gateway's own host has no agent.
    certified: Vec<(HostName, Option<&'a Name>)>,
}

impl<'a> Hosts<'a> {
    fn of(state: &state::State, agent: &'a Agent, address: &GatewayAddress, own: &Listening) -> Self {
        let name = &agent.spec.name;
        let is_served = |host: &str| {
            state.agent_of_host(host).is_some()
                && state.agent_below(host, address.domain.as_deref()).is_none()
                && host != address.host()
        };
        let custom = agent.granted_hosts().filter(|host| is_served(host.as_str()));
        let custom: Vec<_> = custom.cloned().collect();
        let mut has_own = address.domain.is_some();
        let mut certified = Vec::new();
        if let Some(acme) = &own.acme {
            let below = acme.of_agent(name).filter(|_| has_own);
            has_own = below.is_some();
            certified.extend(
                acme.url
                    .iter()
                    .chain(&acme.domain)
                    .take(1)
                    .map(|host| (host.clone(), None)),
            );
            certified.extend(
                below
                    .into_iter()
                    .chain(custom.clone())
                    .map(|host| (host, Some(name))),
            );
        }
        Self {
            has_own,
            custom,
            certified,
        }
    }
}

/// Get the gateway's listeners and policy
#[utoipa::path(get, path = "/api/v1/gateway", tag = "gateway",
    operation_id = "gateway.get",
    params(Fresh),
    responses((status = 200, body = GatewayView)))]
async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let view = app.view(&call.params(READ)?).await?;
    let (survey, settings) = (
        Survey::of(&app, Vec::new(), false).await,
        view.state.gateway_settings(),
    );
    let problems = health::problems(&app, survey.reports.keys().copied().collect()).await;
    let listeners = survey.addresses().map(|(manager, address)| GatewayListener {
        manager,
        url: address.url(),
        domain: address.domain.clone(),
    });
    let is_own = |id: AgentId| {
        view.state
            .agent(id)
            .is_some_and(|one| view.scope.covers(&one.spec.name))
    };
    let refused = survey.refused_signatures.iter();
    let refused = refused.filter(|((agent, _), _)| view.scope.is_cluster() || is_own(*agent));
    let gateway = GatewayView {
        problems,
        listeners: listeners.collect(),
        refused_signatures: refused.map(|(_, count)| count).sum(),
        unanswered: survey.unanswered,
        policy: policy::policy_in(&view.state, &view.scope),
        version: settings.version,
    };
    Ok(json(StatusCode::OK, view.state.revision(), &gateway))
}

/// Set the gateway's policy
///
/// An agent that may no longer be public requires a token from then on, and a host that is no longer allowed is not served.
/// TCP connections that are no longer allowed are reset, and an agent whose port is outside a new range gets another one.
#[utoipa::path(put, path = "/api/v1/gateway/policy", tag = "gateway",
    operation_id = "gateway.set_policy", security(("token" = ["admin"])),
    params(Expecting, Keyed),
    request_body = GatewayPolicy,
    responses(
        (status = 200, body = Changed),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current policy"),
        (status = 422, description = "`invalid_spec`: the range of TCP ports is empty, or has more than 1,000"),
    ))]
async fn set_policy(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let (policy, body) = call.json::<Arc<GatewayPolicy>>().await?;
    policy
        .check_tcp_ports()
        .map_err(|detail| Problem::new(Code::InvalidSpec, detail))?;
    policy
        .check()
        .map_err(|detail| Problem::new(Code::InvalidField, detail))?;
    let command = Command::Cluster(ClusterCommand::SetGatewayPolicy { policy, condition });
    let current = |state: &state::State| {
        let settings = state.gateway_settings();
        Some((settings.version, json!(settings.policy)))
    };
    let accepted = app.write(call.origin(&body)?, command, current).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

/// List the exposed agents
///
/// Sorted by name, with their URLs and their calls of the last 15 minutes.
#[utoipa::path(get, path = "/api/v1/gateway/agents", tag = "gateway",
    operation_id = "gateway.list_agents",
    params(InNamespace, Fresh, Paged),
    responses((status = 200, body = List<ExposedAgent>)))]
async fn list_agents(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let params = call.params(NAMESPACED_LIST)?;
    let paging = Paging::of(&params)?;
    let (after, view) = (paging.after::<Name>()?, app.view(&params).await?);
    let agents = || view.state.exposed_agents_in(&view.scope, after.as_ref());
    let selected = agents().filter(|agent| paging.selector.holds(|key| agent.spec.labels.get(key)));
    let ids = selected.take(paging.limit).map(|agent| agent.id).collect();
    let survey = Survey::of(&app, ids, false).await;
    Ok(view.list(
        &paging,
        agents(),
        |agent, key| agent.spec.labels.get(key),
        |agent| agent.spec.name.to_string(),
        |agent| survey.view(&view.state, agent),
    ))
}

/// Get an exposed agent
///
/// Returns its URLs, and its calls in each of the last 15 minutes.
#[utoipa::path(get, path = "/api/v1/gateway/agents/{name}", tag = "gateway",
    operation_id = "gateway.get_agent",
    params(("name" = Name, Path, description = "name or id"), Fresh),
    responses(
        (status = 200, body = ExposedAgent),
        (status = 404, description = "`not_found`: there is no such agent, or it is not exposed"),
    ))]
async fn get_agent(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    let name: Name = call.name_in(AGENTS)?;
    let view = app.view(&call.params(READ)?).await?;
    let agent = named::<Agent>(&view, &name)?;
    if agent.spec.expose.is_none() {
        let detail =
            format!("agent `{name}` is not exposed: run `quorate agent update {name} --expose http`");
        return Err(Problem::new(Code::NotFound, detail));
    }
    let survey = Survey::of(&app, vec![agent.id], true).await;
    Ok(json(
        StatusCode::OK,
        view.state.revision(),
        &survey.view(&view.state, agent),
    ))
}
