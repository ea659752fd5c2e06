//! Who calls: API tokens against the replicated state, and what a role may do.
//!
//! A known token costs one look into the local state. One that is unknown here may have been made
//! on another manager a moment ago, so before it is refused a linearizable read confirms that it
//! does not exist. All who wait for such a confirmation share one read, and reads start at least
//! 100 ms apart: a flood of bad tokens costs the leader ten reads a second, no more.
//! A token revoked elsewhere is accepted until the revocation has been applied here.

use std::{sync::Arc, time::SystemTime};

use axum::http::{HeaderMap, header};

use super::credential::{Credential, refused};
use crate::{
    App,
    http::{Code, Problem},
    model::{Name, Role, Scope, SsoIdentity, Timestamp, Token, TokenId},
    security::{Action, ApiToken, Validity},
    state::State,
};

/// Who calls.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The token that was shown.
    pub token: TokenId,
    /// Its name.
    pub name: Name,
    /// What its holder may do.
    pub role: Role,
    /// The namespaces that the token is limited to.
    pub scope: Scope,
    /// Whether a viewer may read logs.
    pub logs: bool,
    /// The person or job that signed in.
    pub identity: Option<Arc<SsoIdentity>>,
    /// The lifetime of the browser token that stands in for the API token, if there is one.
    pub browser: Option<Validity>,
}

impl Caller {
    fn with(token: &Token) -> Self {
        Self {
            token: token.id,
            name: token.name.clone(),
            role: token.role,
            scope: token.namespaces.clone(),
            logs: token.logs,
            identity: token.identity.clone(),
            browser: None,
        }
    }
}

/// This machine's clock.
pub fn clock() -> Timestamp {
    SystemTime::now().into()
}

/// Whether a token is past its end, by log time or by this machine's clock.
fn expired(token: &Token, state: &State) -> bool {
    token.expires_at.is_some_and(|end| is_past(end, state))
}

fn browser_token_expired(browser: Option<Validity>, state: &State) -> bool {
    browser.is_some_and(|browser| is_past(browser.expires_at, state))
}

fn is_past(end: Timestamp, state: &State) -> bool {
    end <= state.now() || end <= clock()
}

fn check(state: &State, shown: &ApiToken, action: Action) -> Option<Result<Arc<Token>, Problem>> {
    let known = state.token(TokenId(shown.id()))?;
    Some(if shown.verify(&known.hash) {
        may(state, known, action).map(|_| Arc::clone(known))
    } else {
        Err(refused(
            "the token is not valid: check that it was copied in full",
        ))
    })
}

/// Whether the holder of a token may do this now.
fn may(state: &State, known: &Token, action: Action) -> Result<Caller, Problem> {
    if expired(known, state) {
        let detail = format!(
            "token `{}` has expired: ask an administrator for a new one",
            known.name
        );
        Err(Problem::new(Code::TokenExpired, detail))
    } else if !known.role.allows(action) {
        let detail = format!(
            "token `{}` has the role {:?}, which does not allow this request: use a token with a more privileged role",
            known.name, known.role
        );
        Err(Problem::new(Code::Forbidden, detail))
    } else {
        Ok(Caller::with(known))
    }
}

impl App {
    /// Tells who calls, and that they may, at this rate.
    ///
    /// # Errors
    /// 401 or 403; 429 above the rate; 503 when the token is unknown here and no quorum can say whether it
    /// exists.
    pub async fn authorize(&self, headers: &HeaderMap, action: Action) -> Result<Caller, Problem> {
        let caller = match self.recognize(headers, action) {
            Some(verdict) => verdict?,
            None => Box::pin(self.identify(headers, action)).await?,
        };
        if self.rates().admit(caller.token) {
            return Ok(caller);
        }
        let rate = self.limits().rate;
        Err(Problem::new(
            Code::RateLimited,
            format!(
                "each token is limited to {rate} requests a second per manager: slow down, or spread requests across managers"
            ),
        ))
    }

    /// The verdict over a header that is new here.
    async fn identify(&self, headers: &HeaderMap, action: Action) -> Result<Caller, Problem> {
        let Credential { token, browser } = self.credential(headers)?;
        if browser_token_expired(browser, &self.consensus().objects()) {
            let detail = "the browser token has expired: sign in again";
            return Err(Problem::new(Code::TokenExpired, detail));
        }
        let known = self.verify(&token, action).await?;
        Ok(match browser {
            // The cache knows nothing of a browser token's expiry.
            Some(_) => Caller {
                browser,
                ..Caller::with(&known)
            },
            None => self.remember(headers, known),
        })
    }

    /// Returns the stored token, if `shown` is valid and allows `action`.
    async fn verify(&self, shown: &ApiToken, action: Action) -> Result<Arc<Token>, Problem> {
        if let Some(verdict) = check(&self.consensus().objects(), shown, action) {
            return verdict;
        }
        self.confirm().up_to_date(self.consensus()).await?;
        let state = self.consensus().objects();
        if state.cluster_id().is_none() {
            // It has a leader, and not its first tokens yet.
            let detail = "the cluster is still initializing; nothing was changed, try again";
            return Err(Problem::new(Code::NoQuorum, detail));
        }
        check(&state, shown, action).unwrap_or_else(|| {
            Err(refused(
                "this cluster has no such token: it was revoked, or it belongs to another cluster",
            ))
        })
    }

    /// The verdict over a header that was verified before, if its token still is what it was.
    fn recognize(&self, headers: &HeaderMap, action: Action) -> Option<Result<Caller, Problem>> {
        let verified = self.verified().find(headers.get(header::AUTHORIZATION)?)?;
        let state = self.consensus().objects();
        let known = state.token(verified.id)?;
        // Any change of a token makes another one of it.
        Arc::ptr_eq(known, &verified).then(|| may(&state, known, action))
    }

    fn remember(&self, headers: &HeaderMap, known: Arc<Token>) -> Caller {
        let caller = Caller::with(&known);
        if let Some(given) = headers.get(header::AUTHORIZATION) {
            self.verified().keep(given.clone(), known);
        }
        caller
    }

    /// Whether a caller that was let in may still stay, for streams that last.
    pub fn still_welcome(&self, caller: &Caller, state: &State) -> bool {
        state
            .token(caller.token)
            .is_some_and(|token| !expired(token, state) && !browser_token_expired(caller.browser, state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::credential::bearer;

    fn with(value: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, value.parse().unwrap());
        headers
    }

    #[test]
    fn only_bearer_tokens_are_read() {
        let token = ApiToken::generate().unwrap();
        assert_eq!(
            bearer(&with(&format!("Bearer {token}"))).unwrap().id(),
            token.id()
        );
        assert_eq!(
            bearer(&with(&format!("bearer {token}"))).unwrap().id(),
            token.id()
        );
        let cut = token.to_string();
        for bad in [
            "".to_owned(),
            "Bearer".to_owned(),
            format!("Basic {token}"),
            format!("{token}"),
            format!("Bearer {}", &cut[..cut.len() - 1]),
        ] {
            let error = bearer(&with(&bad)).unwrap_err();
            assert_eq!(error.code(), Code::Unauthenticated, "{bad}");
        }
        assert!(bearer(&HeaderMap::new()).is_err());
    }

    #[test]
    fn secrets_expiry_and_roles_are_checked_in_this_order() {
        let shown = ApiToken::generate().unwrap();
        let state_with = |role, expires_at| {
            use crate::command::{ClusterCommand, Command, Proposal};
            let token = Token {
                id: TokenId(shown.id()),
                name: "x".parse().unwrap(),
                role,
                hash: shown.hash(),
                expires_at,
                version: 0,
                scope: None,
                namespaces: Default::default(),
                logs: false,
                identity: None,
            };
            let mut state = State::default();
            let command = Command::Cluster(ClusterCommand::CreateToken(token));
            let proposal = Proposal {
                at: Timestamp(1000),
                by: crate::command::Principal::Manager,
                key: None,
                command,
            };
            assert!(state.apply(1, 1, &proposal).result.is_ok());
            state
        };
        let verdict = |state: &State, shown: &ApiToken, action| {
            check(state, shown, action).map(|v| v.map(|_| ()).map_err(|p| p.code()))
        };
        let state = state_with(Role::Viewer, None);
        assert_eq!(verdict(&state, &shown, Action::Read), Some(Ok(())));
        assert_eq!(verdict(&state, &shown, Action::Write), Some(Err(Code::Forbidden)));
        assert_eq!(
            verdict(&state, &ApiToken::generate().unwrap(), Action::Read),
            None
        );
        let forged: ApiToken = {
            let (own, other) = (shown.to_string(), ApiToken::generate().unwrap().to_string());
            format!("{}{}", &own[..18], &other[18..]).parse().unwrap()
        };
        assert_eq!(
            verdict(&state, &forged, Action::Read),
            Some(Err(Code::Unauthenticated))
        );
        let state = state_with(Role::Admin, Some(Timestamp(1000)));
        assert_eq!(
            verdict(&state, &shown, Action::Read),
            Some(Err(Code::TokenExpired))
        );
    }
}
