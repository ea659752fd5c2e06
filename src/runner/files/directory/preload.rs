//! Copies a replica's files to the target of a move while its old process still runs.

use std::time::Duration;

use tokio::time::Instant;

use super::{Directory, flush_entry};
use crate::{
    agents::{lifecycle::ProcessEnd, placement::DesiredPlacement},
    blocking,
    files::restore::{REPLACED, not_restored},
    isolation::account::Account,
    model::AgentState,
};

/// A copy that takes longer than this is followed by another one, with the changes that were made meanwhile.
const QUICK: Duration = Duration::from_secs(1);
const MAX_COPIES: usize = 3;

/// A busy replica replaces its save twice a second, so one that was announced may be gone when it is opened.
const MAX_ATTEMPTS: usize = 10;

impl Directory {
    /// Restores the latest save. The result has no marker, so it is never saved, and is deleted if the move is undone.
    ///
    /// # Errors
    /// Why the replica could not start here either, such as a full disk.
    pub(crate) async fn preload(
        &self,
        order: &DesiredPlacement,
        owner: Option<Account>,
    ) -> Result<(), ProcessEnd> {
        let latest = || {
            self.status
                .latest()
                .filter(|save| save.incremental && order.spec.has_saves())
        };
        if latest().is_none() {
            return Ok(());
        }
        let store = self.assignment.context.facilities.state.clone();
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let entry = store.entry(replica);
        if !blocking(move || store.is_spare(&home, replica)).await {
            return Ok(());
        }
        self.claim(order).await.map_err(ProcessEnd::not_started)?;
        self.assignment
            .report_step(order, AgentState::Starting, "copying its files".into());
        // The managers undo a move whose target is not ready within the deadline.
        let deadline = Duration::from_secs(order.spec.update.unwrap_or_default().deadline_seconds.into());
        self.restorer
            .preload_ends
            .get_or_init(|| Instant::now() + deadline / 2);
        let mut copies = 0;
        for _ in 0..MAX_ATTEMPTS {
            let Some(save) = latest() else { break };
            let began = Instant::now();
            match self.restorer.preload(order, &entry, save, owner).await {
                Err(ProcessEnd::Itself { words, .. }) if words.ends_with(REPLACED) => continue,
                Err(ProcessEnd::Ordered) if self.assignment.orders.borrow().continues(order) => break,
                copied => copied?,
            }
            if self.status.keeps_through_reboots() {
                let entry = entry.clone();
                // This shortens the flush before the start. Linux reports a write error only once, so it must not be ignored.
                let flushed = blocking(move || flush_entry(&entry)).await;
                flushed.map_err(|error| not_restored(Some(save), &error))?;
            }
            copies += 1;
            if copies == MAX_COPIES || began.elapsed() < QUICK || latest() == Some(save) {
                break;
            }
        }
        Ok(())
    }
}
