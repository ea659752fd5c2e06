//! Proposes a small delta in its own log entry, if there is room for that.

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::Committed;
use crate::{
    blobs::Blobs,
    command::{NewSave, Principal, SaveCommand, SaveOutcome},
    consensus::{Consensus, ProposeError},
};

/// The most entries with a delta that one manager has in flight. Batches make better use of a log that is this busy.
const IN_FLIGHT: usize = 64;

/// A manager's share of the log for inline deltas.
pub(crate) struct InlineSaves(Semaphore);

impl Default for InlineSaves {
    fn default() -> Self {
        Self(Semaphore::new(IN_FLIGHT))
    }
}

impl InlineSaves {
    /// Proposes a save whose segment has `bytes` before compression. Returns `None` if it has had no effect, and belongs in a blob.
    ///
    /// # Errors
    /// If no leader has answered. The save may still take effect.
    pub(crate) async fn submit(
        &self,
        consensus: &Consensus,
        blobs: &Blobs,
        save: &NewSave,
        (bytes, compressed): (u32, &Bytes),
    ) -> Result<Option<SaveOutcome>, ProposeError> {
        let fits =
            |state: &crate::state::State| state.is_v5() && state.has_inline_room(save.replica, compressed);
        // A fold needs room for a blob, and only the path through blobs sends a runner away from a full manager.
        let has_room = fits(&consensus.state()) && blobs.has_disk_space(bytes.into());
        let Some(_permit) = self.0.try_acquire().ok().filter(|_| has_room) else {
            return Ok(None);
        };
        let command = SaveCommand::PutInline {
            save: Box::new(save.clone()),
            bytes,
            compressed: compressed.clone(),
            quota: blobs.quota(),
        };
        match consensus.propose(Principal::Manager, None, command.into()).await {
            Ok(reply) => {
                let outcome = Committed::of(&reply, 0).outcome;
                Ok(outcome.filter(|outcome| *outcome != SaveOutcome::Skipped))
            }
            Err(ProposeError::NoRoom(_) | ProposeError::Overloaded) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
