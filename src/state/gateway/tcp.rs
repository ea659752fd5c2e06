//! Assigns the gateway's ports to the agents that expose `tcp`, and checks the grant for published ports.
//!
//! An agent keeps its port for as long as it exposes `tcp` and the port is in the policy's range, even while the policy does not
//! allow it. The search for a free port starts at a hash of the name, so a new agent rarely gets the clients of a deleted one.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    State,
    command::Rejection,
    model::{AgentId, AgentSpec, Grant, Name},
};

impl State {
    /// The gateway's port of an agent that exposes `tcp`.
    pub fn tcp_port(&self, agent: AgentId) -> Option<u16> {
        self.gateway.tcp_ports.get(&agent).copied()
    }

    fn free_tcp_port(&self, name: &Name) -> Option<u16> {
        let ports = self.gateway.policy.tcp.as_ref()?.ports();
        let taken = BTreeSet::from_iter(self.gateway.tcp_ports.values().copied());
        let hash = name.bytes().fold(0_u32, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(byte.into())
        });
        let start = (hash as usize).checked_rem(ports.len())?;
        let mut candidates = ports.clone().skip(start).chain(ports.take(start));
        candidates.find(|port| !taken.contains(port))
    }

    /// Why an agent of this name cannot expose `tcp`, and how to fix that.
    pub(super) fn tcp_problem(&self, name: &Name) -> Option<String> {
        if self.gateway.policy.tcp_rules(name).next().is_none() {
            return Some(format!(
                "agent `{name}` is not allowed to take TCP connections, which carry no token: ask an admin to run \
                 `quorate gateway allow-tcp {name}`"
            ));
        }
        let own = self.find_agent(name).and_then(|agent| self.tcp_port(agent.id));
        own.or_else(|| self.free_tcp_port(name)).is_none().then(|| {
            format!(
                "the gateway has no free port for agent `{name}`: ask an admin to extend the range with `quorate gateway tcp-ports`"
            )
        })
    }

    /// Gives a port to an agent that has changed or was deleted, or takes it back.
    pub(crate) fn follow_tcp_port(&mut self, id: AgentId) {
        let wanted = self.agent(id).filter(|agent| agent.spec.exposes_tcp());
        match (wanted, self.tcp_port(id)) {
            (Some(agent), None) => {
                if let Some(port) = self.free_tcp_port(&agent.spec.name) {
                    Arc::make_mut(&mut self.gateway.tcp_ports).insert(id, port);
                }
            }
            (None, Some(_)) => {
                Arc::make_mut(&mut self.gateway.tcp_ports).remove(&id);
                self.review_tcp_ports();
            }
            _ => {}
        }
    }

    /// Takes back the ports outside the policy's range, and gives the free ones to the agents that have none.
    pub(super) fn review_tcp_ports(&mut self) {
        let Some(range) = self.gateway.policy.tcp.as_ref().map(|tcp| tcp.ports()) else {
            return;
        };
        Arc::make_mut(&mut self.gateway.tcp_ports).retain(|_, port| range.contains(port));
        let exposed = self.exposed_agents(None).filter(|agent| agent.spec.exposes_tcp());
        for id in Vec::from_iter(exposed.map(|agent| agent.id)) {
            self.follow_tcp_port(id);
        }
    }

    pub(crate) fn may_publish(&self) -> bool {
        let policy = self.images.policy.as_ref();
        policy.is_some_and(|policy| policy.has_grant(Grant::Publish))
    }

    /// Checks the ports that a spec publishes in addition to the `earlier` ones.
    pub(crate) fn check_publish(&self, spec: &AgentSpec, earlier: &[u16]) -> Result<(), Rejection> {
        if spec.published().iter().all(|port| earlier.contains(port)) || self.may_publish() {
            return Ok(());
        }
        Err(Rejection::Busy(
            "`publish` needs the grant `publish`: an admin can give it with `quorate pool images --grant publish`".into(),
        ))
    }
}
