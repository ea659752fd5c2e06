//! The caller tokens that a namespace's operators manage.
//!
//! Like other objects, a token does not record its namespace. A caller token belongs to the namespace that owns its name and every
//! agent that it can call.

use crate::{
    MAX_TOKENS, State,
    command::Rejection,
    model::{Role, Scope, Token, TokenId, hub::AddressPattern, name_prefix},
};

/// The most caller tokens that a namespace's operators can create.
const MAX_PER_NAMESPACE: usize = 100;

/// The part of the cluster's tokens that is left for admins, however many namespaces there are.
const RESERVED_FOR_ADMINS: usize = 1_000;

/// The first pattern of a caller token that does not have the prefix of the token's name.
fn foreign_pattern(token: &Token) -> Option<&str> {
    let scope = token.scope.as_deref()?;
    let of_keys = scope.keys.iter().map(|pattern| match pattern {
        AddressPattern::Keys(agents, _) => agents.as_str(),
        _ => "*",
    });
    let mut patterns = scope.agents.iter().map(|one| one.as_str()).chain(of_keys);
    patterns.find(|one| name_prefix(one) != name_prefix(&token.name))
}

pub(super) fn is_caller(token: &Token) -> bool {
    token.role == Role::Caller && token.scope.is_some()
}

impl State {
    /// Whether a scope may list and revoke a token.
    pub fn shows_token(&self, scope: &Scope, token: &Token) -> bool {
        scope.is_cluster()
            || is_caller(token) && scope.covers(&token.name) && foreign_pattern(token).is_none()
    }

    /// Checks a caller token that a scoped token creates.
    pub(super) fn authorize_caller_token(&self, scope: &Scope, token: &Token) -> Result<(), Rejection> {
        let (name, namespace) = (
            &token.name,
            &self.namespace_for(scope, "token", &token.name)?.name,
        );
        if let Some(pattern) = foreign_pattern(token) {
            return Err(Rejection::Forbidden(format!(
                "token `{name}` would call `{pattern}`, which is outside namespace `{namespace}`: use names such as \
                 `{namespace}-*`, or ask an admin to create the token"
            )));
        }
        // A name is looked up before an id, so it would hide the token with that id from an admin.
        if name.parse::<TokenId>().is_ok() {
            return Err(Rejection::Forbidden(format!(
                "`{name}` has the form of a token's id: choose another name"
            )));
        }
        let own = Scope::from(namespace.clone());
        if self.tokens().filter(|one| self.shows_token(&own, one)).count() >= MAX_PER_NAMESPACE {
            return Err(Rejection::Quota(format!(
                "namespace `{namespace}` has reached its limit of {MAX_PER_NAMESPACE} caller tokens: revoke one with \
                 `quorate token revoke`"
            )));
        }
        if self.static_token_count() >= MAX_TOKENS - RESERVED_FOR_ADMINS {
            return Err(Rejection::Quota(
                "the cluster has no room for more tokens of namespaces: ask an admin to create this one"
                    .into(),
            ));
        }
        Ok(())
    }
}
