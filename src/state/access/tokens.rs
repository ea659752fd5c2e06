//! API tokens and join tokens: insert, revoke, use and look up.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{JoinRole, JoinToken, JoinTokenId, ObjectKind, Token, TokenId},
};

impl State {
    pub(crate) fn insert_token(&mut self, token: &Token) {
        let token = Token {
            version: self.revision,
            ..token.clone()
        };
        self.tokens.insert(token.id, Arc::new(token));
    }

    pub(crate) fn insert_join_token(&mut self, token: &JoinToken) {
        let token = JoinToken {
            version: self.revision,
            ..token.clone()
        };
        self.join_tokens.insert(token.id, Arc::new(token));
    }

    /// The number of API tokens that do not come from single sign-on.
    pub(crate) fn static_token_count(&self) -> usize {
        self.tokens
            .values()
            .filter(|token| token.identity.is_none())
            .count()
    }

    /// Refuses to revoke the last admin token without an expiry, because nobody could create another one.
    pub(crate) fn revoke_token(&mut self, id: TokenId) -> Decision {
        let token = self.tokens.get(&id).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Token,
            name: id.to_string(),
        })?;
        let admin = crate::model::Role::Admin;
        let others = self
            .tokens
            .values()
            .any(|t| t.id != id && t.role == admin && t.expires_at.is_none());
        if token.role == admin && token.identity.is_none() && !others {
            return Err(Rejection::Busy(format!(
                "{id} is the last admin token without an expiry: create another one first"
            )));
        }
        self.tokens.remove(&id);
        Ok(Outcome::Done)
    }

    /// Spends one use of a join token, and gives it as it was before.
    pub(crate) fn use_join_token(
        &mut self,
        id: JoinTokenId,
        role: JoinRole,
    ) -> Result<Arc<JoinToken>, Rejection> {
        let refused = |why: &str| Rejection::Refused(format!("join token {id} {why}"));
        let token = self.join_tokens.get(&id).cloned();
        let token = token.ok_or_else(|| refused("is unknown or revoked"))?;
        if token.role != role {
            return Err(refused("is for a different role"));
        }
        if token.expires_at.is_some_and(|at| at <= self.now) {
            return Err(refused("has expired"));
        }
        match token.uses_left {
            None => {}
            Some(0) => return Err(refused("is used up")),
            Some(left) => {
                let spent = JoinToken {
                    uses_left: Some(left - 1),
                    version: self.revision,
                    ..(*token).clone()
                };
                self.join_tokens.insert(id, Arc::new(spent));
            }
        }
        Ok(token)
    }

    /// An API token by its public half.
    pub fn token(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.tokens.get(&id)
    }

    /// All API tokens.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.tokens.values()
    }

    /// A join token by its public half.
    pub fn join_token(&self, id: JoinTokenId) -> Option<&Arc<JoinToken>> {
        self.join_tokens.get(&id)
    }

    /// All join tokens.
    pub fn join_tokens(&self) -> impl Iterator<Item = &Arc<JoinToken>> {
        self.join_tokens.values()
    }
}
