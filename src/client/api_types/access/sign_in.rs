//! Browser tokens and sign-in codes.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Name, NamespaceName, Role, SsoIdentity, Timestamp, TokenId};

/// The holder of an API token or a browser token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// The name of the API token.
    pub name: Name,
    /// The id of the API token.
    pub token_id: TokenId,
    /// The role that the token grants.
    pub role: Role,
    /// The namespaces that the token is limited to; empty for the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceName>,
    /// Whether a viewer may also read the logs of agents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
    /// The person or job that got the token through single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<SsoIdentity>,

    /// When the token expires; null if never.
    pub expires_at: Option<Timestamp>,
    /// The seconds until the token expires, by the manager's clock; null if never.
    pub expires_in_seconds: Option<u64>,
    /// The latest expiry that a renewal of this browser token can have; null for an API token.
    pub renewable_until: Option<Timestamp>,
    /// The URL of each manager's API. A page from one of these origins may call all the others.
    pub manager_urls: Vec<String>,
}

/// A request for a browser token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BrowserTokenRequest {
    /// Seconds until the token expires. Defaults to one hour, which is also the maximum.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 3600)]
    pub expires_in_seconds: Option<u64>,
}

/// A new browser token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewBrowserToken {
    /// The token, `qbt_…`. Send it as a bearer token.
    pub token: String,
    /// The holder and the lifetime of the new token.
    #[serde(flatten)]
    pub identity: Identity,
}

impl fmt::Debug for NewBrowserToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewBrowserToken")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// A new sign-in code.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewSignInCode {
    /// The code, `qsc_…`. It can be redeemed once.
    pub code: String,
    /// When the code expires.
    pub expires_at: Timestamp,
}

impl NewSignInCode {
    /// Returns the link that signs in to the dashboard at `origin`. The code is in the fragment, which browsers do not send.
    pub fn link(&self, origin: &str) -> String {
        format!("{origin}/ui/#code={}", self.code)
    }
}

impl fmt::Debug for NewSignInCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewSignInCode")
            .field("expires_at", &self.expires_at)
            .finish_non_exhaustive()
    }
}

/// A request to exchange a sign-in code for a browser token.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedeemRequest {
    /// The code from the link.
    pub code: String,
}

impl fmt::Debug for RedeemRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedeemRequest").finish_non_exhaustive()
    }
}
