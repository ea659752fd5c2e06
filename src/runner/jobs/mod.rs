//! Keeps the start and the result of a job on disk, so that neither is forgotten in a restart of the runner or a reboot.
//!
//! The record is synced before the process starts, and again when it has ended for good. In between, the shim's exit file stands in
//! for the result. Both stay until the managers remove the placement, which follows the hello that carries the result.
//!
//! With `sync`, a success is reported only after the job's files are saved. If that save fails, the outcome is unknown. If it is
//! interrupted, a job with `sync = true` runs again. A job that has `sync` only by default must not repeat its work, so its exit is
//! recorded at once as an *unsaved success*, which the managers also take for an unknown outcome.

mod attempt;

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{sleep, timeout};

use self::attempt::Attempt;
pub(crate) use self::attempt::{Outcome, stored_results};
use crate::{
    agents::{
        activity::submit,
        lifecycle::ProcessEnd,
        placement::{Actor, DesiredPlacement},
    },
    backoff::Backoff,
    blocking,
    connection::reason::Reason,
    files::{kept::local_checkpoint, sync::holds_result},
    machine::boot_id,
    model::{CallResponse, Checkpoint, RunnerCall, error_chain, session::PlacementReport},
    save_format::Tree,
};

/// The pauses between two questions whether an attempt has been counted.
const POLL: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

/// The time limit for one such question. A job that may run without managers waits only this long in all.
const REQUEST: Duration = Duration::from_secs(3);

/// How long the report of a final exit waits for the upload of the last output. After the report, a pool may remove the container.
pub(super) const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// The same for the export of the whole log, which a final burst can make long.
const LAST_EXPORT: Duration = Duration::from_secs(5);

impl Actor {
    /// Records that a job is about to start, or its outcome. Does nothing for a service.
    ///
    /// # Errors
    /// Why the record cannot be written.
    pub(super) async fn record_attempt(
        &self,
        order: &DesiredPlacement,
        restarts: u32,
        outcome: Option<Outcome>,
    ) -> Result<(), String> {
        if !order.spec.is_job() {
            return Ok(());
        }
        let spec = &order.spec;
        let is_empty = |save: Checkpoint| save.blob.bytes == Tree::default().archive_bytes();
        let has_other_places = spec.container.is_some() || spec.keeps_image_changes();
        let attempt = Attempt {
            container: self.context.container,
            replica: self.replica,
            epoch: order.epoch,
            generation: order.generation,
            restarts,
            outcome,
            sync_boot: spec.repeats_unsaved_job().then(boot_id),
            default_sync_boot: (spec.holds_job_result() && !spec.repeats_unsaved_job()).then(boot_id),
            has_empty_save: !has_other_places && self.files.status.latest().is_none_or(is_empty),
        };
        let home = self.context.facilities.dirs.home(self.id);
        let written = blocking(move || attempt.write(&home)).await;
        written.map_err(|error| format!("cannot record the job's attempt: {}", error_chain(&error)))
    }

    /// Completes what is known of an earlier runner's process from the record of its attempt, which alone is synced.
    pub(super) async fn recall_attempt(
        &self,
        order: &DesiredPlacement,
        seen: Option<(ProcessEnd, u32)>,
    ) -> Option<(ProcessEnd, u32)> {
        if !order.spec.is_job() {
            return seen;
        }
        let (home, container, epoch) = (
            self.context.facilities.dirs.home(self.id),
            self.context.container,
            order.epoch,
        );
        blocking(move || {
            let Some(attempt) = Attempt::read(&home, container).filter(|one| one.epoch == epoch) else {
                return seen;
            };
            let is_earlier = |boot: &Option<String>| boot.as_ref().is_some_and(|boot| *boot != boot_id());
            let is_recorded = attempt.outcome.is_some();
            let outcome = match attempt.outcome(&home) {
                _ if !is_recorded && is_earlier(&attempt.sync_boot) => None,
                Some(mut outcome) if outcome.is_unsaved && is_earlier(&attempt.default_sync_boot) => {
                    outcome.abandon_save("its machine restarted first");
                    Some(outcome)
                }
                _ if !is_recorded && seen.is_some() => return seen,
                outcome => outcome,
            };
            Some((
                outcome.map_or(ProcessEnd::Abandoned, Outcome::into_end),
                attempt.restarts,
            ))
        })
        .await
    }

    /// The end of a job that exited with 0 on the stop signal, unless it expects to continue in another process. It may have
    /// completed its work or abandoned it, so neither a success nor another attempt would be right.
    pub(super) fn after_clean_stop(&self) -> Option<ProcessEnd> {
        let order = self.orders.borrow();
        // Files are kept by default, so a save does not show that a program can resume its work. A checkpoint of its own does.
        let has_checkpoint = if order.spec.keeps_files() {
            let files = self.context.facilities.state.files(self.replica);
            files.join(local_checkpoint::FILE).exists()
        } else {
            order.checkpoint.is_some()
        };
        let continues = order.spec.expects_interruption() || has_checkpoint;
        (order.spec.is_job() && !continues)
            .then(|| ProcessEnd::Unknown("exited with status 0 after it was told to stop".into()))
    }

    /// Waits until the managers have counted a job's restart, or until there is another order.
    pub(super) async fn attempt_counted(&self, order: &DesiredPlacement, restarts: u32) {
        let (uplink, placement, mut poll) = (&self.context.facilities.uplink, self.id, POLL);
        let counted = async {
            while uplink.has_had_session() {
                let call = RunnerCall::CheckAttempt { placement, restarts };
                if let Ok(Some(CallResponse::Recorded)) = timeout(REQUEST, submit(uplink, &call)).await {
                    break;
                }
                sleep(poll.next_max_delay()).await;
            }
        };
        tokio::select! {
            () = counted => {}
            () = sleep(REQUEST), if !order.is_exclusive() => {}
            () = self.dismissed(order) => {}
        }
    }

    /// The record of the current attempt.
    async fn recorded_attempt(&self, order: &DesiredPlacement) -> Option<Attempt> {
        let home = self.context.facilities.dirs.home(self.id);
        let container = self.context.container;
        let attempt = blocking(move || Attempt::read(&home, container)).await;
        attempt.filter(|one| one.epoch == order.epoch)
    }

    /// Records an unsaved success before its save begins, so that no crash during the save can make the job run again.
    pub(super) async fn note_exit(&self, order: &DesiredPlacement, restarts: u32, end: &ProcessEnd) {
        let ProcessEnd::Itself { code, words } = end else {
            return;
        };
        if holds_result(&order.spec, Some(*code)) && !order.spec.repeats_unsaved_job() {
            self.has_unsaved_success.store(true, Ordering::Relaxed);
            let mut outcome = Outcome::new(Some(*code), words.clone());
            outcome.is_unsaved = true;
            self.record_outcome(order, restarts, outcome).await;
        }
    }

    async fn record_outcome(&self, order: &DesiredPlacement, restarts: u32, outcome: Outcome) {
        if let Err(error) = self.record_attempt(order, restarts, Some(outcome)).await {
            tracing::warn!(replica = %self.replica, %error, "a job's result may not survive a restart of this runner");
        }
    }

    /// Waits for the save that a job's success depends on, and makes the outcome unknown if that fails.
    async fn await_last_save(
        &self,
        order: &DesiredPlacement,
        outcome: &mut Outcome,
        restarts: u32,
    ) -> Reason {
        let mut reason = Reason::from(outcome.reason.clone());
        let saved = self
            .files
            .schedule
            .save_within(order, restarts, Duration::MAX)
            .await;
        if let Err(why) = saved {
            reason.add_last_save_failure(why.clone());
            outcome.last_save_failure = Some(why);
            let attempt = self.recorded_attempt(order).await.filter(|_| outcome.is_unsaved);
            let store = self.context.facilities.state.clone();
            let home = self.home();
            if !blocking(move || attempt.is_some_and(|one| one.has_nothing_to_save(&store, &home))).await {
                outcome.code = None;
                outcome.reason.clone_from(&reason.text);
                return reason;
            }
        }
        outcome.is_unsaved = false;
        reason
    }

    /// Reports the end of a process that is not started again, after its files and its output.
    pub(super) async fn finish(&self, order: &DesiredPlacement, mut outcome: Outcome, restarts: u32) {
        let home = self.home();
        let attempt = self.recorded_attempt(order).await;
        let recorded = blocking(move || attempt?.outcome(&home)).await;
        let by_default = !order.spec.repeats_unsaved_job();
        let was_settled = recorded
            .as_ref()
            .is_some_and(|one| !one.is_unsaved && one.code == Some(0));
        let is_held = holds_result(&order.spec, outcome.code) && !(by_default && was_settled);
        let was_unsaved = recorded.as_ref().is_some_and(|one| one.is_unsaved);
        outcome.is_unsaved = by_default && is_held || was_unsaved && outcome.code.is_none();
        self.has_unsaved_success
            .store(outcome.is_unsaved, Ordering::Relaxed);
        // After a reboot the save is not repeated, so only the record shows that the files exist nowhere else.
        outcome.last_save_failure = recorded.and_then(Outcome::into_save_failure);
        let mut reason = Reason::default();
        if is_held {
            reason = self.await_last_save(order, &mut outcome, restarts).await;
        }
        self.record_outcome(order, restarts, outcome.clone()).await;
        let (state, exit_code) = (outcome.state(), outcome.code);
        if !is_held {
            reason = self
                .files
                .schedule
                .save_before_leaving(order, outcome.reason, restarts)
                .await;
        }
        reason.details.last_save_failure = reason.details.last_save_failure.or(outcome.last_save_failure);
        let (tails, export) = (&self.context.facilities.tails, &self.context.facilities.export);
        tokio::join!(
            tails.flushed(Some(self.id), LAST_OUTPUT),
            export.flushed(LAST_EXPORT)
        );
        let report = self.observed(order, state, reason, restarts);
        self.context.reports.put(PlacementReport { exit_code, ..report });
        self.has_unsaved_success.store(false, Ordering::Relaxed);
    }
}
