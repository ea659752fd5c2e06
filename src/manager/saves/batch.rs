//! Stores the small deltas of many replicas in one blob, and commits them together.
//!
//! A manager has one batch in flight, and deltas gather meanwhile. That bounds the share that saves take of the disk and the log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::try_join_all;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, sleep},
};

use crate::{
    blobs::{Blobs, Uploader},
    command::{NewSave, Outcome, Principal, Reply, SaveCommand, SaveOutcome},
    consensus::Consensus,
    model::{
        Revision, error_chain,
        save::{MAX_BATCHED_BYTES, MAX_SEGMENT_BYTES, Segment},
    },
};

/// The most deltas in a batch.
const MAX_DELTAS: usize = 256;

/// The memory for deltas that are being received or wait for a batch.
const MEMORY_BYTES: usize = 64 << 20;

/// A batch of several deltas shows that the manager is busy. It is followed by a pause as long as it took, up to this.
const MAX_PAUSE: Duration = Duration::from_millis(20);

/// The part of a log entry's reply that concerns one of its saves.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Committed {
    pub revision: Revision,
    /// `None` before cluster version 5, when only the state at `revision` or later has the outcome.
    pub outcome: Option<SaveOutcome>,
}

impl Committed {
    /// Selects the save at `position` in the entry.
    pub(crate) fn of(reply: &Reply, position: usize) -> Self {
        let outcome = match &reply.result {
            Ok(Outcome::Saves(outcomes)) => outcomes.get(position).cloned(),
            Ok(_) => None,
            // The whole entry was rejected, for example because its blob may have been collected.
            Err(_) => Some(SaveOutcome::Skipped),
        };
        Self {
            revision: reply.revision,
            outcome,
        }
    }
}

struct Waiting {
    save: NewSave,
    segment: Vec<u8>,
    _memory: OwnedSemaphorePermit,
    reply: oneshot::Sender<Result<Committed, String>>,
}

/// The queue of a manager's deltas.
pub(crate) struct Batcher {
    queue: mpsc::Sender<Waiting>,
    memory: Arc<Semaphore>,
}

impl Batcher {
    /// Returns the queue, and the task that serves it.
    pub(crate) fn new(consensus: Consensus, blobs: Arc<Blobs>) -> (Self, impl Future<Output = ()>) {
        let (queue, waiting) = mpsc::channel(MAX_DELTAS);
        (
            Self {
                queue,
                memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            },
            serve(consensus, blobs, waiting),
        )
    }

    /// Waits until a segment of this size may be held in memory.
    pub(crate) async fn reserve(&self, bytes: u32) -> Result<OwnedSemaphorePermit, String> {
        self.memory
            .clone()
            .acquire_many_owned(bytes)
            .await
            .map_err(|error| error.to_string())
    }

    /// Proposes a save with one segment.
    pub(crate) async fn submit(
        &self,
        save: NewSave,
        segment: Vec<u8>,
        _memory: OwnedSemaphorePermit,
    ) -> Result<Committed, String> {
        let (reply, replied) = oneshot::channel();
        // If the task has ended, the reply is dropped too.
        let _ = self
            .queue
            .send(Waiting {
                save,
                segment,
                _memory,
                reply,
            })
            .await;
        replied.await.map_err(|_| "the manager is shutting down")?
    }
}

async fn serve(consensus: Consensus, blobs: Arc<Blobs>, mut waiting: mpsc::Receiver<Waiting>) {
    while let Some(first) = waiting.recv().await {
        let (began, mut bytes, mut batch) = (Instant::now(), first.segment.len(), vec![first]);
        while batch.len() < MAX_DELTAS
            && bytes <= (MAX_SEGMENT_BYTES - MAX_BATCHED_BYTES) as usize
            && let Ok(next) = waiting.try_recv()
        {
            bytes += next.segment.len();
            batch.push(next);
        }
        let (result, is_busy) = (commit(&consensus, &blobs, &batch).await, batch.len() > 1);
        for (at, one) in batch.into_iter().enumerate() {
            let own = result.as_ref().map(|all| all[at].clone());
            // A runner that has gone sends its save again.
            let _ = one.reply.send(own.map_err(String::clone));
        }
        if is_busy {
            sleep(began.elapsed().min(MAX_PAUSE)).await;
        }
    }
}

/// Returns one result for each save, in the order of `batch`.
async fn commit(
    consensus: &Consensus,
    blobs: &Arc<Blobs>,
    batch: &[Waiting],
) -> Result<Vec<Committed>, String> {
    let content = Vec::from_iter(batch.iter().map(|one| &one.segment[..])).concat();
    let stored = blobs
        .store_bytes(Uploader::Save, content.into())
        .await
        .map_err(|error| error_chain(&error))?;
    // A checkpoint's version is its entry's revision, and is unique within an agent. So its replicas go into different entries.
    let (mut entries, mut counts, mut offset) = (BTreeMap::<usize, Vec<_>>::new(), BTreeMap::new(), 0);
    let mut positions = Vec::with_capacity(batch.len());
    for Waiting { save, segment, .. } in batch {
        let (count, bytes) = (
            counts.entry(save.replica.agent).or_insert(0),
            segment.len() as u32,
        );
        let segments = vec![Segment {
            blob: stored.blob,
            offset,
            bytes,
        }];
        let entry = entries.entry(*count).or_default();
        positions.push((*count, entry.len()));
        entry.push(NewSave {
            segments,
            ..save.clone()
        });
        (*count, offset) = (*count + 1, offset + bytes);
    }
    let propose = |saves| {
        consensus.propose(
            Principal::Manager,
            None,
            SaveCommand::Put {
                batch: Some(stored),
                saves,
            }
            .into(),
        )
    };
    let replies = try_join_all(entries.into_values().map(propose))
        .await
        .map_err(|error| error_chain(&error))?;
    let committed = |(entry, position): (usize, usize)| Committed::of(&replies[entry], position);
    Ok(positions.into_iter().map(committed).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Rejection;

    fn outcome(result: Result<Outcome, Rejection>, position: usize) -> Option<SaveOutcome> {
        let reply = Reply {
            revision: 7,
            replayed: false,
            result,
        };
        Committed::of(&reply, position).outcome
    }

    #[test]
    fn only_the_reply_of_an_older_version_leaves_the_outcome_to_the_state() {
        let full = SaveOutcome::Rejected(Rejection::Quota("full".into()));
        let saves = Outcome::Saves(vec![SaveOutcome::Skipped, full.clone()]);
        assert_eq!(outcome(Ok(saves), 1), Some(full));
        assert_eq!(
            outcome(Err(Rejection::Busy("too late".into())), 1),
            Some(SaveOutcome::Skipped)
        );
        assert_eq!(outcome(Ok(Outcome::Done), 1), None);
    }
}
