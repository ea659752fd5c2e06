//! Saves the changes of one placement's state directory: takes a cut, syncs it to the local disk, and sends it.
//!
//! A save is cancelled when its process exits. All progress is therefore kept in the [`Saver`], and blocking work holds its lock. A
//! delta whose outcome is unknown is sent again until the managers answer, because the next one must know its predecessor.

use std::{
    io, mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::{Notify, OwnedMutexGuard};

use super::{
    cut::{Cut, Tracker, Urgency},
    limits::Survey,
    pending::Pending,
    remote::{self, RemoteSave},
};
use crate::{
    agents::{
        context::RunnerServices,
        placement::{Actor, DesiredPlacement},
    },
    blocking,
    checkpoints::{marker::Marker, save::SaveError, store::DIR, transfer::hear},
    kept::scope::Scope,
    model::{
        AgentSpec, CallResponse, Checkpoint, RunnerCall, error_chain,
        save::{SaveAge, SaveHeader, SaveLink},
    },
    process::shims::Shims,
    save_format::Tree,
};

/// How often the managers are asked whether they still have the latest save. An idle replica would not notice its loss otherwise.
const ASK_LOSS_EVERY: Duration = Duration::from_secs(600);

/// The rest after a cut is twice as long as the cut, up to this. It leaves most of a processor to a program with large files.
const MAX_REST: Duration = Duration::from_secs(2);

/// The state of one placement's saves.
#[derive(Default)]
pub(crate) struct Saver {
    /// Set until the managers have been told that the directory was restored.
    restore: Option<u64>,
    /// When the managers last confirmed that the directory is open.
    opened: Option<Instant>,
    /// The latest checkpoint, and whether the next save is a delta on top of it.
    base: (Option<Checkpoint>, bool),
    /// The directory's parent, and the changes since `base`.
    tracked: Option<(PathBuf, Tracker)>,
    pending: Option<Pending>,
    rests_until: Option<Instant>,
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

    /// Prepares for the next process in the same directory.
    pub(crate) fn reuse(&mut self, is_same_epoch: bool) {
        self.opened = None;
        if !is_same_epoch {
            (self.tracked, self.pending) = (None, None);
        }
    }

    /// Whether it is time for [`Actor::open_directory`].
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

    /// Notified at the first write after a cut.
    pub(crate) fn written(&self) -> Option<Arc<Notify>> {
        self.tracked.as_ref()?.1.scanner.watch.written()
    }

    /// See [`Tracker::note`].
    pub(crate) fn note(&self) -> Option<&'static str> {
        self.tracked.as_ref()?.1.note()
    }

    /// Adopts the managers' latest checkpoint. If it is an unexpected one, the next attempt compares all files with it.
    fn rebase(&mut self, latest: Option<Checkpoint>, takes_delta: bool) {
        // Sending the pending delta again will confirm it.
        let is_pending = self
            .pending
            .as_ref()
            .zip(latest)
            .is_some_and(|(pending, latest)| pending.save == latest.blob);
        if self.base != (latest, takes_delta) && !is_pending {
            (self.base, self.tracked, self.pending) = ((latest, takes_delta), None, None);
        }
    }

    /// Takes a cut, makes it pending, and syncs its files. Blocks.
    fn prepare(&mut self, attempt: &Attempt) -> Result<Cut, String> {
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
            let pending = Pending::take(tracker, taken).inspect_err(|_| tracker.scanner.discard());
            self.pending = Some(pending.map_err(unreadable)?);
        }
        // The save after an exit has every write, and a deadline to meet. But a volume is used again without being restored.
        if attempt.shims.is_some() || has_volumes || !tracker.scanner.flush.is_slow() || cut.is_err() {
            self.flush(attempt);
        }
        cut
    }

    /// Syncs the files that were read from the page cache. Otherwise a reboot could bring back files that are older than a save. Blocks.
    fn flush(&mut self, attempt: &Attempt) {
        let Some((_, tracker)) = &mut self.tracked else {
            return;
        };
        let flush = mem::take(&mut tracker.scanner.flush);
        let flushed = (attempt.should_flush || tracker.scanner.scope.has_volumes()).then(|| flush.run());
        let save = self.pending.as_ref().map(|pending| pending.save.id);
        // A marker that lacks the save only makes the replica start from that save after a reboot.
        let _ = attempt
            .marker
            .record_cut(&attempt.parent, flushed, self.base.0, save);
    }

    /// Gives the pending delta up. Returns a description of the directory's largest files. Blocks.
    fn abandon(&mut self) -> String {
        self.pending = None;
        let Some((_, tracker)) = &mut self.tracked else {
            return String::new();
        };
        tracker.scanner.discard();
        Survey::of(&tracker.scanner).largest_files()
    }

    /// Records that the pending delta is saved. Blocks.
    fn confirm(&mut self, saved: Checkpoint, attempt: &Attempt, is_last: bool) {
        (self.base, self.pending) = ((Some(saved), true), None);
        self.tracked.iter_mut().for_each(|(_, tracker)| tracker.commit());
        // With the old marker, the same directory is merely saved again.
        let _ = Marker::record_save(&attempt.parent, saved, is_last);
    }
}

/// Begins to follow the files whose state directory is in `parent`. Blocks.
fn track(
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

fn unreadable(error: io::Error) -> String {
    format!("cannot read the copy of its changes: {error}")
}

type Locked = OwnedMutexGuard<Saver>;

async fn with_lock<T: Send + 'static>(
    mut saver: Locked,
    work: impl FnOnce(&mut Saver) -> T + Send + 'static,
) -> (T, Locked) {
    blocking(move || (work(&mut saver), saver)).await
}

impl Actor {
    /// Tells the managers that a process may write to the directory, and learns their latest checkpoint.
    pub(crate) async fn open_directory(
        &self,
        saver: &mut Saver,
        order: &DesiredPlacement,
    ) -> Result<(), SaveError> {
        let uplink = &self.context.facilities.uplink;
        let call = RunnerCall::OpenDirectory {
            placement: self.id,
            epoch: order.epoch,
            restore: saver.restore,
        };
        let (mut stream, _place) = uplink.call(&call).await.map_err(SaveError::temporary)?;
        let (latest, takes_delta) = match hear(&mut stream).await? {
            CallResponse::Opened { latest, takes_delta } => (latest, takes_delta),
            other => return Err(other.into()),
        };
        self.checkpoint.set_latest(latest);
        saver.rebase(latest, takes_delta);
        saver.restore = None;
        saver.opened = Some(Instant::now());
        Ok(())
    }

    /// Saves the changes of an open directory. Returns false if that has to wait, because it needs a pause.
    pub(crate) async fn save_changes(&self, mut saver: Locked, attempt: Attempt) -> Result<bool, SaveError> {
        if saver.pending.is_some() {
            saver = self.send_pending(saver, attempt.clone(), false).await?;
        }
        if saver
            .tracked
            .as_ref()
            .is_none_or(|(parent, _)| *parent != attempt.parent)
        {
            saver = self.track(saver, attempt.clone()).await?;
        }
        let services = &self.context.facilities.saves;
        let mut turn = match attempt.shims {
            Some(_) => services.turns.acquire().await.ok(),
            // The save after an exit has a deadline, and no later writes to wait for.
            None => None,
        };
        let (reading, copy) = (services.cuts.acquire().await, attempt.clone());
        let (cut, saver) = with_lock(saver, move |saver| saver.prepare(&copy)).await;
        drop(reading);
        turn.take_if(|_| {
            saver
                .pending
                .as_ref()
                .is_some_and(|pending| pending.batched.is_none())
        });
        let (cut, is_last) = (cut.map_err(SaveError::permanent)?, attempt.shims.is_none());
        let lock = OwnedMutexGuard::mutex(&saver).clone();
        let sent = self.send_pending(saver, attempt.clone(), is_last).await.map(drop);
        if is_last && sent.is_err() {
            // The disk may have the only copy.
            with_lock(lock.lock_owned().await, move |saver| saver.flush(&attempt)).await;
        }
        sent.map(|()| cut != Cut::Deferred)
    }

    /// Begins to follow a directory that was not just restored.
    async fn track(&self, mut saver: Locked, attempt: Attempt) -> Result<Locked, SaveError> {
        let (services, mut tree) = (self.context.facilities.clone(), Tree::default());
        if let (Some(latest), true) = saver.base {
            match RemoteSave::open_for(&services, self.id, latest, 0).await {
                Ok((_, saved)) => tree = saved,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => saver.base.1 = false,
                Err(error) => {
                    // The save may have been replaced, or be recorded as lost by the next attempt.
                    saver.opened = None;
                    return Err(SaveError::temporary(error_chain(&error)));
                }
            }
        }
        let Attempt { spec, parent, .. } = attempt;
        let (tracked, mut saver) =
            with_lock(saver, move |_| track(&services, &spec, &parent, tree, false)).await;
        saver.tracked = Some(tracked.map_err(|error| SaveError::permanent(error.to_string()))?);
        Ok(saver)
    }

    async fn send_pending(
        &self,
        mut saver: Locked,
        attempt: Attempt,
        is_last: bool,
    ) -> Result<Locked, SaveError> {
        let Some(pending) = &saver.pending else {
            return Ok(saver);
        };
        let (after, is_full) = (saver.base.0.map(|latest| latest.version), !saver.base.1);
        let age = || SaveAge {
            content: pending.taken.elapsed(),
            oldest_write: pending.oldest_write.elapsed(),
        };
        let header = SaveHeader {
            placement: self.id,
            epoch: attempt.marker.epoch,
            link: SaveLink {
                save: pending.save,
                after,
                is_full,
                is_last,
                is_blank: pending.is_blank,
            },
            batched: pending.batched,
            missed: pending.missed,
        };
        match remote::send(
            &self.context.facilities,
            &pending.delta,
            &pending.chunks,
            header,
            age,
        )
        .await
        {
            Ok(CallResponse::Saved(saved)) => {
                self.checkpoint.set_latest(Some(saved));
                Ok(
                    with_lock(saver, move |saver| saver.confirm(saved, &attempt, is_last))
                        .await
                        .1,
                )
            }
            Ok(CallResponse::Opened { .. }) => {
                (saver.opened, saver.tracked, saver.pending) = (None, None, None);
                Err(SaveError::temporary(
                    "the latest checkpoint has changed, or is damaged".into(),
                ))
            }
            // The user may make room by deleting some of the files in this delta.
            Ok(CallResponse::Quota(why)) => {
                let (largest, _) = with_lock(saver, Saver::abandon).await;
                Err(SaveError::permanent(format!("{why}; {largest}")))
            }
            Ok(other) => Err(other.into()),
            Err(error) => {
                with_lock(saver, Saver::abandon).await;
                Err(SaveError::permanent(unreadable(error)))
            }
        }
    }
}
