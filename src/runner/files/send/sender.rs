//! One attempt to save a directory: opens it on the managers, takes a cut, and sends the delta.

use std::{io, sync::Arc};

use tokio::sync::OwnedMutexGuard;

use super::{
    SaveError,
    saver::{Attempt, Saver, track, unreadable},
    upload,
};
use crate::{
    agents::{assignment::Assignment, placement::DesiredPlacement},
    blocking,
    files::{
        cut::Cut,
        remote::{save::RemoteSave, transfer::hear},
        status::SaveStatus,
    },
    model::{
        CallResponse, RunnerCall, error_chain,
        save::{SaveHeader, SaveLink},
    },
    save_format::Tree,
};

type Locked = OwnedMutexGuard<Saver>;

async fn with_lock<T: Send + 'static>(
    mut saver: Locked,
    work: impl FnOnce(&mut Saver) -> T + Send + 'static,
) -> (T, Locked) {
    blocking(move || (work(&mut saver), saver)).await
}

/// Makes the calls that save one placement's directory.
#[derive(Clone)]
pub(crate) struct Sender {
    pub assignment: Arc<Assignment>,
    pub status: Arc<SaveStatus>,
}

impl Sender {
    /// Tells the managers that a process may write to the directory, and learns their latest checkpoint.
    pub(crate) async fn open_directory(
        &self,
        saver: &mut Saver,
        order: &DesiredPlacement,
    ) -> Result<(), SaveError> {
        let uplink = &self.assignment.context.facilities.uplink;
        let call = RunnerCall::OpenDirectory {
            placement: self.assignment.id,
            epoch: order.epoch,
            restore: saver.restore,
        };
        let (mut stream, _place) = uplink.call(&call).await.map_err(SaveError::temporary)?;
        let (latest, takes_delta) = match hear(&mut stream).await? {
            CallResponse::Opened { latest, takes_delta } => (latest, takes_delta),
            other => return Err(other.into()),
        };
        self.status.set_latest(latest);
        saver.rebase(latest, takes_delta);
        saver.restore = None;
        Ok(())
    }

    /// Saves the changes of an open directory. Returns false if the cut was deferred.
    ///
    /// `on_commit` is called as soon as the managers have a new cut, before this runner has recorded that.
    pub(crate) async fn save_changes(
        &self,
        mut saver: Locked,
        attempt: Attempt,
        on_commit: &(dyn Fn() + Sync),
    ) -> Result<bool, SaveError> {
        if saver.pending.is_some() {
            saver = self.send_pending(saver, attempt.clone(), false, &|| {}).await?;
        }
        if saver
            .tracked
            .as_ref()
            .is_none_or(|(parent, _)| *parent != attempt.parent)
        {
            saver = self.track(saver, attempt.clone()).await?;
        }
        let services = &self.assignment.context.facilities.saves;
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
        let sent = self
            .send_pending(saver, attempt.clone(), is_last, on_commit)
            .await
            .map(drop);
        if is_last && sent.is_err() {
            // The disk may have the only copy.
            with_lock(lock.lock_owned().await, move |saver| saver.flush(&attempt)).await;
        }
        sent.map(|()| cut != Cut::Deferred)
    }

    /// Begins to follow a directory that was not just restored.
    async fn track(&self, mut saver: Locked, attempt: Attempt) -> Result<Locked, SaveError> {
        let (services, mut tree) = (self.assignment.context.facilities.clone(), Tree::default());
        if let (Some(latest), true) = saver.base {
            match RemoteSave::open_for(&services, self.assignment.id, latest, 0).await {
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
        on_commit: &(dyn Fn() + Sync),
    ) -> Result<Locked, SaveError> {
        let Some(pending) = &saver.pending else {
            return Ok(saver);
        };
        let (after, is_full) = (saver.base.0.map(|latest| latest.version), !saver.base.1);
        let taken = pending.taken;
        let header = SaveHeader {
            placement: self.assignment.id,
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
        let services = &self.assignment.context.facilities;
        match upload::send(services, pending, header, saver.clock.estimate(taken)).await {
            Ok(CallResponse::Saved(saved)) => {
                self.status.set_latest(Some(saved));
                saver.clock.record(taken, saved.at);
                on_commit();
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
