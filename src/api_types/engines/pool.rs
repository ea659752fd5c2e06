//! Pools.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    model::{ContainerState, Millis, Name, Pool, PoolId, PoolSpec, Revision},
    state::State,
};

/// What a pool is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolState {
    /// All its containers have a runner.
    Steady,
    /// Some are being made.
    Growing,
    /// Some are being drained or removed.
    Shrinking,
    /// Its last container did not get ready. It tries again, after pauses that grow.
    Failing,
    /// It removes its containers, and is forgotten then.
    Deleting,
}

/// A pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolView {
    /// Its id, which its containers have in the label `quorate.pool`.
    pub id: PoolId,
    /// Its name.
    pub name: Name,
    /// The revision of its last change; the ETag.
    #[schema(value_type = u64)]
    pub version: Revision,
    /// What it is doing. That changes with its containers, without a new version.
    pub state: PoolState,
    /// Why it fails, or else why it last grew or shrank.
    pub reason: String,
    /// How many containers it has, is making or is removing.
    pub size: usize,
    /// How many of them are ready.
    pub ready: usize,
    /// What its containers are made of; null until an engine has told.
    pub digest: Option<String>,
    /// When it was created.
    pub created_at: Millis,
    /// What it is to keep. The values in `env` are `(hidden)` for who may not change pools.
    pub spec: Arc<PoolSpec>,
}

impl PoolView {
    /// A pool with how its containers are.
    pub fn new(pool: &Pool, state: &State) -> Self {
        let records: Vec<_> = pool
            .staying()
            .map(|number| state.pool_container(pool, number))
            .collect();
        let doing = if pool.deleted {
            PoolState::Deleting
        } else if pool.trouble.is_some() {
            PoolState::Failing
        } else if records
            .iter()
            .any(|one| one.is_none_or(|one| one.waits_for_runner()))
        {
            PoolState::Growing
        } else if records.len() < pool.members.len() {
            PoolState::Shrinking
        } else {
            PoolState::Steady
        };
        Self {
            id: pool.id,
            name: pool.spec.name.clone(),
            version: pool.version,
            state: doing,
            reason: pool.trouble.as_ref().unwrap_or(&pool.reason).clone(),
            size: pool.members.len(),
            ready: records
                .iter()
                .flatten()
                .filter(|one| one.state == ContainerState::Ready)
                .count(),
            digest: pool.digest.clone(),
            created_at: pool.created_at,
            spec: pool.spec.clone(),
        }
    }
}
