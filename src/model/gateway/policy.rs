//! An admin's rules for the gateway: which agents may be public, have host names, or take raw TCP connections.

use std::{collections::BTreeMap, net::IpAddr, ops::RangeInclusive, sync::Arc};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{HostName, HostPattern, MAX_GATEWAY_PATTERNS};
use crate::{AgentId, Cidr, Name, NamePattern, Revision, encoding::named::named};

/// The most ports in [`TcpPolicy::ports`].
const MAX_TCP_PORTS: usize = 1000;

/// The cluster's rules for the gateway, which an admin sets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct GatewayPolicy {
    /// The agents that may set `expose.auth` to `none`.
    #[schema(max_items = 64)]
    pub public: Vec<NamePattern>,
    /// The host names that agents may have in `expose.hosts`. If a new policy leaves this out, the current patterns stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 64)]
    pub hosts: Option<Vec<HostPattern>>,
    /// The ports for agents that expose `tcp`, and who may use them. If a new policy leaves this out, the current value stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpPolicy>,
}

named!(GatewayPolicy, omit & []);

impl GatewayPolicy {
    /// Whether an agent of this name may be called without a token.
    pub fn allows_public(&self, agent: &Name) -> bool {
        self.public.iter().any(|pattern| pattern.matches(agent))
    }

    /// Whether an agent may have this host name.
    pub fn allows_host(&self, host: &HostName) -> bool {
        self.hosts.iter().flatten().any(|pattern| pattern.matches(host))
    }

    /// The rules that allow an agent of this name to expose `tcp`.
    pub fn tcp_rules<'a>(&'a self, agent: &'a Name) -> impl Iterator<Item = &'a TcpRule> {
        let rules = self.tcp.iter().flat_map(|tcp| &tcp.allow);
        rules.filter(|rule| rule.agents.matches(agent))
    }

    /// Whether a client at this address may connect to an agent that exposes `tcp`.
    pub fn admits_tcp(&self, agent: &Name, client: IpAddr) -> bool {
        self.tcp_rules(agent)
            .any(|rule| rule.from.is_empty() || rule.from.iter().any(|network| network.contains(client)))
    }

    /// Checks the bounds that the types cannot express.
    ///
    /// # Errors
    /// The field, and what to change.
    pub fn check(&self) -> Result<(), String> {
        let rules = self.tcp.as_ref().map_or(&[][..], |tcp| &tcp.allow);
        let networks = rules.iter().map(|rule| rule.from.len()).max().unwrap_or(0);
        for (field, count, remedy) in [
            ("public", self.public.len(), "patterns such as `web-*`"),
            (
                "hosts",
                self.hosts.iter().flatten().count(),
                "patterns such as `*.example.org`",
            ),
            ("tcp.allow", rules.len(), "patterns such as `db-*`"),
            ("tcp.allow.from", networks, "larger networks"),
        ] {
            if count > MAX_GATEWAY_PATTERNS {
                return Err(format!(
                    "`{field}` is limited to {MAX_GATEWAY_PATTERNS} entries: use {remedy}"
                ));
            }
        }
        self.check_tcp_ports()
    }

    /// The part of [`Self::check`] that relates two fields.
    ///
    /// # Errors
    /// What the range must be.
    pub fn check_tcp_ports(&self) -> Result<(), String> {
        let is_valid =
            |tcp: &TcpPolicy| tcp.first_port > 0 && (1..=MAX_TCP_PORTS).contains(&tcp.ports().len());
        if !self.tcp.as_ref().is_none_or(is_valid) {
            return Err(format!(
                "`tcp.first_port` to `tcp.last_port` must be a range of 1 to {MAX_TCP_PORTS} ports, such as 7500 to 7599"
            ));
        }
        Ok(())
    }
}

/// The gateway's ports for raw TCP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct TcpPolicy {
    /// The first port of the range from which agents get theirs.
    #[schema(minimum = 1, maximum = 65535)]
    pub first_port: u16,
    /// The last port of that range, which has at most 1,000.
    #[schema(minimum = 1, maximum = 65535)]
    pub last_port: u16,
    /// The agents that may expose `tcp`.
    #[schema(max_items = 64)]
    pub allow: Vec<TcpRule>,
}

named!(TcpPolicy, omit & []);

impl Default for TcpPolicy {
    fn default() -> Self {
        Self {
            first_port: 7500,
            last_port: 7599,
            allow: Vec::new(),
        }
    }
}

impl TcpPolicy {
    pub fn ports(&self) -> RangeInclusive<u16> {
        self.first_port..=self.last_port
    }
}

/// Allows some agents to expose `tcp`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct TcpRule {
    /// The names of the agents.
    pub agents: NamePattern,
    /// The networks from which clients may connect. An empty list allows all.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub from: Vec<Cidr>,
}

named!(TcpRule, omit & []);

/// The gateway's policy, as the state stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct GatewaySettings {
    /// The policy.
    pub policy: Arc<GatewayPolicy>,
    /// The revision of its last change, or 0 if it was never set.
    pub version: Revision,
    /// The port of each agent that exposes `tcp`.
    #[serde(default)]
    pub tcp_ports: Arc<BTreeMap<AgentId, u16>>,
}

named!(GatewaySettings, omit & ["tcp_ports"]);
