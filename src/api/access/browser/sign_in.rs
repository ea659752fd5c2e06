//! `/api/v1/sign-in`: the caller's identity, browser tokens and sign-in codes.
//!
//! None of these calls writes to the log, so an operator can sign in to look at a cluster that has lost its quorum.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};

use super::codes::CODE_LIFETIME;
use crate::{
    App, Routes,
    access::auth::{Caller, clock},
    api_types::{BrowserTokenRequest, Identity, NewBrowserToken, NewSignInCode, RedeemRequest},
    http::{Code, Problem, body, params::Params, quota::Quota},
    model::{Role, Timestamp, TokenId},
    request::context::{RequestContext, json},
    security::{Action, BrowserToken, Validity},
};

/// The default and longest lifetime of a browser token.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// How long after signing in a browser token can be renewed.
const RENEWABLE_FOR: Duration = Duration::from_secs(24 * 3600);

/// The largest body of a request to redeem a code, which is read without a token.
const MAX_REDEEM_BYTES: usize = 1024;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: identity, create_token, create_code, redeem)
}

/// Get the caller's identity
///
/// Returns the name, role and expiry of the request's token, and the URLs of all managers. It needs no quorum.
#[utoipa::path(get, path = "/api/v1/sign-in", tag = "tokens",
    operation_id = "sign_in.identity",
    responses((status = 200, body = Identity)))]
pub(super) async fn identity(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    call.params(&[])?;
    let identity = app.identity(&call.caller, call.caller.browser);
    Ok(json(
        StatusCode::OK,
        app.consensus().state().revision(),
        &identity,
    ))
}

/// Create or renew a browser token
///
/// A browser token is short-lived, and has the name, role and namespaces of its parent API token. Send an API token to sign in, or a
/// browser token to renew it. Renewal ends 24 hours after signing in. Revoking the parent revokes all its browser tokens.
#[utoipa::path(post, path = "/api/v1/sign-in/tokens", tag = "tokens",
    operation_id = "sign_in.create_token", security(("token" = ["viewer"])),
    request_body = Option<BrowserTokenRequest>,
    responses((status = 201, body = NewBrowserToken)))]
pub(super) async fn create_token(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = admit_post(&app, request).await?;
    let (asked, _) = call.json_or_default::<BrowserTokenRequest>().await?;
    let lifetime = asked
        .expires_in_seconds
        .map_or(TOKEN_LIFETIME, Duration::from_secs);
    if lifetime.is_zero() || lifetime > TOKEN_LIFETIME {
        let (given, most) = (lifetime.as_secs(), TOKEN_LIFETIME.as_secs());
        let detail = format!("`expires_in_seconds` is {given}: use a value from 1 to {most}");
        return Err(Problem::new(Code::InvalidField, detail));
    }
    app.signed_in(&call.caller, call.headers(), lifetime)
}

/// Create a sign-in code
///
/// The link `/ui/#code=CODE` signs one browser in to the dashboard as the caller, on any manager, within 10 minutes.
#[utoipa::path(post, path = "/api/v1/sign-in/codes", tag = "tokens",
    operation_id = "sign_in.create_code", security(("token" = ["viewer"])),
    responses(
        (status = 201, body = NewSignInCode),
        (status = 403, description = "`forbidden`: the request has a browser token instead of an API token"),
    ))]
pub(super) async fn create_code(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = admit_post(&app, request).await?;
    call.bytes(0).await?;
    if call.caller.browser.is_some() {
        let detail =
            "a browser token cannot create sign-in codes: use an API token, or run `quorate dashboard`";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    let (token, validity) = app.browser_token(&call.caller, call.headers(), CODE_LIFETIME)?;
    let created = NewSignInCode {
        code: app.create_code(call.caller.token, token)?.to_string(),
        expires_at: validity.expires_at,
    };
    Ok(json(
        StatusCode::CREATED,
        app.consensus().state().revision(),
        &created,
    ))
}

/// Redeem a sign-in code
///
/// Exchanges a code for a browser token. A code works once.
#[utoipa::path(post, path = "/api/v1/sign-in/redeem", tag = "tokens",
    operation_id = "sign_in.redeem", security(()),
    request_body = RedeemRequest,
    responses(
        (status = 201, body = NewBrowserToken),
        (status = 401, description = "`unauthenticated`: the code is not valid, was used or has expired, or its token was revoked"),
        (status = 503, description = "`no_quorum`: the manager that created the code is unreachable"),
        (status = 504, description = "`outcome_unknown`: that manager did not respond, and the code may be used up"),
    ))]
pub(super) async fn redeem(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let (parts, content) = request.into_parts();
    app.admit_attempt(parts.extensions.get())?;
    Params::of(&parts.uri, &[])?;
    body::expect_json(&parts.headers)?;
    // There is no token to charge yet. The limits on attempts and on the size bound the memory instead.
    let mut room = Quota::new(u32::MAX.into()).share(TokenId(0), Role::Admin);
    let within = app.limits().request;
    let bytes = body::read(&parts.headers, content, MAX_REDEEM_BYTES, within, &mut room).await?;
    let asked: RedeemRequest = body::parse(&bytes)?;
    let token = app.take_code(&asked.code).await?;
    let bearer = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let headers = HeaderMap::from_iter([(header::AUTHORIZATION, bearer)]);
    let caller = app.authorize(&headers, Action::Read).await?;
    app.signed_in(&caller, &headers, TOKEN_LIFETIME)
}

async fn admit_post(app: &App, request: Request) -> Result<RequestContext, Problem> {
    let call = app.admit_scoped(request, Action::Read).await?;
    call.params(&[])?;
    call.no_key_for(
        "signing in changes nothing in the cluster and is safe to repeat: omit `Idempotency-Key`",
    )?;
    Ok(call)
}

/// Returns the validity of a token that is issued `now`, as a renewal of `current` if there is one.
fn validity(
    now: Timestamp,
    lifetime: Duration,
    current: Option<Validity>,
    parent_expiry: Option<Timestamp>,
) -> Validity {
    let limit = current.map_or(now.after(RENEWABLE_FOR), |current| current.renewable_until);
    let renewable_until = parent_expiry.map_or(limit, |expiry| expiry.min(limit));
    Validity {
        expires_at: now.after(lifetime).min(renewable_until),
        renewable_until,
    }
}

impl App {
    /// The time against which expiries are checked, and the expiry of the caller's API token.
    fn token_times(&self, caller: &Caller) -> (Timestamp, Option<Timestamp>) {
        let state = self.consensus().objects();
        let expiry = state.token(caller.token).and_then(|token| token.expires_at);
        (clock().max(state.now()), expiry)
    }

    fn identity(&self, caller: &Caller, browser: Option<Validity>) -> Identity {
        let (now, parent_expiry) = self.token_times(caller);
        let expires_at = browser.map(|browser| browser.expires_at).or(parent_expiry);
        Identity {
            name: caller.name.clone(),
            token_id: caller.token,
            role: caller.role,
            namespaces: caller.scope.namespaces().to_vec(),
            logs: caller.logs,
            identity: caller.identity.as_deref().cloned(),
            expires_at,
            expires_in_seconds: expires_at.map(|end| end.0.saturating_sub(now.0).div_ceil(1000)),
            renewable_until: browser.map(|browser| browser.renewable_until),
            manager_urls: self.manager_origins(),
        }
    }

    /// Issues a browser token to a caller that was authorized with `headers`.
    fn browser_token(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        lifetime: Duration,
    ) -> Result<(String, Validity), Problem> {
        let (now, parent_expiry) = self.token_times(caller);
        let token = BrowserToken {
            parent: self.credential(headers)?.token,
            validity: validity(now, lifetime, caller.browser, parent_expiry),
        };
        let text = token.seal(self.keyring());
        let text = text.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        Ok((text, token.validity))
    }

    fn signed_in(
        &self,
        caller: &Caller,
        headers: &HeaderMap,
        lifetime: Duration,
    ) -> Result<Response, Problem> {
        let (token, validity) = self.browser_token(caller, headers, lifetime)?;
        let created = NewBrowserToken {
            token,
            identity: self.identity(caller, Some(validity)),
        };
        Ok(json(
            StatusCode::CREATED,
            self.consensus().state().revision(),
            &created,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_ends_a_day_after_signing_in_or_with_the_parent() {
        let minute = |count: u64| Timestamp(count * 60_000);
        let until = |expiry, limit| Validity {
            expires_at: minute(expiry),
            renewable_until: minute(limit),
        };
        let first = validity(minute(0), TOKEN_LIFETIME, None, None);
        assert_eq!(first, until(60, 1440));
        assert_eq!(
            validity(minute(30), TOKEN_LIFETIME, Some(first), None),
            until(90, 1440)
        );
        assert_eq!(
            validity(minute(1430), TOKEN_LIFETIME, Some(first), None),
            until(1440, 1440)
        );
        assert_eq!(
            validity(minute(0), TOKEN_LIFETIME, None, Some(minute(5))),
            until(5, 5)
        );
    }
}
