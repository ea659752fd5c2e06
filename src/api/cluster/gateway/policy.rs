//! The part of the gateway's policy that a scoped token may see.

use crate::{
    model::{GatewayPolicy, HostPattern, Scope},
    state::State,
};

/// The policy without the entries for other namespaces' agents and hosts.
pub(super) fn policy_in(state: &State, scope: &Scope) -> GatewayPolicy {
    let mut policy = (*state.gateway_settings().policy).clone();
    if scope.is_cluster() {
        return policy;
    }
    policy
        .public
        .retain(|one| one.as_str() == "*" || scope.covers(one.as_str()));
    if let Some(tcp) = &mut policy.tcp {
        tcp.allow
            .retain(|rule| rule.agents.as_str() == "*" || scope.covers(rule.agents.as_str()));
    }
    let is_granted = |pattern: &HostPattern| {
        let mut own = scope
            .namespaces()
            .iter()
            .filter_map(|one| state.namespace(one.as_str()));
        own.any(|namespace| namespace.spec.hosts.contains(pattern))
    };
    let is_used = |pattern: &HostPattern| {
        let mut own = state.exposed_agents_in(scope, None);
        own.any(|agent| agent.spec.hosts().iter().any(|host| pattern.matches(host)))
    };
    if let Some(hosts) = &mut policy.hosts {
        hosts.retain(|pattern| is_granted(pattern) || is_used(pattern));
    }
    policy
}
