//! `/api/v1/cluster/ca`: the cluster's CA, and another one in its place.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    api::{
        App, Routes,
        cluster::managers::local,
        openapi::parameters::{Keyed, Local},
        request::{context, freshness::only_local},
    },
    api_types::{CaCertificate, CaView, Changed},
    command::{ClusterCommand, Command},
    http::{Problem, precondition},
    security::{Action, Leaf},
};

pub(in crate::api) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, rotate)
}

impl App {
    /// The CA, as this manager sees it.
    pub(in crate::api) fn ca_view(&self) -> CaView {
        let ca = self.keyring().ca();
        let state = self.consensus().objects();
        let authority = state.authority();
        CaView {
            fingerprint: ca.fingerprint().to_string(),
            ends_at: ca.trust().not_after().into(),
            manager_ends_at: self.credentials().with_leaf(Leaf::not_after).into(),
            earlier: authority.cas.len().saturating_sub(1),
            runners_to_renew: state.runners_to_renew(),
            replacing: authority.wanted.clone(),
        }
    }
}

/// Shows the cluster's CA with its certificate, which clients check managers by. Needs no quorum, and may be old.
#[utoipa::path(get, path = "/api/v1/cluster/ca", tag = "cluster",
    operation_id = "ca.get",
    params(Local),
    responses((status = 200, body = CaCertificate)))]
pub(in crate::api) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Read).await?;
    only_local(&call.params(&["consistency"])?)?;
    let shown = CaCertificate {
        ca: app.ca_view(),
        certificate: app.keyring().ca().trust().pem().to_owned(),
    };
    let revision = app.consensus().state().revision();
    Ok(local(context::json(StatusCode::OK, revision, &shown)))
}

/// Has another CA take the place of this one. The managers make it and go on by themselves, without a connection lost;
/// `quorate cluster status` shows how far they are. It is also done whenever a manager was removed.
#[utoipa::path(post, path = "/api/v1/cluster/ca/rotate", tag = "cluster",
    operation_id = "ca.rotate", security(("token" = ["admin"])),
    params(Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: it was replaced several times, and not all runners have followed yet"),
    ))]
pub(super) async fn rotate(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let reason = format!("`{}` asked for it", call.caller.name);
    let command = Command::Cluster(ClusterCommand::AskForCa { reason });
    let accepted = app.write(origin, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
