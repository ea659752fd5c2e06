//! A bounded cache that forgets its oldest entries.

use std::{collections::HashMap, mem, sync::Mutex};

use sha2::{Digest, Sha256};

use super::limits::lock;
use crate::model::AgentId;

/// The entries that are kept: from this many to twice as many.
const KEPT: usize = 32_768;

/// A hash of what an entry is about. Every manager and version must compute the same.
pub(super) type Fingerprint = [u8; 16];

pub(super) fn fingerprint(agent: AgentId, kind: u64, text: &str) -> Fingerprint {
    let hash = Sha256::new()
        .chain_update(agent.0.to_be_bytes())
        .chain_update(kind.to_be_bytes())
        .chain_update(text)
        .finalize();
    let mut short = [0; 16];
    short.copy_from_slice(&hash[..16]);
    short
}

#[derive(Debug)]
pub(super) struct Recent<V>(Mutex<[HashMap<Fingerprint, V>; 2]>);

impl<V> Default for Recent<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V: Copy> Recent<V> {
    pub fn get(&self, key: Fingerprint) -> Option<V> {
        lock(&self.0).iter().find_map(|known| known.get(&key).copied())
    }

    pub fn put(&self, key: Fingerprint, value: V) {
        let [young, old] = &mut *lock(&self.0);
        young.insert(key, value);
        if young.len() >= KEPT {
            *old = mem::take(young);
        }
    }
}
