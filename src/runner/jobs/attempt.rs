//! The file that records a job's latest attempt, and the results that a hello takes from those files.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io,
    os::unix::process::ExitStatusExt,
    path::Path,
};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::{
    agents::{dirs::Dirs, lifecycle::ProcessEnd},
    blocking,
    connection::reason::not_saved,
    files::store::{StateStore, marker::Marker},
    model::{
        AgentState, ContainerId, Generation, PlacementId, ReplicaId, Revision, StatusDetails, sentences,
        session::PlacementReport, text::sanitize,
    },
    process::{
        shim_link::ShimExit,
        status::{ending, exit_code},
    },
    security::files::{self, Access},
};

const FILE: &str = "attempt.json";

/// The number of results in a hello, and the characters of their reasons. Together they take under a quarter of a frame.
const MAX_RESULTS: usize = 400;
const MAX_REASON: usize = 512;

/// The latest attempt of a placement. Newer runners read it, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) container: ContainerId,
    pub(super) replica: ReplicaId,
    pub(super) epoch: Revision,
    pub(super) generation: Generation,
    pub(super) restarts: u32,
    pub(super) outcome: Option<Outcome>,
    /// For a job with `sync = true`, the boot in which it started. A reboot may lose writes that preceded its exit.
    #[serde(default)]
    pub(super) sync_boot: Option<String>,
    /// The same for a job that has `sync` by default.
    #[serde(default)]
    pub(super) default_sync_boot: Option<String>,
    /// Whether its latest save had no files, and all of its kept files are in the runner's directory.
    #[serde(default)]
    pub(super) has_empty_save: bool,
}

/// The end of a process that is not started again.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// `None` if the outcome is unknown.
    pub(super) code: Option<u8>,
    pub(super) reason: String,
    /// Why the save that a job with `sync` waited for has failed.
    #[serde(default)]
    pub(super) last_save_failure: Option<String>,
    /// Whether the process has exited with 0, and its files are not known to be saved.
    #[serde(default)]
    pub(super) is_unsaved: bool,
}

impl Outcome {
    pub(crate) fn new(code: Option<u8>, reason: String) -> Self {
        Self {
            code,
            reason,
            last_save_failure: None,
            is_unsaved: false,
        }
    }

    /// Returns why the last save has failed. A record of 0.4.0 has that only in its reason.
    pub(super) fn into_save_failure(self) -> Option<String> {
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

    /// Turns an unsaved success into an unknown outcome, because its save will never complete.
    pub(super) fn abandon_save(&mut self, why: &str) {
        if self.is_unsaved && self.code.take().is_some() {
            self.reason = format!("{}; {}", self.reason, not_saved(why));
        }
    }

    pub(super) fn state(&self) -> AgentState {
        match self.code {
            Some(0) => AgentState::Stopped,
            _ => AgentState::Failed,
        }
    }

    pub(super) fn into_end(self) -> ProcessEnd {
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
    pub(super) fn read(home: &Path, container: ContainerId) -> Option<Self> {
        let attempt: Self = serde_json::from_slice(&fs::read(home.join(FILE)).ok()?).ok()?;
        (attempt.container == container).then_some(attempt)
    }

    /// The recorded outcome, or else that of the exit file. Blocks.
    pub(super) fn outcome(&self, home: &Path) -> Option<Outcome> {
        self.outcome.clone().or_else(|| {
            let mut exit = Outcome::of_shim(home)?;
            exit.is_unsaved = exit.code == Some(0) && self.default_sync_boot.is_some();
            Some(exit)
        })
    }

    /// Whether the job has no files, so that a missing save loses nothing. Most jobs are of this kind. Blocks.
    pub(super) fn has_nothing_to_save(&self, store: &StateStore, home: &Path) -> bool {
        let parent = store.parent(home, self.replica);
        // After a reboot, or under another epoch, an empty directory may have lost the files.
        let is_intact = |marker: Marker| marker.epoch == self.epoch && !marker.predates_boot();
        self.has_empty_save && Marker::read(&parent).is_some_and(is_intact) && !StateStore::has_files(&parent)
    }

    pub(super) fn write(&self, home: &Path) -> io::Result<()> {
        files::write(&home.join(FILE), &serde_json::to_vec(self)?, Access::Secret)
            .map_err(io::Error::other)?;
        // The placement's directory is new as well.
        home.parent()
            .map_or(Ok(()), |parent| File::open(parent)?.sync_all())
    }
}

/// The results on this runner's disk, newest first.
pub(crate) async fn stored_results(dirs: Dirs, container: ContainerId) -> Vec<PlacementReport> {
    blocking(move || {
        let store = StateStore::new(&dirs.agents);
        let mut results = Vec::from_iter(
            dirs.placements()
                .into_iter()
                .filter_map(|id| stored_result(&store, &dirs.home(id), container, id)),
        );
        results.sort_by_cached_key(|one| Reverse(ShimExit::written_at(&dirs.home(one.placement))));
        results.truncate(MAX_RESULTS);
        results
    })
    .await
}

fn stored_result(
    store: &StateStore,
    home: &Path,
    container: ContainerId,
    placement: PlacementId,
) -> Option<PlacementReport> {
    let attempt = Attempt::read(home, container)?;
    let mut outcome = attempt.outcome(home)?;
    if attempt.sync_boot.is_some() && attempt.outcome.is_none() && outcome.code == Some(0) {
        return None;
    }
    let mut details = StatusDetails::default();
    // The managers use a stored result of a job with saves only if they have ended its placement, which can then save nothing.
    if outcome.is_unsaved && !(outcome.code == Some(0) && attempt.has_nothing_to_save(store, home)) {
        outcome.abandon_save("its container was given up first");
        details.last_exit = Some(0);
    } else if outcome.code.is_none() {
        return None;
    }
    Some(PlacementReport {
        placement,
        replica: attempt.replica,
        epoch: attempt.epoch,
        generation: attempt.generation,
        state: outcome.state(),
        exit_code: outcome.code,
        reason: sanitize(&outcome.reason, MAX_REASON),
        details,
        restarts: attempt.restarts,
        number: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{machine::boot_id, model::AgentId};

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
            default_sync_boot: None,
            has_empty_save: false,
        };
        attempt.write(dir.path()).unwrap();
        let store = StateStore::new(dir.path());
        let result = |container| stored_result(&store, dir.path(), ContainerId(container), PlacementId(1));
        let code = |container| result(container).and_then(|one| one.exit_code);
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
        // By default, such an exit is a result too, so that the job does not run again.
        attempt.default_sync_boot = attempt.sync_boot.take();
        attempt.write(dir.path()).unwrap();
        fs::write(dir.path().join("ending"), "0").unwrap();
        let unsaved = result(1).unwrap();
        assert_eq!(
            (unsaved.state, unsaved.exit_code, unsaved.details.last_exit),
            (AgentState::Failed, None, Some(0))
        );
        // The shim records a timeout like any other stop.
        attempt.outcome = Some(Outcome::new(Some(124), "timed out".into()));
        attempt.write(dir.path()).unwrap();
        assert_eq!(code(1), Some(124));
    }
}
