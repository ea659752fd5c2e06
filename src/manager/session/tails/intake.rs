//! Accepts the output that a runner uploads in its session, and paces it.
//!
//! A runner may have one batch in flight. The acknowledgement is delayed as long as the session's or the manager's rate limit
//! requires, so the session is never paused and its heartbeats are read on time. The rate is a small part of what a runner may
//! send in total (see `access::limits`).

use std::sync::Arc;

use tokio::time::Instant;

use super::Tails;
use crate::{
    model::{ContainerId, MAX_TAIL_BATCH_BYTES, MAX_TAIL_CHUNKS, TailChunk},
    rate_limit::{RateLimit, TokenBucket},
    session::Refusal,
    state::State,
};

const SESSION_RATE: RateLimit = RateLimit {
    per_second: 128 << 10,
    saved: 1 << 20,
};

/// The bytes that a batch is charged in addition to its lines.
const BATCH_OVERHEAD: u64 = 512;

/// One session's upload.
#[derive(Debug)]
pub(in crate::session) struct TailIntake {
    budget: TokenBucket,
    /// When the batch in flight is to be acknowledged.
    pub acknowledge_at: Option<Instant>,
}

impl Default for TailIntake {
    fn default() -> Self {
        Self {
            budget: TokenBucket::full(SESSION_RATE),
            acknowledge_at: None,
        }
    }
}

impl TailIntake {
    /// Retains the chunks that belong to placements of `container`, and drops the others.
    ///
    /// # Errors
    /// When the batch is too large, or the previous one has not been acknowledged.
    pub fn accept(
        &mut self,
        tails: &Arc<Tails>,
        state: &State,
        container: ContainerId,
        mut chunks: Vec<TailChunk>,
    ) -> Result<(), Refusal> {
        let weight: usize = chunks.iter().map(TailChunk::weight).sum();
        if self.acknowledge_at.is_some() || weight > MAX_TAIL_BATCH_BYTES || chunks.len() > MAX_TAIL_CHUNKS {
            return Err(Refusal::for_now(
                "the runner sent more output at once than the protocol allows",
            ));
        }
        let cost = weight as u64 + BATCH_OVERHEAD;
        let wait = self.budget.spend(cost).max(tails.charge(cost));
        self.acknowledge_at = Some(Instant::now() + wait);
        chunks.retain(|chunk| super::container_of(state, chunk.placement, chunk.replica) == Some(container));
        tails.retain(chunks);
        Ok(())
    }

    /// Returns whether the acknowledgement is to be sent now.
    pub fn take_acknowledgement(&mut self) -> bool {
        self.acknowledge_at.take_if(|at| *at <= Instant::now()).is_some()
    }
}
