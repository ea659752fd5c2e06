//! The task of one placement, which drives the agent's process to the desired state.
//!
//! ```text
//!            ┌──────────────────────────── pause (backoff) ◄───────┐
//!            v                                                     │ exited on its own, to be restarted
//!  order: run ──> wait for the lease ──> start ──> running ────────┤
//!            ^    (exclusive only)                    │            └─> stopped | failed: waits for orders
//!            └─ lease expires: stop signal, SIGKILL ◄─┤
//!  order: stop, other epoch or process, no more orders:  stop signal, grace, SIGKILL
//! ```
//!
//! An order is a [`DesiredPlacement`]. Orders are level-triggered: only the latest one counts. An order that arrives while a
//! process is being stopped is handled after the process has exited, and a placement waits for any earlier placement of its
//! replica. Two epochs of a replica therefore run concurrently only if a migration allows it.
//!
//! The target of a migration has no epoch yet. It fetches what it needs, including the latest save, and reports that it is running once it is ready to take
//! over. A standby process is already started at that point, and continues under the epoch of the cutover.
//!
//! After three crashes in five minutes the task gives up, and the managers reschedule the replica elsewhere.

use std::{ops::Deref, sync::Arc, time::Duration};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{
    assignment::Assignment,
    inputs::Inputs,
    lifecycle::{Origin, ProcessEnd},
    record::PreviousProcess,
    setup::labels,
};
use crate::{
    backoff::Backoff,
    blocking,
    bundles::cache::Hold,
    connection::reason::Reason,
    files::{ReplicaFiles, remote},
    jobs::{LAST_OUTPUT, Outcome},
    model::{AgentSpec, AgentState, Checkpoint, DisconnectPolicy, FilesPolicy, Generation, Revision},
    process::{program::AgentIdentity, shim_link::ShimExit},
};

/// The pauses between starts, and how long a process must have run for them to begin anew.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
const HEALTHY: Duration = Duration::from_secs(60);

/// The same for a process that exits with 0.
const WORKED: Duration = Duration::from_secs(1);

/// So many crashes within so long, and the runner gives up.
const CRASHES: usize = 3;
const CRASHES_WITHIN: Duration = Duration::from_secs(5 * 60);

/// Between two looks for the end of a shim that can't be reached.
const LOOK: Duration = Duration::from_millis(100);

/// The desired state of a placement's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetState {
    /// Running.
    Run,
    /// Running on standby, waiting for the cutover.
    StandBy,
    /// Not started yet, but fully prepared.
    Prepare,
    /// Stopped, and reported as stopped.
    Stop,
    /// Stopped, with all local data of the placement removed.
    Leave,
}

/// The latest desired state of a placement, with its spec and inputs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DesiredPlacement {
    pub epoch: Revision,
    pub generation: Generation,
    pub want: TargetState,
    pub spec: Arc<AgentSpec>,
    pub inputs: Inputs,
    /// The latest checkpoint that the managers have announced.
    pub checkpoint: Option<Checkpoint>,
    /// The policy with which it saves its files at its end, if only its successor keeps them.
    pub carried: Option<Box<FilesPolicy>>,
}

impl DesiredPlacement {
    /// Whether what was done for an earlier order is right for this one, too.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        (self.epoch, self.want) == (earlier.epoch, earlier.want)
            && (self.generation == earlier.generation || self.spec.runs_as(&earlier.spec))
    }

    /// Whether this is the cutover for a process that stands by under an earlier order.
    pub(super) fn promotes(&self, earlier: &Self) -> bool {
        (earlier.want, self.want) == (TargetState::StandBy, TargetState::Run)
            && self.spec.runs_as(&earlier.spec)
    }

    pub(crate) fn is_exclusive(&self) -> bool {
        self.spec.on_disconnect == DisconnectPolicy::Exclusive
    }
}

/// The task of one placement.
pub(crate) struct Actor {
    pub assignment: Arc<Assignment>,
    pub files: ReplicaFiles,
    /// Keeps the bundles of a process that is reattached, or that waits for a restart.
    pub _bundles: Vec<Hold>,
}

impl Deref for Actor {
    type Target = Assignment;

    fn deref(&self) -> &Assignment {
        &self.assignment
    }
}

impl Actor {
    /// Carries out orders until their channel closes and the process has stopped. `before`
    /// are earlier tasks of the same replica, which may still be stopping its process.
    pub(crate) async fn run(self, before: Vec<JoinHandle<()>>, mut earlier: Option<PreviousProcess>) {
        for before in before {
            // Its process was killed if it failed.
            let _ = before.await;
        }
        self.context.facilities.tails.watch(self.id, self.replica);
        let mut is_first = true;
        while self.orders.has_changed().is_ok() || earlier.is_some() {
            let mut order = self.orders.borrow().clone();
            let mut past = self.see_out(&mut order, earlier.take()).await;
            if std::mem::take(&mut is_first) {
                past = self.recall_attempt(&order, past).await;
            }
            let finished = matches!(past, Some((ProcessEnd::Itself { code, .. }, _)) if !order.spec.restarts_after(code == 0))
                || matches!(past, Some((ProcessEnd::Unknown(_), _)));
            match order.want {
                TargetState::Run | TargetState::StandBy => self.keep_running(&mut order, past).await,
                TargetState::Prepare => self.prepare(&order).await,
                // This only reports how it ended.
                TargetState::Stop if finished => self.keep_running(&mut order, past).await,
                TargetState::Stop => self.report_stopped(&order).await,
                TargetState::Leave => break,
            }
            self.idle(&order, None).await;
        }
        if self.orders.borrow().want == TargetState::Leave {
            let spec = self.orders.borrow().spec.clone();
            self.files.directory.park(spec).await;
            self.context.facilities.clone().vacate(self.id).await;
        }
        self.context.facilities.tails.release(self.id);
        // At an exit, keep a result for the session to send before the goodbye. Otherwise a finished job would run again.
        if !(self.context.exiting.is_cancelled() && self.context.reports.has_result(self.id)) {
            self.context.reports.forget(self.id);
        }
    }

    /// Stays with what an earlier start of the runner has left until it has ended; gives how, and its restarts.
    async fn see_out(
        &self,
        order: &mut DesiredPlacement,
        earlier: Option<PreviousProcess>,
    ) -> Option<(ProcessEnd, u32)> {
        let earlier = earlier?;
        let restarts = earlier.record.restarts;
        let (export, labels) = (
            self.context.facilities.export.clone(),
            labels(self.who(order), order),
        );
        blocking(move || export.watch(&labels)).await;
        // The cutover may have come while no runner was here.
        let stands_by = earlier.record.epoch == 0 && earlier.process.is_some();
        let end = match earlier {
            earlier if earlier.record.epoch != order.epoch && !stands_by => {
                earlier.kill().await;
                None
            }
            PreviousProcess {
                record,
                process: Some(process),
            } => {
                let end = self.take_up(order, record, process).await;
                self.note_exit(order, restarts, &end).await;
                Some(end)
            }
            PreviousProcess { process: None, .. } => {
                while ShimExit::is_awaited(self.context.facilities.dirs.home(self.id)).await {
                    let words = "waiting for an unreachable process of the previous runner to exit";
                    self.report(order, AgentState::Starting, words.into(), restarts);
                    sleep(LOOK).await;
                }
                Some(self.how_it_ended(None).await)
            }
        };
        self.after_exit(order).await;
        Some((end?, restarts))
    }

    /// What it last did under this epoch stands: an operator wants to know how it ended.
    async fn report_stopped(&self, order: &DesiredPlacement) {
        let latest = self.context.reports.latest();
        let ended = latest
            .get(&self.id)
            .is_some_and(|known| known.epoch == order.epoch && known.state.is_terminal());
        if !ended {
            let Some(saved) = Box::pin(self.files.carrier.carry_over(order)).await else {
                return;
            };
            let reason = self
                .files
                .schedule
                .save_before_leaving(&saved, "stopped as requested".into(), 0)
                .await;
            self.context.facilities.export.flushed(LAST_OUTPUT).await;
            self.report_reason(order, AgentState::Stopped, reason, 0);
        }
    }

    /// Starts the process again and again as its policy says. Returns when there is another order and
    /// nothing runs, or when the process ended for good.
    async fn keep_running(&self, order: &mut DesiredPlacement, past: Option<(ProcessEnd, u32)>) {
        let (mut past, restarts) = past.unzip();
        let (mut restarts, mut backoff, mut crashes) = (restarts.unwrap_or(0), PAUSES, Vec::new());
        let mut origin = Origin::Started;
        loop {
            let began = Instant::now();
            let end = match past.take() {
                Some(end) => end,
                None => self.one_life(order, restarts, origin).await,
            };
            origin = match end {
                ProcessEnd::LeaseExpired => Origin::AfterLease,
                ProcessEnd::Abandoned => Origin::AfterRunnerLoss,
                ProcessEnd::Interrupted => Origin::AfterInterruption,
                _ => Origin::Started,
            };
            let spec = self.latest(order).spec;
            let (code, words) = match end {
                ProcessEnd::Ordered => return,
                ProcessEnd::Itself { code, words } => (Some(code), words),
                ProcessEnd::Unknown(words) => (None, words),
                _ if spec.at_most_once => (None, origin.interruption().to_owned()),
                // A service counts no restart: that would fail a rollout, and its spec is not at fault.
                _ => {
                    if spec.is_job() && self.orders.borrow().continues(order) {
                        restarts = restarts.saturating_add(1);
                        let words = format!("{}; starting again", origin.interruption());
                        self.report(order, AgentState::Starting, words, restarts);
                    }
                    continue;
                }
            };
            let Some(code) = code.filter(|code| spec.restarts_after(*code == 0)) else {
                let outcome = Outcome::new(code, words);
                return Box::pin(self.finish(order, outcome, restarts)).await;
            };
            let long_enough = if code == 0 { WORKED } else { HEALTHY };
            if began.elapsed() >= long_enough {
                backoff.reset();
            }
            crashes.retain(|at: &Instant| at.elapsed() < CRASHES_WITHIN);
            crashes.extend((code != 0).then(Instant::now));
            if crashes.len() >= CRASHES {
                let reason = self
                    .files
                    .schedule
                    .save_before_leaving(order, words, restarts)
                    .await;
                return self.report_reason(order, AgentState::CrashLoop, reason, restarts);
            }
            let pause = backoff.pause();
            restarts = restarts.saturating_add(1);
            let mut reason = Reason::from(format!("{words}; starts again in {:.1} s", pause.as_secs_f64()));
            reason.details.last_exit = Some(code);
            self.report_reason(order, AgentState::Starting, reason, restarts);
            if !self.idle(order, Some(pause)).await {
                return;
            }
        }
    }

    /// Gets all ready that the process will need, and says whether it could be started.
    async fn prepare(&self, order: &DesiredPlacement) {
        let tried = match self.provided(order, 0).await {
            Ok(Some((latest, _bundles))) => self.try_start(&latest).await,
            Ok(None) => return,
            Err(why) => Err(ProcessEnd::not_started(why)),
        };
        match tried {
            Ok(()) => self.report(order, AgentState::Running, "ready to take over".into(), 0),
            Err(ProcessEnd::Itself { words, .. }) => self.report(order, AgentState::Failed, words, 0),
            Err(_) => {}
        }
    }

    /// Waits until the agent has all it needs and may act, and then for the end of its process.
    async fn one_life(&self, order: &mut DesiredPlacement, restarts: u32, origin: Origin) -> ProcessEnd {
        if restarts > 0 && order.spec.is_job() {
            Box::pin(self.attempt_counted(order, restarts)).await;
        }
        let (latest, _bundles) = match self.provided(order, restarts).await {
            Ok(Some(provided)) => provided,
            Ok(None) => return ProcessEnd::Ordered,
            Err(why) => return ProcessEnd::not_started(why),
        };
        *order = latest;
        let end = self.start(order, restarts, origin).await;
        self.note_exit(order, restarts, &end).await;
        self.after_exit(order).await;
        end
    }

    async fn after_exit(&self, order: &DesiredPlacement) {
        self.context.facilities.tails.expedite(self.id);
        self.context.facilities.clone().take_back(self.id).await;
        // This moves the directory of a process that an older runner started. A failure shows at the next start.
        let _ = self.files.directory.claim(order).await;
        self.files.schedule.save_after_exit(order).await;
    }

    /// Waits for the bundles, and then as [`Self::ready`] does.
    ///
    /// # Errors
    /// Why a bundle cannot be used in this container.
    pub(crate) async fn provided(
        &self,
        order: &DesiredPlacement,
        restarts: u32,
    ) -> Result<Option<(DesiredPlacement, Vec<Hold>)>, String> {
        let bundles = tokio::select! {
            bundles = self.bundles_provided(order, restarts) => bundles?,
            () = self.dismissed(order) => return Ok(None),
        };
        Ok(self.ready(order, restarts).await.map(|latest| (latest, bundles)))
    }

    /// Waits for the checkpoint, the inputs and the lease; gives the latest order then, unless that is about another process.
    async fn ready(&self, order: &DesiredPlacement, restarts: u32) -> Option<DesiredPlacement> {
        tokio::select! {
            () = self.checkpoint_provided(restarts) => {}
            () = self.dismissed(order) => return None,
        }
        let (mut orders, lease) = (self.orders.clone(), &self.context.lease);
        loop {
            let latest = orders.borrow_and_update().clone();
            if !latest.continues(order) || orders.has_changed().is_err() {
                return None;
            }
            let missing = latest
                .spec
                .inputs()
                .map(|(key, _)| key)
                .find(|key| !latest.inputs.contains_key(key));
            let words = match &missing {
                Some(key) => {
                    format!("waiting for {key}, which does not exist: create it, or remove it from the spec")
                }
                None if order.is_exclusive() && !lease.allows_start() => {
                    "exclusive: waiting for the managers to confirm this container".into()
                }
                None => return Some(latest),
            };
            self.report(order, AgentState::Starting, words, restarts);
            tokio::select! {
                () = lease.start_allowed(), if missing.is_none() => {}
                _ = orders.changed() => {}
            }
        }
    }

    /// Waits until the latest checkpoint is here, however long that takes: without it the replica would begin from nothing.
    pub(super) async fn checkpoint_provided(&self, restarts: u32) {
        let mut pauses = remote::PAUSES;
        while let Err(why) = self.files.checkpoint.provide_for_start().await {
            let order = self.orders.borrow().clone();
            let words = format!("waiting for its checkpoint: {why}");
            self.report(&order, AgentState::Starting, words, restarts);
            sleep(pauses.next_max_delay()).await;
        }
    }

    /// The latest order about the process of this one: its policies may have changed while it ran.
    pub(crate) fn latest(&self, order: &DesiredPlacement) -> DesiredPlacement {
        let latest = self.orders.borrow();
        if latest.epoch == order.epoch {
            latest.clone()
        } else {
            order.clone()
        }
    }

    pub(crate) fn who(&self, order: &DesiredPlacement) -> AgentIdentity {
        AgentIdentity {
            container: self.context.container,
            placement: self.id,
            replica: self.replica,
            epoch: order.epoch,
        }
    }
}
