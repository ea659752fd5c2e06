//! The gateway's policy, and the index of exposed agents and their hosts.
//!
//! A spec is checked against the policy when its `expose` changes. The gateway checks the policy again for each call, so an agent
//! that the policy no longer allows to be public requires a token at once, and a host that it no longer allows is not served.

mod certificates;
mod links;
mod tcp;

use std::{ops::Bound, sync::Arc};

use crate::{
    Decision, State,
    command::{Outcome, Precondition, Rejection},
    model::{Agent, AgentSpec, ExposeAuth, GatewayPolicy, GatewaySettings, HostName, Name, name_prefix},
};

impl State {
    pub(super) fn set_gateway_policy(
        &mut self,
        policy: &Arc<GatewayPolicy>,
        condition: &Precondition,
    ) -> Decision {
        condition.check(Some(self.gateway.version))?;
        let mut policy = policy.clone();
        // A client of an earlier release drops the field when it changes `public`.
        if policy.hosts.is_none() {
            Arc::make_mut(&mut policy)
                .hosts
                .clone_from(&self.gateway.policy.hosts);
        }
        if policy.tcp.is_none() {
            Arc::make_mut(&mut policy)
                .tcp
                .clone_from(&self.gateway.policy.tcp);
        }
        self.gateway.policy = policy;
        self.gateway.version = self.revision;
        self.review_tcp_ports();
        Ok(Outcome::Done)
    }

    /// Checks the `expose` of a new agent, or a changed one.
    pub(super) fn check_expose(&self, spec: &AgentSpec) -> Result<(), Rejection> {
        match self.exposure_problem(spec) {
            Some(problem) => Err(Rejection::Busy(problem)),
            None => Ok(()),
        }
    }

    /// Why the gateway cannot serve an agent as its spec requests, and how to fix that.
    pub fn exposure_problem(&self, spec: &AgentSpec) -> Option<String> {
        let (name, expose) = (&spec.name, spec.expose.as_ref()?);
        if spec.exposes_tcp() {
            return self.tcp_problem(name);
        }
        if expose.auth == ExposeAuth::None && !self.is_public(spec) {
            return Some(format!(
                "agent `{name}` is not allowed to take calls without a token: ask an admin to run `quorate gateway allow {name}`"
            ));
        }
        for host in &expose.hosts {
            if let Some(owner) = self.other_owner(host, name) {
                return Some(format!(
                    "the host {host} belongs to agent `{owner}`: remove it from that agent's `expose.hosts` first"
                ));
            }
            if !self.gateway.policy.allows_host(host) {
                return Some(format!(
                    "agent `{name}` is not allowed to use the host {host}: ask an admin to run `quorate gateway allow-host {host}`"
                ));
            }
        }
        let signature = expose.signature.as_ref()?;
        let token = signature
            .verify_token
            .iter()
            .map(|secret| ("verify token", secret));
        let mut secrets = [("signing key", &signature.secret)].into_iter().chain(token);
        let (what, secret) = secrets.find(|(_, secret)| self.secret(secret).is_none())?;
        Some(format!(
            "the {what} of agent `{name}` does not exist: run `quorate secret put {secret}`"
        ))
    }

    /// Names a host of an agent that is not served because it was withdrawn from the agent's namespace.
    pub fn withdrawn_host_problem(&self, agent: &Agent) -> Option<String> {
        let mut hosts = agent.spec.hosts().iter();
        let host = hosts.find(|host| !agent.granted_hosts().any(|one| one == *host))?;
        let namespace = name_prefix(&agent.spec.name);
        Some(format!(
            "the host {host} was withdrawn from namespace `{namespace}`: remove it from `expose.hosts`, or ask an admin to run \
             `quorate namespace update {namespace} --host {host}`"
        ))
    }

    /// The agent other than `agent` that has a host in its spec.
    fn other_owner(&self, host: &HostName, agent: &Name) -> Option<&Name> {
        let owner = &self.agent(*self.index.hosts.get(host)?)?.spec.name;
        (owner != agent).then_some(owner)
    }

    /// An earlier spec without the hosts that other agents have taken since. An automatic revert cannot be rejected.
    pub(super) fn without_taken_hosts(&self, mut spec: Arc<AgentSpec>) -> Arc<AgentSpec> {
        let free = spec
            .hosts()
            .iter()
            .filter(|host| self.other_owner(host, &spec.name).is_none());
        let free: Vec<_> = free.cloned().collect();
        if free.len() < spec.hosts().len()
            && let Some(expose) = &mut Arc::make_mut(&mut spec).expose
        {
            expose.hosts = free;
        }
        spec
    }

    /// The agent that has this host in `expose.hosts`, if the policy allows the host.
    pub fn agent_of_host(&self, host: &str) -> Option<&Arc<Agent>> {
        let (host, id) = self.index.hosts.get_key_value(host)?;
        self.agent(*id).filter(|_| self.gateway.policy.allows_host(host))
    }

    /// The exposed agent for which this host is `NAME.DOMAIN`. It takes precedence over an agent's `expose.hosts`.
    pub fn agent_below(&self, host: &str, domain: Option<&str>) -> Option<&Arc<Agent>> {
        self.exposed_agent(host.strip_suffix(domain?)?.strip_suffix('.')?)
    }

    /// Whether a host has a certificate or is in a spec, even if it is no longer served.
    pub fn knows_host(&self, host: &str) -> bool {
        self.certificates.contains_key(host) || self.index.hosts.contains_key(host)
    }

    /// Whether the gateway serves an agent to callers without a token.
    pub fn is_public(&self, spec: &AgentSpec) -> bool {
        let wants = spec
            .expose
            .as_ref()
            .is_some_and(|one| one.auth == ExposeAuth::None);
        wants && !spec.exposes_tcp() && self.gateway.policy.allows_public(&spec.name)
    }

    /// The gateway's policy and its version.
    pub fn gateway_settings(&self) -> &GatewaySettings {
        &self.gateway
    }

    /// The agent with this name that is exposed over HTTP. An id finds nothing, because tokens and the policy refer to names.
    pub fn exposed_agent(&self, name: &str) -> Option<&Arc<Agent>> {
        self.agent(*self.index.exposed.get(name)?)
            .filter(|agent| !agent.spec.exposes_tcp())
    }

    /// The exposed agents whose names come after `after`, in the order of their names.
    pub fn exposed_agents<'a>(
        &'a self,
        after: Option<&Name>,
    ) -> impl Iterator<Item = &'a Arc<Agent>> + use<'a> {
        let from = after.map_or(Bound::Unbounded, |name| Bound::Excluded(name.clone()));
        let ids = self.index.exposed.range((from, Bound::Unbounded));
        ids.filter_map(|(_, id)| self.agent(*id))
    }
}
