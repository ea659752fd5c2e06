//! Moves large states out of memory. This runs on the leader.
//!
//! A commit carries its state in the log, so it does not wait for a blob. Once enough large states are in memory, the leader
//! concatenates the least recently written ones into a pack, stores it on a quorum, and proposes their new positions. It rewrites
//! packs that are mostly outdated in the same way. After a crash at any step the states are still where they were, and the
//! unreferenced pack is collected.

use std::{collections::BTreeSet, ops::Bound, sync::Arc, time::Duration};

use tokio::time::sleep;

use super::Hub;
use crate::{
    command::{Command, HubCommand, KeyCommand, Principal},
    model::{
        AgentId, BlobId,
        hub::{Extent, HubError, HubErrorKind, StateOwner, StateValue, VersionedState},
    },
    state::{KeyStore, State},
    task::run_blocking,
};

/// States are packed while more than this many bytes of them are in memory.
const KEPT_IN_MEMORY: u64 = 8 << 20;

/// The limits of one pack. The number of states is limited by the size of the log entry.
const PACK_BYTES: u64 = 8 << 20;
const PACK_STATES: usize = 1500;

/// An agent's sparse packs are rewritten once that frees this many bytes.
const WORTH_REWRITING: u64 = 8 << 20;

const PERIOD: Duration = Duration::from_millis(250);

/// Sparse packs are looked for in one of this many idle periods, because that takes a scan.
const REWRITE_EVERY: u32 = 20;

const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// The states that go into one pack.
struct Batch {
    agent: AgentId,
    states: Vec<(StateOwner, VersionedState)>,
    /// Whether the pack replaces sparse ones, and so frees more than it needs.
    is_rewrite: bool,
}

fn fill<'a>(
    store: &KeyStore,
    owners: impl Iterator<Item = &'a StateOwner>,
) -> Vec<(StateOwner, VersionedState)> {
    let mut bytes = 0;
    let states = owners
        .take(PACK_STATES)
        .map(|owner| (owner.clone(), store.state(owner)));
    let fitting = states.take_while(|(_, state)| {
        bytes += state.value.bytes();
        bytes <= PACK_BYTES
    });
    fitting.collect()
}

fn unpacked_batch(state: &State) -> Option<Batch> {
    let (agent, store) = state
        .key_stores()
        .max_by_key(|(_, store)| store.usage().unpacked)?;
    Some(Batch {
        agent: agent.id,
        states: fill(store, store.unpacked()),
        is_rewrite: false,
    })
}

fn sparse_batch(state: &State) -> Option<Batch> {
    state.key_stores().find_map(|(agent, store)| {
        let sparse = || {
            let packs = store.packs();
            packs.filter(|pack| pack.live * 2 < pack.blob.bytes && !state.is_blob_lost(pack.blob.id))
        };
        if sparse().map(|pack| pack.blob.bytes - pack.live).sum::<u64>() < WORTH_REWRITING {
            return None;
        }
        // Whole packs are emptied, so that each rewrite frees space.
        let mut live = 0;
        let chosen = sparse().take_while(|pack| {
            live += pack.live;
            live - pack.live < PACK_BYTES / 2
        });
        let chosen: BTreeSet<BlobId> = chosen.map(|pack| pack.blob.id).collect();
        let is_chosen = |value| matches!(value, StateValue::Packed(pack, _) if chosen.contains(&pack.id));
        let records = store.records(Bound::Unbounded);
        let owners = records.filter(|(_, record)| is_chosen(store.value(record)));
        Some(Batch {
            agent: agent.id,
            states: fill(store, owners.map(|(owner, _)| owner)),
            is_rewrite: true,
        })
    })
}

impl Hub {
    pub(super) async fn pack_states(&self) {
        let (leadership, mut idle) = (self.consensus.watch_leadership(), 0_u32);
        let mut failed = false;
        loop {
            let state = Arc::clone(&self.consensus.objects());
            let is_leader = leadership.borrow().is_some();
            // A rewrite may free the space that the failed pack needs.
            let rewrites_first = std::mem::take(&mut failed);
            let is_crowded = state.key_usage().unpacked > KEPT_IN_MEMORY && !rewrites_first;
            let looks =
                is_crowded || rewrites_first || idle % REWRITE_EVERY == 0 && state.key_usage().bytes > 0;
            let choose = move || {
                if is_crowded {
                    unpacked_batch(&state)
                } else {
                    sparse_batch(&state)
                }
            };
            let batch = match is_leader && looks {
                true => run_blocking(choose).await.ok().flatten(),
                false => {
                    drop(choose);
                    None
                }
            };
            let Some(batch) = batch.filter(|batch| !batch.states.is_empty()) else {
                idle = idle.wrapping_add(1);
                sleep(PERIOD).await;
                continue;
            };
            let is_rewrite = batch.is_rewrite;
            if let Err(error) = self.write_pack(batch).await {
                failed = !is_rewrite;
                tracing::warn!(%error, "cannot move the states of keys to disk");
                sleep(AFTER_FAILURE).await;
            }
        }
    }

    async fn write_pack(
        &self,
        Batch {
            agent,
            states,
            is_rewrite,
        }: Batch,
    ) -> Result<(), HubError> {
        let (mut pack, mut positions) = (Vec::new(), Vec::with_capacity(states.len()));
        for (owner, mut state) in states {
            self.load_state(&mut state.value).await?;
            if let StateValue::Inline(json) = &state.value {
                positions.push((owner, state.version, Extent::of(json.as_bytes(), pack.len())));
                pack.extend_from_slice(json.as_bytes());
            }
        }
        let failed = |why: String| HubErrorKind::Unavailable.because(why);
        if !is_rewrite {
            let (state, bytes, quota) = (self.consensus.objects(), pack.len() as u64, self.blobs.quota());
            let name = state.agent(agent).map_or("", |agent| agent.spec.name.as_str());
            state
                .room_for_blobs(bytes, quota)
                .and_then(|()| state.room_without_quota(name, bytes, quota))
                .map_err(|why| failed(why.to_string()))?;
        }
        let stored = self.payloads.store_bytes(pack.into()).await?;
        let command = Command::Hub(HubCommand::Keys(KeyCommand::Pack {
            agent,
            stored,
            states: positions,
        }));
        let reply = self.consensus.propose(Principal::Manager, None, command).await;
        let reply = reply.map_err(|why| failed(why.to_string()))?;
        reply.result.map(drop).map_err(|why| failed(why.to_string()))
    }
}
