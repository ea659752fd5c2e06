//! The control loop that deletes expired keys.

use std::{ops::Bound, time::Duration};

use tokio::time::sleep;

use super::StateHandle;
use crate::{
    command::{Command, ControllerKind, HubCommand, KeyCommand},
    model::AgentId,
};

/// The pause between two batches.
const PERIOD: Duration = Duration::from_millis(10);

const EXPIRY_PERIOD: Duration = Duration::from_secs(10);

/// The number of keys that are examined without a pause, and so the most that one entry deletes.
const EXPIRY_BATCH: usize = 1000;

pub(super) async fn expire_keys<R: StateHandle>(replica: R) {
    loop {
        sleep(EXPIRY_PERIOD).await;
        let expiring: Vec<_> = {
            let state = replica.state();
            let agents = state.key_stores().map(|(agent, _)| agent);
            let expiring = agents.filter(|agent| agent.spec.key_policy().expire_seconds > 0);
            expiring.map(|agent| agent.id).collect()
        };
        for agent in expiring {
            expire_keys_of(&replica, agent).await;
        }
    }
}

/// Scans an agent's keys in batches. An index by age would double the memory that idle keys need.
async fn expire_keys_of<R: StateHandle>(replica: &R, id: AgentId) {
    let mut from = Bound::Unbounded;
    loop {
        let keys: Vec<_> = {
            let (state, now) = (replica.state(), replica.wall());
            let Some((agent, store)) = state.agent(id).zip(state.key_store(id)) else {
                return;
            };
            let batch: Vec<_> = store.records(from).take(EXPIRY_BATCH).collect();
            let Some((last, _)) = batch.last() else {
                return;
            };
            from = Bound::Excluded((*last).clone());
            let expired = batch
                .into_iter()
                .filter(|one| state.is_key_expired(agent, *one, now.max(state.now())));
            expired.filter_map(|(owner, _)| owner.key().cloned()).collect()
        };
        if !keys.is_empty() {
            let command = Command::Hub(HubCommand::Keys(KeyCommand::Expire { agent: id, keys }));
            if let Err(error) = replica.propose(ControllerKind::Expire, command).await {
                tracing::warn!(%error, "the deletion of expired keys was not confirmed");
                return;
            }
        }
        sleep(PERIOD).await;
    }
}
