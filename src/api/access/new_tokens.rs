//! The secrets of new tokens.
//!
//! Only a hash is kept, so a repeated request could not be given its first answer again. A secret is
//! therefore made of the token's id, the managers' common key and the caller's own token: see [`TokenMaker`]. The id is
//! random and part of the command's outcome: a repeat, through any manager, is
//! told the first one's id and so finds the same token, while the same request made anew, long after,
//! gets another id and with it another secret. What was revoked never comes back. And no manager can tell the secrets
//! of tokens that others were given, neither while it is one nor later.

use std::time::Duration;

use axum::{
    http::{HeaderMap, StatusCode},
    response::Response,
};
use tokio::time::Instant;

use crate::{
    App,
    api_types::NewToken,
    http::{Code, Problem},
    model::{JoinTokenId, Timestamp, TokenId},
    request::{read::CATCH_UP, write::Accepted},
    security::{ApiToken, JoinToken, TokenMaker},
    state::State,
};

/// The longest life a token with an end can have: ten years, in seconds.
const MAX_LIFE_SECONDS: u64 = 10 * 366 * 24 * 3600;

/// Makes the tokens that one request asks for.
pub struct NewTokens(TokenMaker);

impl App {
    /// For the caller with these headers.
    ///
    /// # Errors
    /// `unauthenticated` when they hold no token.
    pub fn new_tokens(&self, headers: &HeaderMap) -> Result<NewTokens, Problem> {
        let holder = self.credential(headers)?.token;
        Ok(NewTokens(TokenMaker::new(self.keyring(), &holder)))
    }

    /// The state with what was accepted in it, if this manager gets that far soon.
    async fn after(&self, accepted: &Accepted) -> Option<std::sync::Arc<State>> {
        let until = Instant::now() + CATCH_UP;
        self.consensus().at_least(accepted.revision, until).await.ok()
    }
}

impl NewTokens {
    /// The API token that a request makes under this id.
    pub fn api_token(&self, id: TokenId) -> ApiToken {
        self.0.api_token(id.0)
    }

    /// The join token that a request makes under this id.
    pub fn join_token(&self, id: JoinTokenId) -> JoinToken {
        self.0.join_token(id.0)
    }

    /// The API token that was accepted: the same one each time. `None` when the key that it was made of is gone.
    pub async fn accepted_api_token(&self, app: &App, accepted: &Accepted, id: TokenId) -> Option<ApiToken> {
        let state = app.after(accepted).await;
        match state.as_ref().and_then(|state| state.token(id)) {
            Some(known) => self.0.earlier_api_token(id.0, &known.hash),
            None => Some(self.api_token(id)),
        }
    }

    /// The same of a join token.
    pub async fn accepted_join_token(
        &self,
        app: &App,
        accepted: &Accepted,
        id: JoinTokenId,
    ) -> Option<JoinToken> {
        let state = app.after(accepted).await;
        match state.as_ref().and_then(|state| state.join_token(id)) {
            Some(known) => self.0.earlier_join_token(id.0, &known.hash),
            None => Some(self.join_token(id)),
        }
    }
}

/// Why a token that was accepted is not shown.
pub const GONE: &str = "the token was created before the cluster's CA was rotated and cannot be shown again: revoke it and \
    create a new one";

/// As a problem.
pub fn gone() -> Problem {
    Problem::new(Code::Busy, GONE)
}

/// The answer with a new token: the only place where its text is shown.
pub fn shown_once(accepted: &Accepted, id: String, token: String) -> Response {
    let version = accepted.revision;
    accepted.object(StatusCode::CREATED, &NewToken { id, token, version })
}

/// When a token that lives so long ends.
///
/// # Errors
/// `invalid_field` when it would never have lived, or for too long.
pub fn end_of(life_seconds: Option<u64>, now: Timestamp) -> Result<Option<Timestamp>, Problem> {
    match life_seconds {
        None => Ok(None),
        Some(seconds @ 1..=MAX_LIFE_SECONDS) => Ok(Some(now.after(Duration::from_secs(seconds)))),
        Some(seconds) => Err(Problem::new(
            Code::InvalidField,
            format!(
                "`expires_in_seconds` is {seconds}: use a value from 1 to {MAX_LIFE_SECONDS}, or null for no expiry"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lives_are_bounded() {
        assert_eq!(end_of(None, Timestamp(5)).unwrap(), None);
        assert_eq!(end_of(Some(2), Timestamp(5)).unwrap(), Some(Timestamp(2005)));
        assert!(end_of(Some(0), Timestamp(5)).is_err());
        assert!(end_of(Some(u64::MAX), Timestamp(5)).is_err());
    }
}
