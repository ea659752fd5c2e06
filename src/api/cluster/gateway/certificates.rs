//! `/api/v1/gateway/certificates`: the certificates from the ACME server.

use std::{sync::Arc, time::SystemTime};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{Changed, GatewayCertificate, List},
    command::{ClusterCommand, Command},
    http::{Code, Problem, params::Paging, precondition},
    model::{CertificateState, GatewayHosts, HostName, MAX_CERTIFICATES, Name, Timestamp},
    openapi::parameters::{Fresh, Keyed, Paged},
    request::{
        context::json,
        freshness::{LIST, READ},
    },
    security::Action,
    state,
};

const CERTIFICATES: &str = "/api/v1/gateway/certificates/";

pub(super) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, renew)
}

pub(super) fn view(state: &state::State, host: HostName, agent: Option<&Name>) -> GatewayCertificate {
    let now = Timestamp::from(SystemTime::now());
    let known = state.certificate(host.as_str());
    let is_left_out = known.is_none() && !state.has_room_for_certificate();
    let record = known.cloned().unwrap_or_default();
    let limit = || {
        format!(
            "{host} has no certificate, because the cluster is limited to {MAX_CERTIFICATES}: expose fewer agents or hosts"
        )
    };
    let renews_at = record.issued.as_ref().map(|issued| issued.renews_at);
    GatewayCertificate {
        agent: agent.cloned(),
        state: if is_left_out {
            CertificateState::Failed
        } else {
            record.state(now)
        },
        ordering: record.is_requested || record.challenge.is_some(),
        expires_at: record.issued.as_ref().map(|issued| issued.expires_at),
        next_order_at: record
            .failure
            .as_ref()
            .map(|failure| failure.retries_at)
            .or(renews_at),
        problem: record.problem(&host, now).or_else(|| is_left_out.then(limit)),
        host,
    }
}

/// The certificates of all declared hosts, sorted by host.
pub(super) fn all(state: &state::State, own: Option<&GatewayHosts>) -> Vec<GatewayCertificate> {
    let mut hosts = own.map(|own| state.declared_hosts(own)).unwrap_or_default();
    hosts.sort_unstable();
    hosts
        .into_iter()
        .map(|(host, agent)| view(state, host, agent))
        .collect()
}

fn declared(app: &App, state: &state::State, host: HostName) -> Result<GatewayCertificate, Problem> {
    let listening = app.gateway().listening.load();
    let Some(own) = &listening.acme else {
        let detail =
            "automatic certificates are off: they need `acme.directory`, and a `gateway.listen` with TLS";
        return Err(Problem::new(Code::NotFound, detail));
    };
    match state
        .declared_hosts(own)
        .into_iter()
        .find(|(one, _)| *one == host)
    {
        Some((host, agent)) => Ok(view(state, host, agent)),
        None => Err(Problem::new(
            Code::NotFound,
            format!(
                "the gateway does not serve `{host}`: run `quorate gateway certificates` to list its hosts"
            ),
        )),
    }
}

/// List the gateway's certificates
///
/// Has one item for each host for which the cluster orders a certificate, sorted by host. It is empty unless `acme.directory` is set.
#[utoipa::path(get, path = "/api/v1/gateway/certificates", tag = "gateway",
    operation_id = "gateway.list_certificates",
    params(Fresh, Paged),
    responses((status = 200, body = List<GatewayCertificate>)))]
async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let params = call.params(LIST)?;
    let paging = Paging::of(&params)?;
    let (after, view) = (paging.after::<HostName>()?, app.view(&params).await?);
    let all = all(&view.state, app.gateway().listening.load().acme.as_ref());
    let rest = all.into_iter().filter(|one| Some(&one.host) > after.as_ref());
    let rest: Vec<_> = rest.map(Arc::new).collect();
    Ok(view.list(
        &paging,
        rest.iter(),
        |_, _| None,
        |one| one.host.to_string(),
        GatewayCertificate::clone,
    ))
}

/// Get the certificate of a host
#[utoipa::path(get, path = "/api/v1/gateway/certificates/{host}", tag = "gateway",
    operation_id = "gateway.get_certificate",
    params(("host" = HostName, Path, description = "the host name"), Fresh),
    responses(
        (status = 200, body = GatewayCertificate),
        (status = 404, description = "`not_found`: the cluster orders no certificate for this host"),
    ))]
async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    let host = call.name_in(CERTIFICATES)?;
    let view = app.view(&call.params(READ)?).await?;
    let certificate = declared(&app, &view.state, host)?;
    Ok(json(StatusCode::OK, view.state.revision(), &certificate))
}

/// Order a host's certificate now
///
/// Starts an order without waiting for the renewal time or the backoff. The certificate has `ordering` set until the order has ended.
#[utoipa::path(post, path = "/api/v1/gateway/certificates/{host}/renew", tag = "gateway",
    operation_id = "gateway.renew_certificate", security(("token" = ["admin"])),
    params(("host" = HostName, Path, description = "the host name"), Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: the cluster orders no certificate for this host"),
    ))]
async fn renew(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let host = call.name_in(CERTIFICATES)?;
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let view = app.view(&params).await?;
    let command = ClusterCommand::RenewCertificate(declared(&app, &view.state, host)?.host);
    let accepted = app
        .write(call.origin(&body)?, Command::Cluster(command), |_| None)
        .await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
