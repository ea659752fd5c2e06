//! Reads the token in a request's `Authorization` header. `auth` then verifies it against the state.

use axum::http::{HeaderMap, header};

use crate::{
    App,
    http::{Code, Problem},
    security::{ApiToken, BrowserToken, Validity},
};

/// The unverified token of a request.
pub(crate) struct Credential {
    /// The API token, or the parent of the browser token.
    pub token: ApiToken,
    /// The lifetime of the browser token, if the request has one.
    pub browser: Option<Validity>,
}

pub(super) fn refused(detail: &str) -> Problem {
    Problem::new(Code::Unauthenticated, detail)
}

fn bearer_text(headers: &HeaderMap) -> Result<&str, Problem> {
    let given = headers.get(header::AUTHORIZATION);
    let parts = given.and_then(|given| given.to_str().ok()?.split_once(' '));
    match parts {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token),
        _ => Err(refused(
            "send `Authorization: Bearer <token>` with an API token (`qat_…`)",
        )),
    }
}

/// Returns the API token of a request.
///
/// # Errors
/// `unauthenticated` if it has none.
pub(super) fn bearer(headers: &HeaderMap) -> Result<ApiToken, Problem> {
    let text = bearer_text(headers)?;
    // The header of a JWT is a JSON object in base64.
    if text.starts_with("eyJ") && text.split('.').count() == 3 {
        return Err(refused(
            "this API does not accept a JWT as a bearer token: exchange it for an API token with `quorate login --jwt-file`, or \
             with `POST /api/v1/sso/sign-in`",
        ));
    }
    let token = text.parse();
    token.map_err(|error| refused(&format!("{error}")))
}

impl App {
    /// Returns the API token or browser token of a request.
    ///
    /// # Errors
    /// `unauthenticated` if it has neither.
    pub(crate) fn credential(&self, headers: &HeaderMap) -> Result<Credential, Problem> {
        let text = bearer_text(headers)?;
        if !BrowserToken::has_prefix(text) {
            return bearer(headers).map(|token| Credential { token, browser: None });
        }
        let opened = BrowserToken::open(text, self.keyring()).ok_or_else(|| {
            refused("the browser token is not valid for this cluster, or the cluster's CA was rotated: sign in again")
        })?;
        Ok(Credential {
            token: opened.parent,
            browser: Some(opened.validity),
        })
    }
}
