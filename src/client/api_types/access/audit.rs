//! Who has changed what.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{ContainerId, Name, Revision, Role, SsoIdentity, Timestamp, TokenId};

/// An audit record: a change made through the API, or a runner's request that the hub denied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditView {
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// The time of the change, by the leader's clock.
    pub at: Timestamp,
    /// The id of the API token that was used.
    pub token: Option<TokenId>,
    /// The token's name at that time.
    pub token_name: Option<Name>,
    /// The token's role at that time.
    pub role: Option<Role>,
    /// The person or job that got the token through single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<SsoIdentity>,

    /// The container whose runner was denied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerId>,
    /// The current name of that container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_name: Option<Name>,
    /// The source address of the request.
    #[schema(value_type = Option<String>)]
    pub from: Option<IpAddr>,
    /// The operation, by its `operationId` in this API description, such as `tokens.revoke`. Changes to the managers themselves
    /// and to engine networks are recorded before they are attempted. Operations that the hub denied start with `hub.refused`.
    pub operation: String,
    /// The id of the affected object; null for configs and for cluster-wide operations. For a denial, this is the denied target,
    /// or else the placement on whose behalf the request was made.
    pub object: Option<String>,
    /// The name of the affected object. For a denial, this is the agent on whose behalf the request was made.
    pub name: Option<Name>,
}
