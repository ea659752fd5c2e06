//! Request and response types for the gateway.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{
    CertificateState, ExposeAuth, ExposeProtocol, GatewayPolicy, HostName, ManagerId, Name, NamePattern,
    Revision, Timestamp, hub::AddressPattern,
};

/// The requests per second of a caller token that was created without a rate.
pub const DEFAULT_CALLER_RATE: u32 = 1000;

/// The gateway's listeners and its policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayView {
    /// The managers that have a gateway. It is empty if none has `gateway.listen` in its settings.
    pub listeners: Vec<GatewayListener>,
    /// The managers that did not respond.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
    /// The policy.
    pub policy: GatewayPolicy,
    /// The revision of the policy's last change, or 0 if it was never set.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// The webhook requests to all agents that were refused for their signature in the last 15 minutes.
    #[serde(default)]
    pub refused_signatures: u64,
    /// The settings that managers cannot apply, such as ports that they cannot bind.
    #[serde(default)]
    pub problems: Vec<GatewayProblem>,
}

/// A setting that one manager's gateway cannot apply. The manager keeps trying.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayProblem {
    /// The manager's id.
    #[schema(value_type = u64)]
    pub manager: ManagerId,
    /// The problem and its remedy.
    pub problem: String,
}

/// The certificate that the cluster orders for one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayCertificate {
    /// The host name.
    pub host: HostName,
    /// The agent that is served there; null for the gateway's own host.
    pub agent: Option<Name>,
    /// Whether it is valid, and whether the last order failed.
    pub state: CertificateState,
    /// Whether an order was requested, or is being validated.
    pub ordering: bool,
    /// When the latest certificate expires; null if none was issued.
    pub expires_at: Option<Timestamp>,
    /// When it is renewed, or when a failed order is retried; null before the first order has ended.
    pub next_order_at: Option<Timestamp>,
    /// Why the last order failed, and what to do.
    pub problem: Option<String>,
}

/// The gateway of one manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayListener {
    /// The manager's id.
    #[schema(value_type = u64)]
    pub manager: ManagerId,
    /// The URL at which callers reach it.
    pub url: String,
    /// The domain under which each agent has a host name of its own.
    pub domain: Option<String>,
}

/// An agent on the gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposedAgent {
    /// The agent's name.
    pub name: Name,
    /// The protocol that it speaks.
    pub protocol: ExposeProtocol,
    /// The authentication that its spec requests.
    pub auth: ExposeAuth,
    /// The URL to give to clients, at the first manager that has a gateway; null if none has. For `tcp` it is `tcp://HOST:PORT`.
    pub url: Option<String>,
    /// The URL on the agent's own host name; null unless a domain is configured.
    pub host_url: Option<String>,
    /// The URLs on the hosts in `expose.hosts` that the gateway serves.
    #[serde(default)]
    pub custom_urls: Vec<String>,
    /// The certificates of the hosts in these URLs. It is empty unless `acme.directory` is set.
    #[serde(default)]
    pub certificates: Vec<GatewayCertificate>,
    /// Why the gateway does not serve the agent as its spec requests, and how to fix that.
    pub problem: Option<String>,
    /// The calls through all managers that responded, in the last 15 minutes.
    pub calls: GatewayCalls,
    /// The same calls by the minute, oldest first. The last minute is incomplete. It is empty in a list.
    pub minutes: Vec<GatewayCalls>,
}

/// The calls to an agent in some period. Managers count them in memory, so a restart resets that manager's share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GatewayCalls {
    /// The start of the period.
    pub since: Timestamp,
    /// The number of authorized requests.
    pub count: u64,
    /// The number of them that got a status of 500 or above.
    pub errors: u64,
    /// The number of them that a webhook refused, because their signature was missing, wrong or too old.
    #[serde(default)]
    pub refused_signatures: u64,
    /// The median time until the response started, in microseconds; null without calls.
    pub p50_micros: Option<u64>,
    /// The 99th percentile of that time.
    pub p99_micros: Option<u64>,
}

/// A request to create a caller token.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CallerTokenRequest {
    /// The token's name, which must be unique among tokens.
    pub name: Name,
    /// The agents that the token may call. They need not exist yet. The list may be empty if `keys` is not.
    #[schema(max_items = 64)]
    pub agents: Vec<NamePattern>,
    /// The keys of further agents that the token may call: `chat@alice`, or `chat@eu/*` for all with that prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub keys: Vec<AddressPattern>,
    /// The requests per second that the token may make through each manager. Defaults to 1000.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub rate: Option<u32>,
    /// Seconds until the token expires. By default it never expires.
    #[serde(default)]
    #[schema(minimum = 1, maximum = 316_224_000)]
    pub expires_in_seconds: Option<u64>,
}
