//! `/api/v1/cluster/join-tokens`: what lets runners and managers in. Only for administrators.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};

use super::{
    auth::clock,
    new_tokens::{end_of, gone, shown_once},
};
use crate::{
    App, Routes,
    api_types::{Changed, JoinTokenRequest, JoinTokenView, List, NewToken},
    command::{ClusterCommand, Command, Outcome},
    http::{Code, Problem, precondition},
    model::{JoinBounds, JoinRole, JoinToken, JoinTokenId},
    openapi::parameters::{Fresh, Keyed, Paged},
    request::resource::{self, Resource},
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, create, revoke)
}

impl Resource for JoinToken {
    type Id = JoinTokenId;
    type Key = JoinTokenId;
    type View = JoinTokenView;

    const READ: Action = Action::Admin;
    const WRITE: Action = Action::Admin;

    fn id(number: u64) -> JoinTokenId {
        JoinTokenId(number)
    }

    fn made(outcome: &Outcome) -> Option<JoinTokenId> {
        match outcome {
            Outcome::JoinTokenCreated(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<JoinTokenId>) -> impl Iterator<Item = &Arc<Self>> {
        let all = state.join_tokens();
        all.filter(move |token| after.is_none_or(|after| token.id > after))
    }

    fn key(&self) -> JoinTokenId {
        self.id
    }

    fn view(&self, _: &state::State) -> JoinTokenView {
        JoinTokenView::from(self)
    }
}

/// List join tokens
///
/// Sorted by id. Secrets are not included.
#[utoipa::path(get, path = "/api/v1/cluster/join-tokens", tag = "cluster",
    operation_id = "join_tokens.list", security(("token" = ["admin"])),
    params(
        Fresh,
        Paged,
    ),
    responses((status = 200, body = List<JoinTokenView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    resource::list::<JoinToken>(&app, request).await
}

/// Create a join token
///
/// The token is shown only in this response.
#[utoipa::path(post, path = "/api/v1/cluster/join-tokens", tag = "cluster",
    operation_id = "join_tokens.create", security(("token" = ["admin"])),
    params(Keyed),
    request_body = JoinTokenRequest,
    responses((status = 201, body = NewToken), (status = 409, description = "`quota_exceeded`: there are too many join \
        tokens; `busy`: this request was already processed, and its token cannot be shown again")))]
pub(crate) async fn create(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let new = app.new_tokens(request.headers())?;
    let asked = resource::make::<JoinToken, JoinTokenRequest, ()>(&app, request, |asked, id| {
        if asked.uses == Some(0) {
            return Err(Problem::new(
                Code::InvalidField,
                "`uses` is 0: use at least 1, or null for no limit",
            ));
        }
        let bounds = JoinBounds {
            name: asked.name,
            capacity: asked.capacity,
            engine: asked.engine,
        };
        if asked.role != JoinRole::Runner && (!asked.labels.is_empty() || bounds != JoinBounds::default()) {
            return Err(Problem::new(
                Code::InvalidField,
                "`labels`, `name`, `capacity` and `engine` apply only to runner join tokens: omit them, or use the role `runner`",
            ));
        }
        let token = JoinToken {
            id,
            role: asked.role,
            hash: new.join_token(id).hash(),
            expires_at: end_of(asked.expires_in_seconds, clock())?,
            uses_left: asked.uses,
            labels: asked.labels,
            bounds,
            version: 0,
        };
        Ok(((), Command::Cluster(ClusterCommand::CreateJoinToken(token))))
    });
    let (accepted, id, ()) = asked.await?;
    let token = new.accepted_join_token(&app, &accepted, id).await;
    let token = token.ok_or_else(gone)?;
    Ok(shown_once(&accepted, id.to_string(), token.to_string()))
}

/// Revoke a join token
///
/// Runners and managers that have already joined with it are not affected.
#[utoipa::path(delete, path = "/api/v1/cluster/join-tokens/{id}", tag = "cluster",
    operation_id = "join_tokens.revoke", security(("token" = ["admin"])),
    params(
        ("id" = JoinTokenId, Path),
        Keyed,
    ),
    responses((status = 200, body = Changed), (status = 404, description = "`not_found`: there is no such token")))]
pub(super) async fn revoke(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let id: JoinTokenId = call.name_in("/api/v1/cluster/join-tokens/")?;
    call.params(&[])?;
    precondition::none(call.headers())?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    let command = Command::Cluster(ClusterCommand::RevokeJoinToken(id));
    let accepted = app.write(origin, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}
