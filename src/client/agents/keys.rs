//! Client methods for the keys and states of agents.

use reqwest::Method;
use serde_json::value::RawValue;

use crate::{
    Client, ClientError, Condition, Page,
    model::hub::StateOwner,
    request::send::Outgoing,
    resources::at,
    types::{Changed, KeyView, List, StateDetails, StatePut, StateRequest},
};

/// The filters of a list of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyFilter {
    /// Only keys that start with this text.
    pub prefix: Option<String>,
    /// Only keys whose state no manager has.
    pub lost: bool,
}

fn state_path(agent: &str) -> String {
    format!("{}/state", at("agents", agent))
}

fn of(request: Outgoing, owner: &StateOwner) -> Outgoing {
    match owner {
        StateOwner::Key(key) => request.query("key", Some(key)),
        StateOwner::Replica(ordinal) => request.query("replica", Some(ordinal)),
    }
}

impl Client {
    /// Lists an agent's keys, without their states.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn keys(
        &self,
        agent: &str,
        filter: &KeyFilter,
        page: &Page,
    ) -> Result<List<KeyView>, ClientError> {
        let request = page.on(Outgoing::read(format!("{}/keys", at("agents", agent))));
        let request = request.query("prefix", filter.prefix.as_ref());
        self.json(request.query("lost", filter.lost.then_some(true)))
            .await
    }

    /// Reads the state, the timers and the waiting messages of a key or a replica.
    ///
    /// # Errors
    /// [`ClientError`]; `not_found` if there is no such key.
    pub async fn state(&self, agent: &str, owner: &StateOwner) -> Result<StateDetails, ClientError> {
        self.json(of(Outgoing::read(state_path(agent)), owner)).await
    }

    /// Replaces the state of a key or a replica.
    ///
    /// # Errors
    /// [`ClientError`]; `precondition_failed` if the condition does not hold.
    pub async fn put_state(
        &self,
        agent: &str,
        owner: &StateOwner,
        state: Box<RawValue>,
        condition: Condition,
    ) -> Result<StatePut, ClientError> {
        let request = of(Outgoing::write(Method::PUT, state_path(agent)), owner);
        self.json(condition.on(request).json(&StateRequest { state })?)
            .await
    }

    /// Deletes the state and the timers of a key or a replica.
    ///
    /// # Errors
    /// [`ClientError`]; `not_found` if there is no such key.
    pub async fn delete_state(
        &self,
        agent: &str,
        owner: &StateOwner,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let request = of(Outgoing::write(Method::DELETE, state_path(agent)), owner);
        self.json(condition.on(request)).await
    }
}
