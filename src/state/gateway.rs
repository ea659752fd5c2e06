//! The gateway's policy, and the index of exposed agents.
//!
//! A spec is checked against the policy when its `expose` changes. The gateway checks the policy again for each call, so an agent
//! that the policy no longer allows to be public requires a token at once.

use std::{ops::Bound, sync::Arc};

use crate::{
    command::{Outcome, Precondition, Rejection},
    model::{Agent, AgentSpec, ExposeAuth, GatewayPolicy, GatewaySettings, Name},
    state::{Decision, State},
};

impl State {
    pub(super) fn set_gateway_policy(
        &mut self,
        policy: &Arc<GatewayPolicy>,
        condition: &Precondition,
    ) -> Decision {
        condition.check(Some(self.gateway.version))?;
        self.gateway = GatewaySettings {
            policy: policy.clone(),
            version: self.revision,
        };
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
        if expose.auth == ExposeAuth::None && !self.is_public(spec) {
            return Some(format!(
                "agent `{name}` is not allowed to take calls without a token: ask an admin to run `quorate gateway allow {name}`"
            ));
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

    /// Whether the gateway serves an agent to callers without a token.
    pub fn is_public(&self, spec: &AgentSpec) -> bool {
        let wants = spec
            .expose
            .as_ref()
            .is_some_and(|one| one.auth == ExposeAuth::None);
        wants && self.gateway.policy.allows_public(&spec.name)
    }

    /// The gateway's policy and its version.
    pub fn gateway_settings(&self) -> &GatewaySettings {
        &self.gateway
    }

    /// The exposed agent with this name. An id finds nothing, because tokens and the policy refer to names.
    pub fn exposed_agent(&self, name: &str) -> Option<&Arc<Agent>> {
        self.agent(*self.index.exposed.get(name)?)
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
