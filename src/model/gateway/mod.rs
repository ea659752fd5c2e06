//! How agents are exposed through the gateway, and who may call them. `docs/gateway.md` describes the behaviour.

mod access;
mod certificate;
mod hosts;
mod policy;
mod signature;

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::access::WiderAccess;
pub use self::certificate::GatewayHosts;
pub use self::certificate::{ACME_ACCOUNT, HostCertificate, MAX_CERTIFICATES};
pub use self::{
    certificate::{AcmeChallenge, CertificateState, IssuedCertificate, OrderFailure},
    hosts::{HostError, HostName, HostPattern},
    policy::{GatewayPolicy, GatewaySettings, TcpPolicy, TcpRule},
    signature::{SignatureScheme, WebhookSignature},
};
use crate::{
    AgentKind, AgentSpec, ChangePolicy, Name, NamePattern, SpecError, encoding::named::named,
    hub::AddressPattern,
};

/// The maximum number of patterns in a caller token or in the gateway's policy.
pub const MAX_GATEWAY_PATTERNS: usize = 64;

/// The maximum number of concurrent connections from the gateway into one container. One replica may use half of them.
pub const GATEWAY_CONNECTIONS: u32 = 1024;

const MAX_ORIGINS: usize = 32;

const MAX_HOSTS: usize = 16;

const DEFAULT_TIMEOUT_SECONDS: u32 = 120;

/// The protocol that an exposed agent speaks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExposeProtocol {
    /// HTTP, including streams and WebSockets.
    #[default]
    Http,
    /// The Model Context Protocol over streamable HTTP.
    Mcp,
    /// The Model Context Protocol over standard input and output, which the runner bridges to streamable HTTP.
    McpStdio,
    /// The Agent2Agent protocol, over JSON-RPC or HTTP+JSON.
    A2a,
    /// Each `POST` becomes a durable message in the agent's mailbox.
    Webhook,
    /// Each `POST` becomes a durable request to the key in its path, and returns the reply. It requires `keyed`.
    Keys,
    /// Any protocol over TCP, on a port of its own. Clients show no token, so the gateway's policy must allow it for the agent.
    Tcp,
}

impl ExposeProtocol {
    /// The path that clients are given, relative to the agent's root.
    pub fn entry_path(self) -> &'static str {
        match self {
            Self::Http | Self::Keys => "/",
            Self::Mcp | Self::McpStdio => "/mcp",
            Self::A2a | Self::Webhook | Self::Tcp => "",
        }
    }
}

/// How the gateway authenticates the callers of an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExposeAuth {
    /// Callers need a caller token that names the agent, or an operator's token.
    #[default]
    Token,
    /// Anyone may call. The gateway's policy must allow this for the agent.
    None,
}

/// How a client stays with one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExposeAffinity {
    /// The gateway sets a cookie that names the replica.
    Cookie,
}

/// Publishes an agent on the gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct Expose {
    /// The protocol that the agent speaks.
    pub protocol: ExposeProtocol,
    /// How callers are authenticated.
    pub auth: ExposeAuth,
    /// The origins of other sites whose pages may call the agent, such as `https://app.example.com`, or `*` for all.
    #[schema(max_items = 32)]
    pub origins: Vec<String>,
    /// For `webhook`: the signature that each request must have.
    pub signature: Option<WebhookSignature>,
    /// For `webhook`: the header with the delivery id. Defaults to the first of `Idempotency-Key`, `Webhook-Id`,
    /// `Svix-Id` and `X-GitHub-Delivery` that is present.
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9-]+$")]
    pub id_header: Option<String>,
    /// The time within which a response must start, in seconds. It does not run while an upload progresses. Defaults to 120.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 3600)]
    pub timeout_seconds: Option<u32>,
    /// For `http`: `cookie` keeps each browser with one replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affinity: Option<ExposeAffinity>,
    /// Whether the agent itself adds `/NAME` to its redirects and cookie paths. If this is not set and a redirect begins with
    /// `/NAME`, the gateway asks the agent which of the two possible paths exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adds_prefix: Option<bool>,
    /// For `webhook` and `keys`: deliver each body as the bytes that were sent, so that the agent can verify a signature itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub raw_body: bool,
    /// Further host names at which the agent is served, such as `shop.example.org`. The gateway's policy must allow them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub hosts: Vec<HostName>,
}

named!(
    Expose,
    omit & [
        "protocol",
        "auth",
        "origins",
        "signature",
        "id_header",
        "timeout_seconds",
        "affinity",
        "adds_prefix",
        "raw_body",
        "hosts"
    ]
);

impl Expose {
    /// The time within which a response must start.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS).into())
    }

    /// The size that it adds to [`AgentSpec::bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        let texts = self.origins.iter().map(String::as_str);
        let texts = texts.chain(self.hosts.iter().map(HostName::as_str));
        256 + texts.map(|one| 24 + one.len() as u64).sum::<u64>()
    }

    fn headers(&self) -> impl Iterator<Item = &String> {
        let signed = self.signature.as_ref().and_then(|one| one.header.as_ref());
        self.id_header.iter().chain(signed)
    }
}

fn is_origin(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._:[]".contains(&byte);
    let is_part = |part: &str| !part.is_empty() && part.bytes().all(is_plain);
    let parts = text.split_once("://");
    text == "*" || text.len() <= 255 && parts.is_some_and(|(scheme, host)| is_part(scheme) && is_part(host))
}

fn is_header_name(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

impl AgentSpec {
    /// The protocol with which the agent is exposed, if it is.
    pub fn exposed_as(&self) -> Option<ExposeProtocol> {
        self.expose.as_ref().map(|expose| expose.protocol)
    }

    /// The host names in `expose.hosts`.
    pub fn hosts(&self) -> &[HostName] {
        self.expose.as_ref().map_or(&[], |expose| &expose.hosts)
    }

    /// Whether the gateway forwards calls to its processes.
    pub fn takes_gateway_calls(&self) -> bool {
        self.exposed_as()
            .is_some_and(|protocol| protocol != ExposeProtocol::Webhook)
    }

    /// Whether the gateway turns calls into requests to its keys.
    pub fn exposes_keys(&self) -> bool {
        self.exposed_as() == Some(ExposeProtocol::Keys)
    }

    /// Whether the gateway gives it a port of its own, and passes connections on unchanged.
    pub fn exposes_tcp(&self) -> bool {
        self.exposed_as() == Some(ExposeProtocol::Tcp)
    }

    /// Whether the gateway sends HTTP requests to this port, or with `None` to the default one. The server there relies on their
    /// `Quorate-Caller`, which a raw connection could forge.
    pub fn serves_gateway_at(&self, port: Option<u16>) -> bool {
        self.takes_gateway_calls()
            && !self.exposes_tcp()
            && port.is_none_or(|port| self.ports.first() == Some(&port))
    }

    /// Whether a process is ready only once the gateway can connect to it. An agent that exposes keys need not listen.
    pub fn must_listen(&self) -> bool {
        self.takes_gateway_calls() && !self.exposes_keys()
    }

    /// Whether its program runs behind the bridge for MCP servers that use standard input and output.
    pub fn is_bridged(&self) -> bool {
        self.exposed_as() == Some(ExposeProtocol::McpStdio)
    }

    /// The longest time that stopping a process takes, in seconds. The gateway's calls get a grace period before the stop signal.
    pub fn longest_stop_seconds(&self) -> u64 {
        let periods = 1 + u64::from(self.takes_gateway_calls());
        self.stop_grace_seconds.saturating_mul(periods)
    }

    fn is_signalled(&self) -> bool {
        self.checkpoint.is_some_and(|policy| policy.signal.is_some())
            || self
                .inputs()
                .any(|(_, input)| input.on_change() == ChangePolicy::Signal)
    }

    pub(crate) fn check_expose(&self) -> Result<(), SpecError> {
        let Some(expose) = &self.expose else { return Ok(()) };
        let is_webhook = expose.protocol == ExposeProtocol::Webhook;
        let rules = [
            (
                self.kind == AgentKind::Service || is_webhook,
                "a job cannot take calls: make it a service, or set `expose.protocol` to `webhook`",
            ),
            (
                self.keyed || !self.exposes_keys(),
                "only a keyed agent can expose keys: set `keyed = true`, or pass `--keyed`",
            ),
            (
                (1..=3600).contains(&expose.timeout().as_secs()),
                "`expose.timeout_seconds` must be 1 to 3600",
            ),
            (
                expose.origins.len() <= MAX_ORIGINS && expose.origins.iter().all(|one| is_origin(one)),
                "`expose.origins` takes up to 32 origins without a path, such as `https://app.example.com`, or `*`",
            ),
            (
                expose.hosts.len() <= MAX_HOSTS
                    && (1..expose.hosts.len()).all(|at| !expose.hosts[..at].contains(&expose.hosts[at])),
                "`expose.hosts` takes up to 16 different host names",
            ),
            (
                is_webhook || expose.signature.is_none() && expose.id_header.is_none(),
                "`expose.signature` and `expose.id_header` require `expose.protocol` to be `webhook`",
            ),
            (
                expose
                    .signature
                    .iter()
                    .all(WebhookSignature::has_fitting_verify_token),
                "the scheme `meta`, and no other, needs `expose.signature.verify_token`: the name of a secret with the verify token",
            ),
            (
                expose.affinity.is_none() || expose.protocol == ExposeProtocol::Http,
                "`expose.affinity` requires `expose.protocol` to be `http`",
            ),
            (
                !expose.raw_body || is_webhook || self.exposes_keys(),
                "`expose.raw_body` requires `expose.protocol` to be `webhook` or `keys`; other protocols always pass the body on",
            ),
            (
                expose.headers().all(|name| is_header_name(name)),
                "a header name in `expose` must be 1 to 64 letters, digits and `-`",
            ),
            (
                !self.exposes_tcp() || expose.hosts.is_empty() && expose.origins.is_empty(),
                "`expose.hosts` and `expose.origins` are for HTTP: remove them, because `tcp` is reached by its port",
            ),
            (
                !self.is_bridged() || self.ports.is_empty(),
                "an `mcp-stdio` server listens on no port: remove `ports`, or set `expose.protocol` to `mcp`",
            ),
            (
                !self.is_bridged() || !self.is_signalled(),
                "an `mcp-stdio` server cannot get signals: remove `checkpoint.signal`, and any `on_change` that sends one",
            ),
        ];
        match rules.into_iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(SpecError::Rule(rule)),
            None => Ok(()),
        }
    }
}

/// What a caller token allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct CallerScope {
    /// The agents that the token may call.
    pub agents: Vec<NamePattern>,
    /// The requests per second that the token may make through each manager.
    pub rate: u32,
    /// The keys of further agents that the token may call, such as `chat@eu/*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<AddressPattern>,
}

named!(CallerScope, omit & []);

/// Where callers reach one manager's gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayAddress {
    /// Whether the URLs use HTTPS.
    pub secure: bool,
    /// The host, with a port unless it is the scheme's default.
    pub authority: String,
    /// The domain under which each agent has a host name of its own.
    pub domain: Option<String>,
}

impl GatewayAddress {
    /// `https` or `http`.
    pub fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    /// The URL of the gateway itself, without a trailing slash.
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme(), self.authority)
    }

    /// The URL of an agent below the gateway's host.
    pub fn agent_url(&self, agent: &Name, protocol: ExposeProtocol) -> String {
        format!("{}/{agent}{}", self.url(), protocol.entry_path())
    }

    /// The URL of one of the gateway's ports for raw TCP.
    pub fn tcp_url(&self, port: u16) -> String {
        format!("tcp://{}:{port}", self.host())
    }

    /// The URL of an agent on its own host name, if a domain is configured.
    pub fn host_url(&self, agent: &Name, protocol: ExposeProtocol) -> Option<String> {
        let host = format!("{agent}.{}", self.domain.as_ref()?);
        Some(self.origin_of(&host) + protocol.entry_path())
    }

    /// The URL of another host of the gateway, without a trailing slash.
    pub fn origin_of(&self, host: &str) -> String {
        let port = &self.authority[self.host().len()..];
        format!("{}://{host}{port}", self.scheme())
    }

    /// The host, without the port.
    pub fn host(&self) -> &str {
        match self.authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => host,
            _ => &self.authority,
        }
    }
}

#[cfg(test)]
mod tests;
