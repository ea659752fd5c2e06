//! Decides whether a link leads anywhere.
//!
//! Declaring a link is the permission to use it, as an entry of `allow.call` is. A namespace limits both in the same way.

use std::sync::Arc;

use crate::{
    State,
    model::{
        Agent, Link,
        hub::{HubError, HubErrorKind},
        name_prefix,
    },
};

impl State {
    /// The agents whose current spec has links.
    pub fn linking_agents(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.index.linking.iter().filter_map(|id| self.agent(*id))
    }

    /// The agent that a link of `from` leads to.
    ///
    /// # Errors
    /// Why the link cannot be used now, and how to fix that.
    pub fn link_target(&self, from: &Agent, link: &Link) -> Result<&Arc<Agent>, HubError> {
        let name = &link.agent;
        if from.has_lost_reach(name) {
            let (own, prefix) = (name_prefix(&from.spec.name), name_prefix(name));
            return Err(HubErrorKind::Forbidden.because(format!(
                "the reach to `{prefix}` was withdrawn: ask an admin to run `quorate namespace update {own} --reach {prefix}`"
            )));
        }
        // An id finds nothing, because it would bypass the check of the name's namespace.
        let target = self.index.agent_names.get(name).and_then(|id| self.agent(*id));
        let target =
            target.ok_or_else(|| HubErrorKind::NotFound.because(format!("there is no agent `{name}`")))?;
        if let Some(port) = link.port.filter(|port| !target.spec.ports.contains(port)) {
            return Err(HubErrorKind::Invalid.because(format!(
                "agent `{name}` does not declare port {port}: add it to that agent's `ports`"
            )));
        }
        let is_foreign = self
            .namespace_of(&from.spec.name)
            .is_some_and(|own| !own.name.owns(name));
        // The client could forge the header in which calls name their caller.
        if is_foreign && (target.spec.ports.is_empty() || target.spec.serves_gateway_at(link.port)) {
            return Err(HubErrorKind::Forbidden.because(format!(
                "agent `{name}` of another namespace takes HTTP calls there: call it through the local API with `allow.call`, or \
                 link to another of its `ports`"
            )));
        }
        Ok(target)
    }
}
