//! `/api/v1/sso`: the rules for single sign-on, which only admins see, and the two calls with which people and jobs sign in.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::Response,
};

use super::auth::clock;
use crate::{
    App, Routes,
    api_types::{Changed, List, NewSsoToken, SsoProvider, SsoProviders, SsoRuleView, SsoSignInRequest},
    command::{Command, Member, Outcome, Principal, SsoCommand},
    http::{
        Code, PeerAddress, Problem, body,
        params::{Paging, Params},
        precondition,
        quota::Quota,
    },
    model::{Name, Role, SsoRuleSpec, Token, TokenId},
    oidc::{self, JwtError, MAX_JWT_BYTES, SignIn},
    openapi::parameters::{Excluding, Expecting, Fresh, Keyed, Paged, UnlessKnown},
    request::{
        context::{Origin, json},
        freshness::{LIST, READ},
        write::Accepted,
    },
    security::{self, Action, ApiToken},
    state,
};

const AT: &str = "/api/v1/sso/rules/";

/// The sign-ins that one address may attempt: per second, and in a burst.
pub(crate) const ATTEMPTS: (u64, u64) = (10, 100);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: list, get, put, delete, providers, sign_in)
}

/// List the rules for single sign-on
///
/// Sorted by name.
#[utoipa::path(get, path = "/api/v1/sso/rules", tag = "sso",
    operation_id = "sso.list_rules", security(("token" = ["admin"])),
    params(Fresh, Paged),
    responses((status = 200, body = List<SsoRuleView>)))]
async fn list(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let params = app.admit(request, Action::Admin).await?.params(LIST)?;
    let paging = Paging::of(&params)?;
    let after = paging.after::<Name>()?;
    let view = app.view(&params).await?;
    let rules = view.state.sso_rules();
    Ok(view.list(
        &paging,
        rules.filter(|rule| after.as_ref().is_none_or(|after| rule.name > *after)),
        |_, _| None,
        |rule| rule.name.to_string(),
        |rule| SsoRuleView::from(rule),
    ))
}

/// Get a rule for single sign-on
#[utoipa::path(get, path = "/api/v1/sso/rules/{name}", tag = "sso",
    operation_id = "sso.get_rule", security(("token" = ["admin"])),
    params(("name" = Name, Path), Fresh, UnlessKnown),
    responses(
        (status = 200, body = SsoRuleView),
        (status = 304, description = "The version matches `If-None-Match`"),
        (status = 404, description = "`not_found`: there is no such rule"),
    ))]
async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Admin).await?;
    let (name, params): (Name, _) = (call.name_in(AT)?, call.params(READ)?);
    let (unless, view) = (precondition::for_read(call.headers())?, app.view(&params).await?);
    let Some(rule) = view.state.sso_rule(&name) else {
        return Err(Problem::new(
            Code::NotFound,
            format!("there is no single sign-on rule `{name}`"),
        ));
    };
    Ok(view.object(&unless, rule.version, &SsoRuleView::from(&**rule)))
}

/// Create or replace a rule for single sign-on
///
/// The manager first checks that the issuer responds, unless the rule already had this issuer. Changing a rule revokes the tokens
/// that came from it.
#[utoipa::path(put, path = "/api/v1/sso/rules/{name}", tag = "sso",
    operation_id = "sso.put_rule", security(("token" = ["admin"])),
    params(("name" = Name, Path), Expecting, Excluding, Keyed),
    request_body = SsoRuleSpec,
    responses(
        (status = 200, body = Changed, description = "The rule was replaced; the returned revision is its version"),
        (status = 201, body = Changed, description = "The rule was created; the returned revision is its version"),
        (status = 404, description = "`not_found`: one of the namespaces does not exist"),
        (status = 409, description = "`quota_exceeded`: there are too many rules; `busy`: a rule for callers and a rule for the API \
            would share an issuer and an audience"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
        (status = 422, description = "`invalid_spec`: the rule is not valid, or its issuer cannot be used"),
    ))]
async fn put(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let (spec, content) = call.json::<SsoRuleSpec>().await?;
    let origin = call.origin(&content)?;
    let invalid = |why: String| Problem::new(Code::InvalidSpec, why);
    oidc::check_rule(&spec).map_err(invalid)?;
    let state = app.consensus().read().await?;
    let condition = match precondition::excluded(call.headers())? {
        Some(versions) => precondition::none_of(&versions, state.sso_rule(&name).map(|rule| rule.version)),
        None => precondition::for_write(call.headers())?,
    };
    let spec = Arc::new(spec);
    let command = SsoCommand::PutRule {
        name: name.clone(),
        spec: Arc::clone(&spec),
        condition,
    };
    let keys = if has_new_issuer(&state, &name, &spec) && would_succeed(&state, &command) {
        Some(
            Box::pin(app.verifier().check_issuer(&spec))
                .await
                .map_err(invalid)?,
        )
    } else {
        None
    };
    let accepted = write(&app, origin, &name, command).await?;
    if let Some(keys) = keys {
        app.verifier().record(keys).await;
    }
    let status = match accepted.outcome {
        Outcome::Put { created: true } => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    let revision = accepted.revision;
    Ok(accepted.object(status, &Changed { revision }))
}

/// Whether the rule needs more of its issuer than before. If not, an admin can restrict it even while the issuer is down.
fn has_new_issuer(state: &state::State, name: &Name, spec: &SsoRuleSpec) -> bool {
    state.sso_rule(name).is_none_or(|old| {
        old.spec.issuer != spec.issuer || old.spec.ca != spec.ca || (spec.browser && !old.spec.browser)
    })
}

/// No issuer is contacted for a command that will be rejected. It is still proposed, because it may repeat an accepted request.
fn would_succeed(state: &state::State, command: &SsoCommand) -> bool {
    state.clone().simulate(&Command::Sso(command.clone())).is_ok()
}

/// Delete a rule for single sign-on
///
/// This revokes the tokens that came from it.
#[utoipa::path(delete, path = "/api/v1/sso/rules/{name}", tag = "sso",
    operation_id = "sso.delete_rule", security(("token" = ["admin"])),
    params(("name" = Name, Path), Expecting, Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such rule"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current object"),
    ))]
async fn delete(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: Name = call.name_in(AT)?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let content = call.bytes(0).await?;
    let origin = call.origin(&content)?;
    let command = SsoCommand::DeleteRule {
        name: name.clone(),
        condition,
    };
    let accepted = write(&app, origin, &name, command).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

async fn write(app: &App, origin: Origin, name: &Name, command: SsoCommand) -> Result<Accepted, Problem> {
    let written = app.write(origin, Command::Sso(command), |state| {
        let rule = state.sso_rule(name)?;
        Some((rule.version, serde_json::json!(SsoRuleView::from(&**rule))))
    });
    written.await
}

/// List the issuers for signing in with a browser
///
/// Returns the settings that `quorate login --sso` needs. It reveals neither the values of conditions nor roles.
#[utoipa::path(get, path = "/api/v1/sso/providers", tag = "sso",
    operation_id = "sso.providers", security(()),
    responses((status = 200, body = SsoProviders)))]
async fn providers(State(app): State<App>, _: Request) -> Response {
    // Another manager may just have added a rule. Without a quorum the local rules have to do, and the sign-in reports the problem.
    let _ = app.confirm().up_to_date(app.consensus()).await;
    let state = app.consensus().state();
    let providers = browser_providers(&state);
    json(StatusCode::OK, state.revision(), &SsoProviders { providers })
}

fn browser_providers(state: &state::State) -> Vec<SsoProvider> {
    let rules: Vec<&SsoRuleSpec> = state
        .sso_rules()
        .map(|rule| &rule.spec)
        .filter(|spec| spec.browser && !spec.is_for_callers())
        .collect();
    let clients = distinct(rules.iter().map(|spec| (&spec.issuer, &spec.audience)));
    let providers = clients.into_iter().map(|(issuer, client_id)| {
        let own = || {
            rules
                .iter()
                .filter(|spec| spec.issuer == *issuer && spec.audience == *client_id)
        };
        SsoProvider {
            issuer: issuer.clone(),
            client_id: client_id.clone(),
            public_client_secret: own().find_map(|spec| spec.public_client_secret.clone()),
            scopes: distinct(own().flat_map(|spec| spec.scopes.iter().cloned())),
            claims: distinct(own().flat_map(|spec| spec.claims.keys().cloned())),
            ca: own().find_map(|spec| spec.ca.clone()),
        }
    });
    providers.collect()
}

fn distinct<T: Ord>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut values: Vec<T> = values.collect();
    values.sort();
    values.dedup();
    values
}

/// Exchange a JWT for an API token
///
/// The rules decide the token's role, namespaces and lifetime. It is listed, audited and revoked like any API token. Repeating the
/// request creates another token.
#[utoipa::path(post, path = "/api/v1/sso/sign-in", tag = "sso",
    operation_id = "sso.sign_in", security(()),
    request_body = SsoSignInRequest,
    responses(
        (status = 201, body = NewSsoToken),
        (status = 401, description = "`unauthenticated`: the JWT is malformed, is not signed by its issuer, or has an issuer or \
            audience that no rule for the API names; `token_expired`: it has expired"),
        (status = 403, description = "`forbidden`: the JWT meets the conditions of no rule"),
        (status = 409, description = "`quota_exceeded`: there are too many tokens; `busy`: the rule has just changed"),
        (status = 504, description = "`outcome_unknown`: a token may have been created, which nobody has"),
    ))]
async fn sign_in(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let (parts, content) = request.into_parts();
    let from = parts.extensions.get::<PeerAddress>().map(|peer| peer.0);
    if from.is_some_and(|from| !app.0.sso_attempts.admit(from)) {
        let detail = "there were too many attempts to sign in from this address: wait a moment and try again";
        return Err(Problem::new(Code::RateLimited, detail));
    }
    Params::of(&parts.uri, &[])?;
    body::expect_json(&parts.headers)?;
    // There is no token to charge yet. The limits on attempts and on the size bound the memory instead.
    let mut room = Quota::new(u32::MAX.into()).share(TokenId(0), Role::Admin);
    let within = app.limits().request;
    let bytes = body::read(&parts.headers, content, 2 * MAX_JWT_BYTES, within, &mut room).await?;
    let asked: SsoSignInRequest = body::parse(&bytes)?;
    // Another manager may just have added the rule.
    app.confirm().up_to_date(app.consensus()).await?;
    let verified = app
        .verifier()
        .verify_sign_in(asked.jwt.trim(), asked.rule.as_ref());
    let access = Box::pin(verified).await.map_err(refusal)?;
    issue(&app, access, from).await
}

fn refusal(error: JwtError) -> Problem {
    let code = match error {
        JwtError::Expired => Code::TokenExpired,
        JwtError::Signature | JwtError::Invalid(_) => Code::Unauthenticated,
        JwtError::Denied(_) => Code::Forbidden,
    };
    Problem::new(code, error.to_string())
}

/// Creates the token of a sign-in, in the name of that token itself, so that the audit log shows who signed in.
async fn issue(app: &App, access: SignIn, from: Option<IpAddr>) -> Result<Response, Problem> {
    let secret = ApiToken::generate().map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let created = NewSsoToken {
        token: secret.to_string(),
        id: TokenId(secret.id()),
        name: token_name(&access.identity.name, secret.id()),
        role: access.role,
        namespaces: access.namespaces.namespaces().to_vec(),
        logs: access.logs,
        identity: access.identity.clone(),
        expires_at: clock().after(access.lifetime),
    };
    let identity = Some(Arc::new(access.identity));
    let by = Principal::Member(Box::new(Member {
        id: created.id,
        name: created.name.clone(),
        from,
        scope: access.namespaces.clone(),
        identity: identity.clone(),
    }));
    let token = Arc::new(Token {
        id: created.id,
        name: created.name.clone(),
        role: created.role,
        hash: secret.hash(),
        expires_at: Some(created.expires_at),
        version: 0,
        scope: None,
        namespaces: access.namespaces,
        logs: created.logs,
        identity,
    });
    let checked_at = access.checked_at;
    let command = Command::Sso(SsoCommand::SignIn { token, checked_at });
    let accepted = app.write(Origin { by, key: None }, command, |_| None).await?;
    let mut response = accepted.json(StatusCode::CREATED, &created);
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// A unique name that shows whose token it is, such as `alice-example-org-4k2c5ysd`.
fn token_name(holder: &str, id: u64) -> Name {
    let words = holder
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    name.truncate(48);
    let name = format!("{}-{}", name.trim_end_matches('-'), &security::encode_id(id)[..8]);
    // It has at most 57 letters, digits and dashes, and no dash at either end.
    name.trim_start_matches('-').parse().expect("a valid name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_holder_gets_a_valid_token_name() {
        assert_eq!(
            token_name("Alice@example.org", 0).as_str(),
            "alice-example-org-aaaaaaaa"
        );
        assert_eq!(token_name("李", 0).as_str(), "aaaaaaaa");
        assert_eq!(token_name(&"a/".repeat(100), 0).len(), 56);
    }
}
