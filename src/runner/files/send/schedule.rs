//! Decides when the state directory of a placement is saved: as it changes, and after each exit. Reports saves that fail or lag.

use std::{
    path::PathBuf,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Instant, MissedTickBehavior, interval_at, sleep, timeout},
};

use super::{
    SaveError,
    retry::Retry,
    saver::{Attempt, Saver},
    sender::Sender,
};
use crate::{
    agents::{
        assignment::Assignment,
        placement::{DesiredPlacement, TargetState},
    },
    blocking,
    connection::reason::{Reason, not_saved},
    files::{remote::PAUSES, status::SaveStatus, store::marker::Marker},
    model::AgentState,
    process::shims::Shims,
};

/// The interval between checks for changes, and so between the saves of a program that keeps writing.
const TICK: Duration = Duration::from_millis(500);

/// With `sync`, checks become this rare once so many in a row have found nothing, so that idle replicas cost little. An event or held
/// output still starts a save at once, and only a write through a mapping has to wait for a check.
const IDLE_TICK: Duration = Duration::from_secs(5);
const IDLE_AFTER: u32 = 6;

/// The delay from the first write after a quiet tick to its save. The rest of a transaction usually fits in, which spares a pause.
const SETTLE: Duration = Duration::from_millis(10);

/// How long a save is retried before its failure is reported. An election and a new session fit in well.
const SAVED_WITHIN: Duration = Duration::from_secs(30);

/// A lag that exceeds the spec's interval by this much is reported as a failure.
const MAX_LAG: Duration = Duration::from_secs(60);
const LAGGING: &str =
    "its saves are more than a minute behind, because reading or sending its changed files takes too long";

/// How long a replica that is leaving keeps trying to save.
const LAST_SAVE_WITHIN: Duration = Duration::from_secs(120);

/// How long a save may continue after the runner's shutdown has run out of time.
const AFTER_DEADLINE: Duration = Duration::from_secs(1);

/// Starts and retries the saves of one placement.
pub(crate) struct Schedule {
    pub assignment: Arc<Assignment>,
    pub status: Arc<SaveStatus>,
    pub saver: Arc<Mutex<Saver>>,
    pub sender: Sender,
}

impl Schedule {
    /// Saves the directory while the processes below `shims` run. It returns only if there is no directory.
    pub(crate) async fn keep_saving(&self, order: DesiredPlacement, shims: Shims) {
        if !order.spec.has_saves() {
            return;
        }
        // The replicas of a runner often start together, and need not save together.
        let mut ticks = interval_at(Instant::now() + TICK.mul_f64(rand::random()), TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut retry = Retry::new(order.spec.is_sync());
        let (mut saved, mut was_quiet, barrier) = (Instant::now(), false, self.status.barrier());
        let mut idle_ticks = 0;
        loop {
            let began = tokio::select! {
                tick = ticks.tick() => tick,
                () = barrier.woken() => Instant::now(),
                Some(()) = self.await_write(), if was_quiet => {
                    ticks.reset();
                    Instant::now()
                }
            };
            let pass = barrier.begin_pass();
            was_quiet = self.saver.lock().await.unsaved_since().is_none();
            let since_last = began.saturating_duration_since(saved);
            let is_due = self.is_save_due(&order, &shims, since_last).await || pass.must_catch_up;
            let was_idle = idle_ticks == IDLE_AFTER;
            let is_idle = !is_due && was_quiet && order.spec.is_sync();
            idle_ticks = if is_idle {
                IDLE_AFTER.min(idle_ticks + 1)
            } else {
                0
            };
            if idle_ticks == IDLE_AFTER {
                ticks.reset_after(IDLE_TICK);
            } else if was_idle {
                ticks.reset();
            }
            if !is_due {
                continue;
            }
            let mut saving = pin!(self.save(&order, Some(&shims)));
            let result = match timeout(MAX_LAG, &mut saving).await {
                Ok(result) => result,
                Err(_) => {
                    self.report_lag();
                    saving.await
                }
            };
            match result {
                Ok(true) => {
                    saved = began;
                    retry.reset();
                }
                // The next event may be the close that the cut waits for.
                Ok(false) => was_quiet = self.saver.lock().await.awaits_close(),
                Err(failure) if failure.is_temporary => {}
                Err(_) => {
                    drop(pass);
                    sleep(retry.pause_after(began.elapsed())).await;
                }
            }
        }
    }

    /// Returns `None` at once if the directory is not watched.
    async fn await_write(&self) -> Option<()> {
        let written = self.saver.lock().await.written()?;
        written.notified().await;
        sleep(SETTLE).await;
        Some(())
    }

    async fn is_save_due(&self, order: &DesiredPlacement, shims: &Shims, since_last: Duration) -> bool {
        let mut saver = self.saver.lock().await;
        let every = self
            .assignment
            .orders
            .borrow()
            .spec
            .checkpoint
            .map_or(0, |policy| policy.every_seconds);
        let interval = Duration::from_secs(every.into());
        self.status.set_note(saver.note());
        if saver
            .unsaved_since()
            .is_some_and(|since| since.elapsed() > interval + MAX_LAG)
        {
            self.report_lag();
        }
        let may_save = since_last >= interval || saver.is_lost;
        let is_due = self.status.barrier().is_awaited() || may_save && saver.is_due(shims);
        if !is_due && self.must_open(&mut saver) {
            // The next tick tries again, and so does a save, which reports the failure.
            let _ = timeout(SAVED_WITHIN, self.sender.open_directory(&mut saver, order)).await;
        }
        is_due
    }

    /// Whether the managers must be asked for the latest save. If they have lost it, their answer starts a save of all files.
    fn must_open(&self, saver: &mut Saver) -> bool {
        if self.assignment.is_save_lost.swap(false, Ordering::Relaxed) {
            (saver.opened, saver.is_lost) = (None, true);
        }
        saver.must_open()
    }

    /// Reports a long lag, unless its cause is reported already.
    fn report_lag(&self) {
        if self.status.unsaved.borrow().is_none() {
            self.set_unsaved(Some(LAGGING.into()));
        }
    }

    fn set_unsaved(&self, unsaved: Option<String>) {
        if *self.status.unsaved.borrow() != unsaved {
            if let Some(why) = &unsaved {
                tracing::warn!(replica = %self.assignment.replica, "{}", not_saved(why));
            }
            self.status.unsaved.send_replace(unsaved);
        }
    }

    /// Tries once to save the directory after its process has exited. If that fails, the next process here still finds it.
    pub(crate) async fn save_after_exit(&self, order: &DesiredPlacement) {
        let is_leaving = self.assignment.orders.borrow().want == TargetState::Leave;
        if order.spec.has_saves() && !is_leaving {
            // A rollout must not count the replica as running during a long save.
            self.assignment
                .report_step(order, AgentState::Stopping, "saving its files".into());
            let _ = self.save_last(order).await;
        }
    }

    /// Saves the directory of a process that has exited, unless the runner has to exit first.
    async fn save_last(&self, order: &DesiredPlacement) -> Result<(), SaveError> {
        let deadline = async {
            self.assignment.context.hurry.cancelled().await;
            sleep(AFTER_DEADLINE).await;
        };
        tokio::select! {
            saved = self.save(order, None) => saved.map(drop),
            () = deadline => {
                let reason = "the runner is shutting down".to_owned();
                tracing::warn!(replica = %self.assignment.replica, "{}", not_saved(&reason));
                Err(SaveError { reason, is_temporary: false })
            }
        }
    }

    /// Saves the directory before the placement reports its end. Returns `reason`, with the failure added if there is one.
    pub(crate) async fn save_before_leaving(
        &self,
        order: &DesiredPlacement,
        reason: String,
        restarts: u32,
    ) -> Reason {
        let mut reason = Reason::from(reason);
        if let Err(why) = self.save_within(order, restarts, LAST_SAVE_WITHIN).await {
            reason.add_last_save_failure(why);
        }
        reason
    }

    /// Saves the directory after an exit, and retries temporary failures for up to `limit`.
    ///
    /// # Errors
    /// Why the save failed.
    pub(crate) async fn save_within(
        &self,
        order: &DesiredPlacement,
        restarts: u32,
        limit: Duration,
    ) -> Result<(), String> {
        if !order.spec.has_saves() {
            return Ok(());
        }
        let (began, mut pauses) = (Instant::now(), PAUSES);
        loop {
            let Err(failure) = self.save_last(order).await else {
                return Ok(());
            };
            let is_leaving = self.assignment.orders.borrow().want == TargetState::Leave;
            if !failure.is_temporary || is_leaving || began.elapsed() >= limit {
                return Err(failure.reason);
            }
            self.assignment.report(
                order,
                AgentState::Stopping,
                format!("{}; trying again", not_saved(&failure.reason)),
                restarts,
            );
            sleep(pauses.next_max_delay()).await;
        }
    }

    /// Saves the directory if it has changed. `shims` is `None` after an exit. Returns false if the cut was deferred.
    async fn save(&self, order: &DesiredPlacement, shims: Option<&Shims>) -> Result<bool, SaveError> {
        let (began, mut pauses) = (Instant::now(), PAUSES);
        loop {
            let attempted = Instant::now();
            let result = Box::pin(self.try_save(order, shims.cloned())).await;
            if let Err(failure) = &result {
                self.status
                    .barrier()
                    .record_failure(attempted, &failure.reason, failure.is_temporary);
            }
            match result {
                Ok(false) => return Ok(false),
                Ok(true) => {
                    self.set_unsaved(None);
                    return Ok(true);
                }
                Err(failure) if failure.is_temporary && began.elapsed() < SAVED_WITHIN => {
                    sleep(pauses.pause()).await
                }
                Err(failure) => {
                    self.set_unsaved(Some(failure.reason.clone()));
                    return Err(failure);
                }
            }
        }
    }

    /// Returns the directory's parent and its marker, unless there is nothing to save.
    async fn locate(
        &self,
        saver: &mut Saver,
        order: &DesiredPlacement,
        is_running: bool,
    ) -> Result<Option<(PathBuf, Marker)>, SaveError> {
        // Nothing takes the directory of a running process over, and its first save has cleared `inherited`.
        if let Some((at, parent, marker)) = &saver.located
            && is_running
            && marker.epoch == order.epoch
            && !marker.inherited
            && at.elapsed() < TICK
        {
            return Ok(Some((parent.clone(), marker.clone())));
        }
        let store = self.assignment.context.facilities.state.clone();
        let home = self.assignment.home();
        let replica = self.assignment.replica;
        let (marker, parent) = blocking(move || {
            let parent = store.parent(&home, replica);
            (Marker::try_read(&parent), parent)
        })
        .await;
        let marker =
            marker.map_err(|error| SaveError::permanent(format!("cannot read its marker: {error}")))?;
        // A directory of another epoch has not been taken over yet, and may be superseded.
        let marker = marker.filter(|old| old.dirty && old.epoch == order.epoch && self.status.is_intact(old));
        let running = marker.clone().filter(|_| is_running);
        saver.located = running.map(|marker| (std::time::Instant::now(), parent.clone(), marker));
        Ok(marker.map(|marker| (parent, marker)))
    }

    async fn try_save(&self, order: &DesiredPlacement, shims: Option<Shims>) -> Result<bool, SaveError> {
        let mut saver = self.saver.clone().lock_owned().await;
        let Some((parent, marker)) = self.locate(&mut saver, order, shims.is_some()).await? else {
            return Ok(true);
        };
        if self.must_open(&mut saver) {
            self.sender.open_directory(&mut saver, order).await?;
        }
        let (barrier, is_last) = (self.status.barrier(), shims.is_none());
        barrier.set_witness(saver.witness());
        let attempt = Attempt {
            is_awaited: barrier.is_awaited(),
            parent,
            marker,
            shims,
            spec: order.spec.clone(),
            should_flush: self.status.keeps_through_reboots(),
        };
        let began = Instant::now();
        // A runner that dies before it has updated its marker finds the save at the managers, so output need not wait for that.
        let release = || {
            if !is_last {
                barrier.record_save(began, false);
            }
        };
        let is_saved = self.sender.save_changes(saver, attempt, &release).await?;
        if is_saved {
            barrier.record_save(began, is_last);
        }
        Ok(is_saved)
    }
}
