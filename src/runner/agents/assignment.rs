//! The identity of a placement, the orders that it receives, and the reports that it sends.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicBool, Ordering},
};

use tokio::sync::watch;

use super::{context::AgentContext, placement::DesiredPlacement};
use crate::{
    connection::reason::Reason,
    model::{AgentState, PlacementId, ReplicaId, session::PlacementReport},
};

/// What the task of a placement shares with the types that manage its files.
pub(crate) struct Assignment {
    pub id: PlacementId,
    pub replica: ReplicaId,
    pub orders: watch::Receiver<DesiredPlacement>,
    pub context: AgentContext,
    /// Set while a command runs in the files of a replica without a process, whose last report must stand.
    pub is_muted: AtomicBool,
    /// Set from a job's exit with 0 until its files are saved. Its reports then tell the managers not to start it again.
    pub has_unsaved_success: AtomicBool,
    /// Set when the managers report that they have lost the latest save, until the next attempt to save takes note.
    pub is_save_lost: AtomicBool,
}

impl Assignment {
    /// The placement's own directory.
    pub(crate) fn home(&self) -> PathBuf {
        self.context.facilities.dirs.home(self.id)
    }

    /// Waits until a process of `order` must stop: another order replaces it, or the channel of orders closes.
    pub(crate) async fn dismissed(&self, order: &DesiredPlacement) {
        // An error says that the sender is gone.
        let _ = self
            .orders
            .clone()
            .wait_for(|latest| !latest.continues(order))
            .await;
    }

    /// Reports a state with the number of restarts that was last reported.
    pub(crate) fn report_step(&self, order: &DesiredPlacement, state: AgentState, reason: String) {
        let restarts = self
            .context
            .reports
            .latest()
            .get(&self.id)
            .map_or(0, |report| report.restarts);
        self.report(order, state, reason, restarts);
    }

    pub(crate) fn report(&self, order: &DesiredPlacement, state: AgentState, reason: String, restarts: u32) {
        self.report_reason(order, state, reason.into(), restarts);
    }

    /// As [`Self::report`], for a reason with fields.
    pub(crate) fn report_reason(
        &self,
        order: &DesiredPlacement,
        state: AgentState,
        reason: Reason,
        restarts: u32,
    ) {
        if self.is_muted.load(Ordering::Relaxed) {
            return;
        }
        let (agent, replica, epoch) = (&order.spec.name, self.replica.ordinal, order.epoch);
        tracing::debug!(%agent, replica, epoch, placement = %self.id, ?state, reason = %reason.text, "reporting a replica's state");
        self.context
            .reports
            .put(self.observed(order, state, reason, restarts));
    }

    pub(crate) fn observed(
        &self,
        order: &DesiredPlacement,
        state: AgentState,
        mut reason: Reason,
        restarts: u32,
    ) -> PlacementReport {
        let has_ended = matches!(state, AgentState::Stopping | AgentState::Failed);
        if has_ended && self.has_unsaved_success.load(Ordering::Relaxed) {
            reason.details.last_exit = Some(0);
        }
        PlacementReport {
            placement: self.id,
            replica: self.replica,
            epoch: order.epoch,
            // A cluster that was recovered may know only an earlier one.
            generation: order.generation.min(self.orders.borrow().generation),
            state,
            exit_code: None,
            reason: reason.text,
            details: reason.details,
            restarts,
            // Counted where it is put.
            number: 0,
        }
    }
}
