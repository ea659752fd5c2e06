//! `/api/v1/tokens`: API tokens. Admins manage all of them, and the operators of a namespace manage its caller tokens.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use serde::de::DeserializeOwned;

use super::{
    auth::clock,
    new_tokens::{end_of, gone, shown_once},
};
use crate::{
    App, Routes,
    api_types::{
        CallerTokenRequest, Changed, DEFAULT_CALLER_RATE, List, NewToken, ScopedTokenRequest, TokenView,
    },
    command::{ClusterCommand, Command, Outcome, Precondition},
    http::{Code, Problem, params::Paging, precondition},
    model::{
        CallerScope, MAX_GATEWAY_PATTERNS, Name, ObjectKind, Revision, Role, Scope, Token, TokenId,
        hub::AddressPattern,
    },
    openapi::parameters::{Fresh, Keyed, Paged},
    request::{
        context::RequestContext,
        resource::{self, Named, Resource},
    },
    security::Action,
    state,
};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, create, create_caller, revoke)
}

impl Resource for Token {
    type Id = TokenId;
    type Key = TokenId;
    type View = TokenView;

    const READ: Action = Action::Admin;
    const WRITE: Action = Action::Admin;

    fn id(number: u64) -> TokenId {
        TokenId(number)
    }

    fn made(outcome: &Outcome) -> Option<TokenId> {
        match outcome {
            Outcome::TokenCreated(id) => Some(*id),
            _ => None,
        }
    }

    fn all(state: &state::State, after: Option<TokenId>) -> impl Iterator<Item = &Arc<Self>> {
        let all = state.tokens();
        all.filter(move |token| after.is_none_or(|after| token.id > after))
    }

    fn is_in(&self, state: &state::State, scope: &Scope) -> bool {
        state.shows_token(scope, self)
    }

    fn key(&self) -> TokenId {
        self.id
    }

    fn view(&self, _: &state::State) -> TokenView {
        TokenView::from(self)
    }
}

impl Named for Token {
    const KIND: ObjectKind = ObjectKind::Token;
    const AT: &'static str = "/api/v1/tokens/";

    fn find(state: &state::State, name: &Name) -> Option<TokenId> {
        let by_name = state
            .tokens()
            .find(|token| token.name == *name)
            .map(|token| token.id);
        by_name.or_else(|| name.parse().ok().filter(|id| state.token(*id).is_some()))
    }

    fn of(state: &state::State, id: TokenId) -> Option<&Arc<Self>> {
        state.token(id)
    }

    fn version(&self) -> Revision {
        self.version
    }

    /// There is nothing about a token that changes.
    fn condition(headers: &HeaderMap) -> Result<Precondition, Problem> {
        precondition::none(headers).map(|()| Precondition::Any)
    }
}

/// Admits an admin, or an operator that is limited to namespaces. Operators of the whole cluster manage no tokens.
async fn admit_issuer(app: &App, request: Request) -> Result<RequestContext, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    if call.caller.scope.is_cluster() && !call.caller.role.allows(Action::Admin) {
        let detail = format!(
            "token `{}` has the role {:?}, which does not allow this request: use an admin's token, or for a namespace's \
             caller tokens one of its operators",
            call.caller.name, call.caller.role
        );
        return Err(Problem::new(Code::Forbidden, detail));
    }
    Ok(call)
}

/// List API tokens
///
/// Sorted by id. Secrets are not included. An operator that is limited to namespaces gets their caller tokens.
#[utoipa::path(get, path = "/api/v1/tokens", tag = "tokens",
    operation_id = "tokens.list", security(("token" = ["admin"])),
    params(
        Fresh,
        Paged,
    ),
    responses((status = 200, body = List<TokenView>)))]
pub(crate) async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = admit_issuer(&app, request).await?;
    let params = call.params(Token::LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<TokenId>()?;
    let view = app.view(&params).await?;
    Ok(resource::page::<Token>(&view, &paging, after, &call.caller))
}

/// Create an API token
///
/// The token is shown only in this response.
#[utoipa::path(post, path = "/api/v1/tokens", tag = "tokens",
    operation_id = "tokens.create", security(("token" = ["admin"])),
    params(Keyed),
    request_body = ScopedTokenRequest,
    responses((status = 201, body = NewToken),
        (status = 404, description = "`not_found`: there is no such namespace"), (status = 409, description = "`already_exists`: the name is taken; \
        `quota_exceeded`: there are too many tokens; `busy`: this request was already processed, and its token cannot be \
        shown again")))]
pub(crate) async fn create(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Admin).await?;
    issue(&app, call, |asked: ScopedTokenRequest| match asked.role {
        Role::Caller => Err(Problem::new(
            Code::InvalidField,
            "a caller token needs its agents: create it with `POST /api/v1/gateway/tokens`",
        )),
        Role::Admin | Role::Agent if !asked.namespaces.is_empty() => Err(Problem::new(
            Code::InvalidField,
            "only an `operator` or a `viewer` can be limited to namespaces: change `role`, or omit `namespaces`",
        )),
        Role::Agent if asked.logs => Err(Problem::new(
            Code::InvalidField,
            "the role `agent` cannot read logs: use the role `viewer`, or omit `logs`",
        )),
        _ => Ok((asked, None)),
    })
    .await
}

/// Create a caller token
///
/// The token can call the named agents through the gateway, and nothing else. It is shown only in this response, and is listed and
/// revoked like any API token. An operator that is limited to namespaces can create one whose name and agents are all in one of them.
#[utoipa::path(post, path = "/api/v1/gateway/tokens", tag = "gateway",
    operation_id = "gateway.create_token", security(("token" = ["admin"])),
    params(Keyed),
    request_body = CallerTokenRequest,
    responses((status = 201, body = NewToken), (status = 409, description = "`already_exists`: the name is taken; \
        `quota_exceeded`: there are too many tokens; `busy`: this request was already processed, and its token cannot be \
        shown again")))]
async fn create_caller(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = admit_issuer(&app, request).await?;
    issue(&app, call, |asked: CallerTokenRequest| {
        let rate = asked.rate.unwrap_or(DEFAULT_CALLER_RATE);
        let invalid = |why: String| Err(Problem::new(Code::InvalidField, why));
        if !(1..=MAX_GATEWAY_PATTERNS).contains(&(asked.agents.len() + asked.keys.len())) {
            return invalid(format!(
                "`agents` must have 1 to {MAX_GATEWAY_PATTERNS} names or patterns, together with `keys`"
            ));
        } else if !asked
            .keys
            .iter()
            .all(|one| matches!(one, AddressPattern::Keys(..)))
        {
            return invalid("each entry of `keys` must name an agent and a key, such as `chat@eu/*`".into());
        } else if !(1..=1_000_000).contains(&rate) {
            return invalid(format!("`rate` is {rate}: use a value from 1 to 1000000"));
        }
        let token = ScopedTokenRequest {
            name: asked.name,
            role: Role::Caller,
            expires_in_seconds: asked.expires_in_seconds,
            namespaces: Vec::new(),
            logs: false,
        };
        Ok((
            token,
            Some(Box::new(CallerScope {
                agents: asked.agents,
                keys: asked.keys,
                rate,
            })),
        ))
    })
    .await
}

/// Creates the token that `describe` reads from the body of a request.
async fn issue<T: DeserializeOwned>(
    app: &App,
    call: RequestContext,
    describe: impl FnOnce(T) -> Result<(ScopedTokenRequest, Option<Box<CallerScope>>), Problem>,
) -> Result<Response, Problem> {
    let new = app.new_tokens(call.headers())?;
    let asked = resource::make_admitted::<Token, T, ()>(app, call, |asked, id| {
        let (asked, scope) = describe(asked)?;
        let namespaces = Scope::try_from(asked.namespaces);
        let token = Token {
            id,
            name: asked.name,
            role: asked.role,
            hash: new.api_token(id).hash(),
            expires_at: end_of(asked.expires_in_seconds, clock())?,
            version: 0,
            scope,
            namespaces: namespaces.map_err(|why| Problem::new(Code::InvalidField, why.to_string()))?,
            // Operators and admins can read logs anyway.
            logs: asked.logs && asked.role == Role::Viewer,
            identity: None,
        };
        Ok(((), Command::Cluster(ClusterCommand::CreateToken(token))))
    });
    let (accepted, id, ()) = asked.await?;
    let token = new.accepted_api_token(app, &accepted, id).await;
    let token = token.ok_or_else(gone)?;
    Ok(shown_once(&accepted, id.to_string(), token.to_string()))
}

/// Revoke an API token
///
/// Each manager rejects the token as soon as it has applied the revocation. An operator that is limited to namespaces can revoke
/// their caller tokens.
#[utoipa::path(delete, path = "/api/v1/tokens/{id}", tag = "tokens",
    operation_id = "tokens.revoke", security(("token" = ["admin"])),
    params(
        ("id" = Name, Path, description = "id or name"),
        Keyed,
    ),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such token"),
        (status = 409, description = "`busy`: this is the last admin token"),
    ))]
pub(super) async fn revoke(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = admit_issuer(&app, request).await?;
    let (name, _) = resource::to_change::<Token>(&call)?;
    let body = call.bytes(0).await?;
    let origin = call.origin(&body)?;
    resource::changed::<Token>(&app, origin, &name, StatusCode::OK, |id| {
        Command::Cluster(ClusterCommand::RevokeToken(id))
    })
    .await
}
