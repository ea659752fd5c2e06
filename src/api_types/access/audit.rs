//! Who has changed what.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    command::Principal,
    model::{ContainerId, Millis, Name, Revision, Role, TokenId},
    state::{AuditRecord, State},
};

/// A change that somebody has made through the API, or something that the hub has refused to a runner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditView {
    /// The revision of the change.
    #[schema(value_type = u64)]
    pub revision: Revision,
    /// When, by the leader's clock.
    pub at: Millis,
    /// The API token that was shown.
    pub token: Option<TokenId>,
    /// The name that it had.
    pub token_name: Option<Name>,
    /// The role that it had.
    pub role: Option<Role>,
    /// The container whose runner was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerId>,
    /// The name that it has now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_name: Option<Name>,
    /// The address that the request came from.
    #[schema(value_type = Option<String>)]
    pub from: Option<IpAddr>,
    /// What was done, by its `operationId` in this description, such as `tokens.revoke`. Changes of the managers themselves
    /// and of engines' networks are noted before they are tried. Refusals of the hub begin with `hub.refused`.
    pub operation: String,
    /// The id of what it was done to; null for configs, and for what concerns the whole cluster. In a refusal it is the
    /// target that was refused, or else the placement that was spoken for.
    pub object: Option<String>,
    /// The name of that. In a refusal it is that of the agent which was spoken for.
    pub name: Option<Name>,
}

impl AuditView {
    /// A record, with the name that its container has in this state.
    pub fn new(record: &AuditRecord, state: &State) -> Self {
        let container = match record.by {
            Principal::Runner { container, .. } => Some(container),
            _ => None,
        };
        let (token, token_name, from) = match &record.by {
            Principal::Token { id, name, from } => (Some(*id), Some(name.clone()), *from),
            Principal::Runner { from, .. } => (None, None, Some(*from)),
            _ => (None, None, None),
        };
        Self {
            revision: record.revision,
            at: record.at,
            token,
            token_name,
            role: record.role,
            container,
            container_name: container.and_then(|id| Some(state.container(id)?.name.clone())),
            from,
            operation: record.operation.to_string(),
            object: record.object.as_ref().map(ToString::to_string),
            name: record.name.clone(),
        }
    }
}
