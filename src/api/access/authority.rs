//! `/api/v1/cluster/ca`: the cluster's CA, and another one in its place.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{CaCertificate, CaView, Changed},
    cluster::managers::local,
    command::{ClusterCommand, Command},
    http::{Problem, precondition},
    model::Scope,
    openapi::parameters::{Keyed, Local},
    request::{context, freshness::only_local},
    security::{Action, Leaf},
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, rotate)
}

impl App {
    /// Like [`Self::ca_view`]. A scoped token does not learn whose token requested a rotation.
    pub(crate) fn ca_view_in(&self, scope: &Scope) -> CaView {
        let mut view = self.ca_view();
        view.replacing.take_if(|_| !scope.is_cluster());
        view
    }

    /// The CA, as this manager sees it.
    pub(crate) fn ca_view(&self) -> CaView {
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

/// Get the cluster's CA
///
/// Includes the CA certificate, which clients use to verify managers. Needs no quorum, so the response may be stale.
#[utoipa::path(get, path = "/api/v1/cluster/ca", tag = "cluster",
    operation_id = "ca.get",
    params(Local),
    responses((status = 200, body = CaCertificate)))]
pub(crate) async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    only_local(&call.params(&["consistency"])?)?;
    let shown = CaCertificate {
        ca: app.ca_view_in(&call.caller.scope),
        certificate: app.keyring().ca().trust().pem().to_owned(),
    };
    let revision = app.consensus().state().revision();
    Ok(local(context::json(StatusCode::OK, revision, &shown)))
}

/// Rotate the cluster's CA
///
/// The managers generate a new CA and switch to it automatically, without dropping connections. `quorate cluster status`
/// shows the progress. The CA is also rotated whenever a manager is removed.
#[utoipa::path(post, path = "/api/v1/cluster/ca/rotate", tag = "cluster",
    operation_id = "ca.rotate", security(("token" = ["admin"])),
    params(Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 409, description = "`busy`: the CA was rotated several times, and some runners have not renewed their \
            certificates yet"),
    ))]
pub(super) async fn rotate(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let reason = format!("`{}` requested it", call.caller.name);
    let command = Command::Cluster(ClusterCommand::AskForCa { reason });
    let accepted = app.write(origin, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
