//! The progress of one placement's saves, and their blocking steps: taking a cut, and syncing it to the local disk.
//!
//! A save is cancelled when its process exits. All progress is therefore kept in the [`Saver`], and blocking work holds its lock. A
//! delta whose outcome is unknown is sent again until the managers answer, because the next one must know its predecessor.

use std::{
    io, mem,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use tokio::sync::Notify;

use super::{clock::ManagerClock, pending::Pending};
use crate::{
    agents::context::RunnerServices,
    files::{
        changes::Check,
        cut::{Cut, Tracker, Urgency, limits::Survey},
        disk::DIR,
        kept::scope::Scope,
        store::marker::Marker,
        sync::Witness,
    },
    model::{AgentSpec, Checkpoint},
    process::shims::Shims,
    save_format::Tree,
};

/// How often an idle replica asks for its latest save, in case it has missed the news of its loss. Managers of 0.4.0 send none.
const ASK_LOSS_EVERY: Duration = Duration::from_secs(600);

/// The rest after a cut is twice as long as the cut, up to this. It leaves most of a processor to a program with large files.
const MAX_REST: Duration = Duration::from_secs(2);

/// The state of one placement's saves.
#[derive(Default)]
pub(crate) struct Saver {
    /// Set until the managers have been told that the directory was restored.
    pub(super) restore: Option<u64>,
    /// When the managers last confirmed that the directory is open.
    pub(super) opened: Option<Instant>,
    /// Set from the news that the latest save is lost until the next save, which then does not wait for `checkpoint.every`.
    pub(super) is_lost: bool,
    /// The latest checkpoint, and whether the next save is a delta on top of it.
    pub(super) base: (Option<Checkpoint>, bool),
    /// The directory's parent, and the changes since `base`.
    pub(super) tracked: Option<(PathBuf, Tracker)>,
    pub(super) pending: Option<Pending>,
    pub(super) clock: ManagerClock,
    /// The directory's parent and its marker, with the time at which they were read.
    pub(super) located: Option<(Instant, PathBuf, Marker)>,
    rests_until: Option<Instant>,
    /// Whether it saves with the settings of the next spec, instead of the placement's own.
    is_carried: bool,
}

/// One attempt to save a directory.
#[derive(Clone)]
pub(crate) struct Attempt {
    pub parent: PathBuf,
    pub marker: Marker,
    /// `None` after the process has exited.
    pub shims: Option<Shims>,
    pub spec: Arc<AgentSpec>,
    pub should_flush: bool,
    /// Whether a task waits for the save.
    pub is_awaited: bool,
}

impl Saver {
    /// For files that were just restored, with the tree if all of them are from an incremental save. Blocks.
    pub(crate) fn restored(
        services: &RunnerServices,
        spec: &AgentSpec,
        parent: &Path,
        (from, tree): (Option<Checkpoint>, Option<Tree>),
        may_go_back: bool,
    ) -> Self {
        // After an error, the first save tries again and reports it.
        let tracked = tree.and_then(|tree| track(services, spec, parent, tree, true).ok());
        Self {
            restore: may_go_back.then(rand::random),
            base: (from, tracked.is_some()),
            tracked,
            ..Self::default()
        }
    }

    /// For the last save of a placement whose files were carried over to the next spec.
    pub(crate) fn for_carried_files() -> Self {
        Self {
            is_carried: true,
            ..Self::default()
        }
    }

    /// For a cached directory whose previous placement has left its tracker.
    pub(crate) fn resumed(save: Checkpoint, parent: PathBuf, mut tracker: Tracker) -> Self {
        // The stamps are from the last save, so this also finds a change that has raised no event since then.
        tracker.scanner.mark_all(Check::Stamp);
        Self {
            restore: Some(rand::random()),
            base: (Some(save), true),
            tracked: Some((parent, tracker)),
            ..Self::default()
        }
    }

    /// Takes the tracker and its directory's parent, if it follows the placement's own spec and its tree equals the returned save.
    pub(crate) fn take_saved(&mut self) -> Option<(Checkpoint, PathBuf, Tracker)> {
        let ((Some(save), true), None, false) = (self.base, &self.pending, self.is_carried) else {
            return None;
        };
        let (parent, mut tracker) = self
            .tracked
            .take_if(|(_, tracker)| !tracker.scanner.draft.has_changes())?;
        // This closes its files. The marker records that they were not flushed.
        mem::take(&mut tracker.scanner.flush);
        Some((save, parent, tracker))
    }

    /// Prepares for the next process in the same directory.
    pub(crate) fn reuse(&mut self, is_same_epoch: bool) {
        self.opened = None;
        self.located = None;
        if !is_same_epoch {
            (self.tracked, self.pending) = (None, None);
        }
    }

    /// Whether it is time to open the directory again.
    pub(crate) fn must_open(&self) -> bool {
        self.opened.is_none_or(|at| at.elapsed() >= ASK_LOSS_EVERY)
    }

    /// Whether an attempt may find anything to save.
    pub(crate) fn is_due(&mut self, shims: &Shims) -> bool {
        let has_rested = self.rests_until.is_none_or(|until| Instant::now() >= until);
        self.pending.is_some()
            || has_rested
                && self
                    .tracked
                    .as_mut()
                    .is_none_or(|(_, tracker)| tracker.is_due(shims))
    }

    /// The time of the oldest write that is known to be in no save.
    pub(crate) fn unsaved_since(&self) -> Option<Instant> {
        self.tracked.as_ref()?.1.unsaved_since()
    }

    /// See [`Tracker::awaits_close`].
    pub(crate) fn awaits_close(&self) -> bool {
        self.tracked
            .as_ref()
            .is_some_and(|(_, tracker)| tracker.awaits_close())
    }

    /// Notified at the first write after a cut.
    pub(crate) fn written(&self) -> Option<Arc<Notify>> {
        self.tracked.as_ref()?.1.scanner.watch.written()
    }

    /// See [`Tracker::witness`].
    pub(crate) fn witness(&self) -> Option<Weak<dyn Witness>> {
        Some(self.tracked.as_ref()?.1.witness())
    }

    /// See [`Tracker::note`].
    pub(crate) fn note(&self) -> Option<String> {
        self.tracked.as_ref()?.1.note()
    }

    /// Adopts the managers' latest checkpoint. If it is an unexpected one, the next attempt compares all files with it.
    pub(super) fn rebase(&mut self, latest: Option<Checkpoint>, takes_delta: bool) {
        // Sending the pending delta again will confirm it.
        let is_pending = self
            .pending
            .as_ref()
            .zip(latest)
            .is_some_and(|(pending, latest)| pending.save == latest.blob);
        // That confirmation would hide that its chain is lost, so the managers are asked again after it.
        self.opened = (takes_delta || !is_pending).then(Instant::now);
        if self.base != (latest, takes_delta) && !is_pending {
            (self.base, self.tracked, self.pending) = ((latest, takes_delta), None, None);
        }
    }

    /// Takes a cut, makes it pending, and syncs its files. Blocks.
    pub(super) fn prepare(&mut self, attempt: &Attempt) -> Result<Cut, String> {
        let Some((_, tracker)) = &mut self.tracked else {
            return Ok(Cut::Deferred);
        };
        // The managers keep a replica with an inherited directory in this container until they get a save.
        let is_forced = attempt.shims.is_none() || attempt.marker.inherited || !self.base.1;
        // They move a project only if its current spec has saved the volumes.
        let has_volumes = tracker.scanner.scope.has_volumes();
        let is_forced = is_forced
            || has_volumes
                && self
                    .base
                    .0
                    .is_none_or(|latest| latest.epoch != attempt.marker.epoch);
        tracker.urgency = match (attempt.spec.is_sync(), attempt.is_awaited) {
            (false, _) => Urgency::Routine,
            (true, false) => Urgency::MayReleaseOutput,
            (true, true) => Urgency::HoldsOutput,
        };
        let (began, cut) = (Instant::now(), tracker.cut(attempt.shims.as_ref(), is_forced));
        self.rests_until = Some(Instant::now() + MAX_REST.min(began.elapsed() * 2));
        if let Ok(Cut::Taken(taken)) = cut {
            let is_urgent = attempt.is_awaited && attempt.shims.is_some();
            let pending = Pending::take(tracker, taken, is_urgent).inspect_err(|_| tracker.scanner.discard());
            self.pending = Some(pending.map_err(unreadable)?);
        }
        // The save after an exit has every write, and a deadline to meet. But a volume is used again without being restored.
        if attempt.shims.is_some() || has_volumes || !tracker.scanner.flush.is_slow() || cut.is_err() {
            self.flush(attempt);
        }
        cut
    }

    /// Syncs the files that were read from the page cache. Otherwise a reboot could bring back files that are older than a save. Blocks.
    pub(super) fn flush(&mut self, attempt: &Attempt) {
        let Some((_, tracker)) = &mut self.tracked else {
            return;
        };
        let flush = mem::take(&mut tracker.scanner.flush);
        let flushed = (attempt.should_flush || tracker.scanner.scope.has_volumes()).then(|| flush.run());
        if flushed.is_none() && !attempt.marker.synced {
            // The marker already makes no claim about the disk.
            return;
        }
        let save = self.pending.as_ref().map(|pending| pending.save.id);
        // A marker that lacks the save only makes the replica start from that save after a reboot.
        let _ = attempt
            .marker
            .record_cut(&attempt.parent, flushed, self.base.0, save);
    }

    /// Gives the pending delta up. Returns a description of the directory's largest files. Blocks.
    pub(super) fn abandon(&mut self) -> String {
        self.pending = None;
        let Some((_, tracker)) = &mut self.tracked else {
            return String::new();
        };
        tracker.scanner.discard();
        Survey::of(&tracker.scanner).largest_files()
    }

    /// Records that the pending delta is saved. Blocks.
    pub(super) fn confirm(&mut self, saved: Checkpoint, attempt: &Attempt, is_last: bool) {
        (self.base, self.pending) = ((Some(saved), true), None);
        self.is_lost &= self.opened.is_none();
        self.tracked.iter_mut().for_each(|(_, tracker)| tracker.commit());
        // With the old marker, the same directory is merely saved again.
        let _ = Marker::record_save(&attempt.parent, saved, is_last);
    }
}

/// Begins to follow the files whose state directory is in `parent`. Blocks.
pub(super) fn track(
    services: &RunnerServices,
    spec: &AgentSpec,
    parent: &Path,
    saved: Tree,
    is_restored: bool,
) -> io::Result<(PathBuf, Tracker)> {
    let scope = Scope::of(spec, parent, |id| services.bundles.path(id))?;
    Ok((
        parent.into(),
        Tracker::new(
            &services.saves.watcher,
            &parent.join(DIR),
            scope,
            saved,
            is_restored,
        ),
    ))
}

pub(super) fn unreadable(error: io::Error) -> String {
    format!("cannot read the copy of its changes: {error}")
}
