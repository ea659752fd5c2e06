//! Commands for single sign-on: its rules, the keys of their issuers, and the tokens that sign-ins create.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    Name, Revision, SsoRuleSpec, Token,
    command::{Operation, Precondition},
};

/// A change of single sign-on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SsoCommand {
    /// Creates or replaces a rule. If the spec differs from the stored one, the rule's tokens are revoked.
    PutRule {
        /// Its name.
        name: Name,
        /// Its conditions and the access that it gives.
        spec: Arc<SsoRuleSpec>,
        /// The expected version.
        condition: Precondition,
    },
    /// Deletes a rule, and revokes its tokens.
    DeleteRule {
        /// Its name.
        name: Name,
        /// The expected version.
        condition: Precondition,
    },
    /// Creates the token for a JWT that the proposer has verified.
    SignIn {
        /// The token, which has an identity and an expiry.
        token: Arc<Token>,
        /// The revision of the state in which the identity's rules accepted the JWT. They must not have changed since.
        checked_at: Revision,
    },
    /// Records the public keys of an issuer that a rule names.
    RecordKeys {
        /// The issuer's URL.
        issuer: String,
        /// The JSON Web Key Set.
        jwks: String,
        /// The version of the recorded keys before the fetch began, so that a slow fetch cannot restore a withdrawn key.
        replaces: Option<Revision>,
    },
    /// Deletes the tokens of sign-ins that have expired.
    DeleteExpiredTokens,
}

impl SsoCommand {
    pub(super) fn operation(&self) -> Option<Operation<'_>> {
        let (id, object, name) = match self {
            Self::PutRule { name, .. } => ("sso.put_rule", None, name),
            Self::DeleteRule { name, .. } => ("sso.delete_rule", None, name),
            Self::SignIn { token, .. } => ("sso.sign_in", Some(token.id.to_string()), &token.name),
            Self::RecordKeys { .. } | Self::DeleteExpiredTokens => return None,
        };
        let name = Some(name);
        Some(Operation { id, object, name })
    }
}
