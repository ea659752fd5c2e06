//! Takes a token or a JWT out of a request, verifies it, and counts the request against a rate.

use std::{future::poll_fn, net::IpAddr};

use axum::{extract::Request, http::header};
use data_encoding::BASE64;

use super::caller::{Caller, is_current};
use crate::{
    gateway::{
        Gateway,
        recent::{Fingerprint, fingerprint},
    },
    http::Problem,
    model::{AgentId, TokenId},
    oidc::{JwtError, is_caller_jwt},
    security::{ApiToken, BrowserToken},
    state::State,
};

/// The unverified credential of a request.
pub(in crate::gateway) enum Credential {
    Token { token: ApiToken, is_basic: bool },
    Jwt { text: String, hash: Fingerprint },
}

/// The result of a verification. A missing or invalid token gives `Ok(None)`.
pub(in crate::gateway) type Verified = Result<Option<Caller>, JwtError>;

/// Reads the credential in `Authorization`, and removes the header if it has one, so that no agent can learn it. Any other value,
/// including a JWT with an issuer or audience that no rule has, is the agent's own.
pub(in crate::gateway) fn take_credential(request: &mut Request, state: &State) -> Option<Credential> {
    let given = String::from_utf8_lossy(request.headers().get(header::AUTHORIZATION)?.as_bytes());
    let (scheme, value) = given.split_once(' ').unwrap_or(("", &given));
    if scheme.eq_ignore_ascii_case("bearer") && is_caller_jwt(state, value.trim()) {
        let text = value.trim().to_owned();
        let hash = fingerprint(AgentId(0), 0, &text);
        request.headers_mut().remove(header::AUTHORIZATION);
        return Some(Credential::Jwt { text, hash });
    }
    let is_basic = scheme.eq_ignore_ascii_case("basic");
    let decoded = is_basic
        .then(|| BASE64.decode(value.trim().as_bytes()).ok())
        .flatten();
    let text = decoded
        .as_deref()
        .map_or(value.into(), String::from_utf8_lossy)
        .into_owned();
    let mut words = text.split([':', ' ']);
    let token = words.clone().find_map(|word| word.parse::<ApiToken>().ok());
    if words.any(|word| word.starts_with("qat_") || BrowserToken::has_prefix(word)) {
        request.headers_mut().remove(header::AUTHORIZATION);
    }
    token.map(|token| Credential::Token { token, is_basic })
}

pub(super) fn verify_token(token: &ApiToken, is_ambient: bool, state: &State) -> Option<Caller> {
    let known = state.token(TokenId(token.id()))?;
    (token.verify(&known.hash) && is_current(known.expires_at, state)).then(|| Caller::Token {
        token: known.clone(),
        is_ambient,
    })
}

impl Gateway {
    /// Verifies a credential, and counts the request against the rate of its caller, or else of its source.
    pub(in crate::gateway) async fn authenticate(
        &self,
        credential: Option<&Credential>,
        session: Option<Caller>,
        client: IpAddr,
    ) -> Result<Verified, Problem> {
        // Verifying a signature is expensive, so the source's rate limits how often that happens.
        let is_new_jwt = matches!(credential, Some(Credential::Jwt { hash, .. }) if self.valid_jwts.get(*hash) != Some(true));
        if is_new_jwt {
            self.limits.charge(None, client)?;
        }
        let verified = self.verify(credential, session).await;
        let caller = verified.as_ref().ok().and_then(Option::as_ref);
        if caller.is_some() || !is_new_jwt {
            self.limits.charge(caller, client)?;
        }
        Ok(verified)
    }

    /// A browser keeps sending a revoked token as its password, so an invalid token leaves its `session` in effect.
    pub(in crate::gateway) async fn verify(
        &self,
        credential: Option<&Credential>,
        session: Option<Caller>,
    ) -> Verified {
        match credential {
            None => Ok(session),
            Some(Credential::Token { token, is_basic }) => {
                Ok(verify_token(token, *is_basic, &self.deps.consensus.objects()).or(session))
            }
            Some(Credential::Jwt { text, hash }) => {
                // The signature is verified on this thread, but a fetch of keys must be spawned on the manager's runtime.
                let mut verifying = Box::pin(self.deps.verifier.verify_caller(text));
                let verified = poll_fn(|context| {
                    let _runtime = self.manager.enter();
                    verifying.as_mut().poll(context)
                })
                .await;
                // Invalid JWTs that were never valid take no room.
                if self.valid_jwts.get(*hash).unwrap_or(false) != verified.is_ok() {
                    self.valid_jwts.put(*hash, verified.is_ok());
                }
                verified.map(|jwt| Some(Caller::Jwt(jwt)))
            }
        }
    }
}
