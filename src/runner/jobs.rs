//! Keeps the start and the result of a job on disk, so that neither is forgotten in a restart of the runner or a reboot.
//!
//! The record is synced before the process starts, and again when it has ended for good. In between, the shim's exit file stands in
//! for the result. Both stay until the managers remove the placement, which follows the hello that carries the result.
//!
//! With `sync`, a success is recorded only after the job's files are saved, and the exit file never stands in for it.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io,
    os::unix::process::ExitStatusExt,
    path::Path,
    time::Duration,
};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    agents::{
        activity::submit,
        dirs::Dirs,
        lifecycle::ProcessEnd,
        placement::{Actor, DesiredPlacement},
    },
    blocking,
    files::sync::holds_result,
    process::{
        shim_link::ShimExit,
        status::{ending, exit_code},
    },
};
use crate::{
    backoff::Backoff,
    connection::reason::Reason,
    files::kept::local_checkpoint,
    machine::boot_id,
    model::{
        AgentState, CallResponse, ContainerId, Generation, PlacementId, ReplicaId, Revision, RunnerCall,
        StatusDetails, error_chain, sentences, session::PlacementReport, text::sanitize,
    },
    security::files::{self, Access},
};

const FILE: &str = "attempt.json";

/// The number of results in a hello, and the characters of their reasons. Together they take under a quarter of a frame.
const MAX_RESULTS: usize = 400;
const MAX_REASON: usize = 512;

/// The pauses between two questions whether an attempt has been counted.
const POLL: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

/// The time limit for one such question. A job that may run without managers waits only this long in all.
const REQUEST: Duration = Duration::from_secs(3);

/// How long the report of a final exit waits for the upload of the last output. After the report, a pool may remove the container.
pub(super) const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// The same for the export of the whole log, which a final burst can make long.
const LAST_EXPORT: Duration = Duration::from_secs(5);

/// The latest attempt of a placement. Newer runners read it, so a new field needs a default.
#[derive(Serialize, Deserialize)]
struct Attempt {
    container: ContainerId,
    replica: ReplicaId,
    epoch: Revision,
    generation: Generation,
    restarts: u32,
    outcome: Option<Outcome>,
    /// For a job with `sync`, the boot in which it started. A reboot may lose writes that preceded its exit.
    #[serde(default)]
    sync_boot: Option<String>,
}

/// The end of a process that is not started again.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// `None` if the outcome is unknown.
    code: Option<u8>,
    reason: String,
    /// Why the save that a job with `sync` waited for has failed.
    #[serde(default)]
    last_save_failure: Option<String>,
}

impl Outcome {
    pub(super) fn new(code: Option<u8>, reason: String) -> Self {
        Self {
            code,
            reason,
            last_save_failure: None,
        }
    }

    /// Returns why the last save has failed. A record of 0.4.0 has that only in its reason.
    fn into_save_failure(self) -> Option<String> {
        let old = sentences::read(self.state(), &self.reason);
        self.last_save_failure.or(old.last_save_failure)
    }

    /// Reads the exit file. SIGKILL is no result, because the end of a lease sends it too. Blocks.
    fn of_shim(home: &Path) -> Option<Self> {
        match ShimExit::read(home)? {
            ShimExit::Status(status) if status.signal() != Some(Signal::SIGKILL as i32) => {
                Some(Self::new(Some(exit_code(status)), ending(status, None)))
            }
            _ => None,
        }
    }

    fn state(&self) -> AgentState {
        match self.code {
            Some(0) => AgentState::Stopped,
            _ => AgentState::Failed,
        }
    }

    fn into_end(self) -> ProcessEnd {
        match self.code {
            Some(code) => ProcessEnd::Itself {
                code,
                words: self.reason,
            },
            None => ProcessEnd::Unknown(self.reason),
        }
    }
}

impl Attempt {
    fn read(home: &Path, container: ContainerId) -> Option<Self> {
        let attempt: Self = serde_json::from_slice(&fs::read(home.join(FILE)).ok()?).ok()?;
        (attempt.container == container).then_some(attempt)
    }

    fn write(&self, home: &Path) -> io::Result<()> {
        files::write(&home.join(FILE), &serde_json::to_vec(self)?, Access::Secret)
            .map_err(io::Error::other)?;
        // The placement's directory is new as well.
        home.parent()
            .map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    }
}

/// The results on this runner's disk, newest first.
pub(super) async fn stored_results(dirs: Dirs, container: ContainerId) -> Vec<PlacementReport> {
    blocking(move || {
        let mut results = Vec::from_iter(
            dirs.placements()
                .into_iter()
                .filter_map(|id| stored_result(&dirs.home(id), container, id)),
        );
        results.sort_by_cached_key(|one| Reverse(ShimExit::written_at(&dirs.home(one.placement))));
        results.truncate(MAX_RESULTS);
        results
    })
    .await
}

fn stored_result(home: &Path, container: ContainerId, placement: PlacementId) -> Option<PlacementReport> {
    let attempt = Attempt::read(home, container)?;
    let exit = || Outcome::of_shim(home).filter(|exit| attempt.sync_boot.is_none() || exit.code != Some(0));
    let outcome = attempt.outcome.clone().or_else(exit)?;
    Some(PlacementReport {
        placement,
        replica: attempt.replica,
        epoch: attempt.epoch,
        generation: attempt.generation,
        state: outcome.state(),
        exit_code: Some(outcome.code?),
        reason: sanitize(&outcome.reason, MAX_REASON),
        details: StatusDetails::default(),
        restarts: attempt.restarts,
        number: 0,
    })
}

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
        let attempt = Attempt {
            container: self.context.container,
            replica: self.replica,
            epoch: order.epoch,
            generation: order.generation,
            restarts,
            outcome,
            sync_boot: order.spec.holds_job_result().then(boot_id),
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
            let outcome = match attempt.outcome {
                None if attempt.sync_boot.is_some_and(|boot| boot != boot_id()) => None,
                None if seen.is_some() => return seen,
                outcome => outcome.or_else(|| Outcome::of_shim(&home)),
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

    /// Returns why the last save of this attempt has failed, if an earlier runner has recorded that.
    async fn recorded_save_failure(&self, order: &DesiredPlacement) -> Option<String> {
        let home = self.context.facilities.dirs.home(self.id);
        let container = self.context.container;
        let attempt = blocking(move || Attempt::read(&home, container)).await;
        attempt
            .filter(|one| one.epoch == order.epoch)?
            .outcome?
            .into_save_failure()
    }

    /// Reports the end of a process that is not started again, after its files and its output.
    pub(super) async fn finish(&self, order: &DesiredPlacement, mut outcome: Outcome, restarts: u32) {
        let is_held = holds_result(&order.spec, outcome.code);
        let mut reason = Reason::from(outcome.reason.clone());
        // After a reboot the save is not repeated, so only the record shows that the files exist nowhere else.
        outcome.last_save_failure = self.recorded_save_failure(order).await;
        if is_held
            && let Err(why) = self
                .files
                .schedule
                .save_within(order, restarts, Duration::MAX)
                .await
        {
            reason.add_last_save_failure(why.clone());
            outcome.last_save_failure = Some(why);
            outcome.code = None;
            outcome.reason.clone_from(&reason.text);
        }
        if let Err(error) = self.record_attempt(order, restarts, Some(outcome.clone())).await {
            tracing::warn!(replica = %self.replica, %error, "a job's result may not survive a restart of this runner");
        }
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::AgentId;

    #[test]
    fn a_recorded_outcome_keeps_its_failed_save() {
        let failure = |json| serde_json::from_str::<Outcome>(json).unwrap().into_save_failure();
        let reworded = r#"{"code": null, "reason": "done, but unsaved", "last_save_failure": "disk full"}"#;
        assert_eq!(failure(reworded).as_deref(), Some("disk full"));
        let of_0_4_0 = r#"{"code": null, "reason": "exited with status 0; its state directory was not saved: disk full"}"#;
        assert_eq!(failure(of_0_4_0).as_deref(), Some("disk full"));
        assert_eq!(failure(r#"{"code": 3, "reason": "exited with status 3"}"#), None);
    }

    #[test]
    fn only_an_exit_of_the_program_itself_is_a_stored_result() {
        let dir = tempfile::tempdir().unwrap();
        let mut attempt = Attempt {
            container: ContainerId(1),
            replica: ReplicaId {
                agent: AgentId(1),
                ordinal: 1,
            },
            epoch: 7,
            generation: 1,
            restarts: 0,
            outcome: None,
            sync_boot: None,
        };
        attempt.write(dir.path()).unwrap();
        let code = |container| {
            stored_result(dir.path(), ContainerId(container), PlacementId(1)).and_then(|one| one.exit_code)
        };
        for (exit, expected) in [
            ("0", Some(0)),
            ("768", Some(3)),
            ("", None),
            ("9", None),
            ("terminated 0", None),
            ("abandoned", None),
        ] {
            fs::write(dir.path().join("ending"), exit).unwrap();
            assert_eq!((code(1), code(2)), (expected, None), "{exit}");
        }
        // With `sync`, an exit is no success until the files are saved.
        attempt.sync_boot = Some(boot_id());
        attempt.write(dir.path()).unwrap();
        for (exit, expected) in [("0", None), ("768", Some(3))] {
            fs::write(dir.path().join("ending"), exit).unwrap();
            assert_eq!(code(1), expected, "{exit}");
        }
        // The shim records a timeout like any other stop.
        attempt.outcome = Some(Outcome::new(Some(124), "timed out".into()));
        attempt.write(dir.path()).unwrap();
        assert_eq!(code(1), Some(124));
    }
}
