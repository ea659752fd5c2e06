//! Stores replies by idempotency key, so that a retried request takes effect once and gets the same reply.
//!
//! A reply is retained for 24 h of log time, up to the latest million. The table is replicated and included in snapshots, so
//! a retry finds it through any manager, and after a failover or a restart.

use std::{borrow::Borrow, cmp::Ordering, sync::Arc, time::Duration};

use imbl::{OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::{
    command::{IdempotencyKey, Rejection, Reply},
    model::{Timestamp, TokenId},
};

const KEEP_FOR: Duration = Duration::from_secs(24 * 3600);
/// Tests fill it up.
pub(crate) const KEEP_AT_MOST: usize = if cfg!(test) { 1_000 } else { 1_000_000 };

/// A stored reply, with the key of its request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct CachedReply {
    key: IdempotencyKey,
    at: Timestamp,
    reply: Reply,
}

/// What tells requests apart: the principal and its key, not what was asked for.
trait Scoped {
    fn scope(&self) -> (TokenId, &str);
}

impl Scoped for IdempotencyKey {
    fn scope(&self) -> (TokenId, &str) {
        (self.principal, &self.key)
    }
}

impl PartialEq for dyn Scoped {
    fn eq(&self, other: &Self) -> bool {
        self.scope() == other.scope()
    }
}

impl Eq for dyn Scoped {}

impl PartialOrd for dyn Scoped {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for dyn Scoped {
    fn cmp(&self, other: &Self) -> Ordering {
        self.scope().cmp(&other.scope())
    }
}

/// An answer where it is found by its key. Looked up by a borrowed one, so that finding copies nothing.
#[derive(Debug, Clone)]
struct ByKey(Arc<CachedReply>);

impl Borrow<dyn Scoped> for ByKey {
    fn borrow(&self) -> &(dyn Scoped + 'static) {
        &self.0.key
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.key.scope() == other.0.key.scope()
    }
}

impl Eq for ByKey {}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key.scope().cmp(&other.0.key.scope())
    }
}

/// The stored replies, ordered by age and indexed by key. Snapshots contain only the list by age. That is the order of the
/// log, so equal caches encode to equal bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "Vec<Arc<CachedReply>>", into = "Vector<Arc<CachedReply>>")]
pub(crate) struct IdempotencyCache {
    by_key: OrdSet<ByKey>,
    by_age: Vector<Arc<CachedReply>>,
}

/// Of a `Vec`, which unlike a `Vector` is read without asking for all the room that the bytes claim to need.
impl From<Vec<Arc<CachedReply>>> for IdempotencyCache {
    fn from(by_age: Vec<Arc<CachedReply>>) -> Self {
        let by_age = Vector::from(by_age);
        let by_key = by_age.iter().map(|answer| ByKey(Arc::clone(answer))).collect();
        Self { by_key, by_age }
    }
}

impl From<IdempotencyCache> for Vector<Arc<CachedReply>> {
    fn from(answers: IdempotencyCache) -> Self {
        answers.by_age
    }
}

impl IdempotencyCache {
    /// The first answer to this key, or that the key was used for something else.
    pub(crate) fn find(&self, key: &IdempotencyKey) -> Option<Result<Reply, Rejection>> {
        let ByKey(answer) = self.by_key.get(key as &dyn Scoped)?;
        Some(if answer.key.fingerprint == key.fingerprint {
            Ok(answer.reply.clone())
        } else {
            Err(Rejection::KeyReused)
        })
    }

    /// Keeps the answer to a key that [`find`](Self::find) did not know, in the place of the oldest where there are as many
    /// as may be.
    pub(crate) fn remember(&mut self, key: &IdempotencyKey, reply: &Reply, now: Timestamp) {
        let answer = Arc::new(CachedReply {
            key: key.clone(),
            at: now,
            reply: reply.clone(),
        });
        self.by_age.push_back(Arc::clone(&answer));
        self.by_key.insert(ByKey(answer));
        while self.by_age.len() > KEEP_AT_MOST {
            self.forget_oldest();
        }
    }

    /// Drops what has been kept for long enough. Called with each keyed entry, so it drops about one at a time.
    pub(crate) fn forget_old(&mut self, now: Timestamp) {
        while let Some(oldest) = self.by_age.front()
            && now.since(oldest.at) >= KEEP_FOR
        {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(oldest) = self.by_age.pop_front() {
            self.by_key.remove(&oldest.key as &dyn Scoped);
        }
    }

    pub(crate) fn len(&self) -> (usize, usize) {
        (self.by_key.len(), self.by_age.len())
    }
}
