//! The checkpoint of one placement: the file that `QUORATE_CHECKPOINT` names, and the saving of the next one.
//!
//! The file is the latest checkpoint that the managers have acknowledged, and is absent while the replica has none. Its hash is
//! verified before each start, so it need not be synced or trusted. Incremental saves do not replace it.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt, lchown},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use tokio::{
    fs::File,
    sync::{Mutex as Turn, watch},
    time::{Instant, sleep},
};

use super::{download, spool::spool, transfer};
use crate::{
    agents::{context::RunnerServices, placement::DesiredPlacement},
    backoff::Backoff,
    blocking,
    http::{Code, Problem},
    isolation::account::Account,
    model::{
        Blob, CallResponse, Checkpoint, PlacementId, Precondition, ReplicaId, Revision, RunnerCall, digest,
    },
    saves::{remote::Replaced, saver::Saver},
    sync::Barrier,
};

/// The file, in the placement's directory.
pub(crate) const FILE: &str = "checkpoint";
/// What the agent has sent, until it is acknowledged.
const SENT: &str = "checkpoint.sent";
/// What has come of one that is fetched.
const FETCHED: &str = "checkpoint.fetched";

/// For how long a checkpoint is sent again. An election and another session fit in well.
pub(crate) const SAVED_WITHIN: Duration = Duration::from_secs(30);

/// The pauses between attempts.
pub(crate) const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

pub(crate) fn unexpected_version(current: Option<Revision>) -> Problem {
    let detail = "the latest checkpoint is not the expected one: fetch it with `GET /v1/checkpoint`";
    Problem::new(Code::PreconditionFailed, detail).with("current_version", current)
}

pub(crate) fn outcome_unknown(why: &str) -> Problem {
    let detail = format!("the checkpoint may or may not have been saved: {why}");
    Problem::new(Code::OutcomeUnknown, detail)
}

#[derive(Debug, Default)]
struct Known {
    /// The epoch and the checkpoint of the last order that was looked at.
    told: (Revision, Option<Checkpoint>),
    latest: Option<Checkpoint>,
    /// A save of formerly kept files without a checkpoint of the local API. To the program, it does not exist.
    hidden: Option<Checkpoint>,
    owner: Option<Account>,
    /// Why saves of the state directory cost more than usual.
    note: Option<&'static str>,
}

/// See the module.
pub(crate) struct CheckpointFile {
    placement: PlacementId,
    replica: ReplicaId,
    facilities: Arc<RunnerServices>,
    orders: watch::Receiver<DesiredPlacement>,
    known: Mutex<Known>,
    /// One transfer at a time. It holds the blob of which a part was fetched.
    pub turn: Turn<Option<Blob>>,
    /// Why the last save of the state directory failed, as a clause of the replica's reason.
    pub unsaved: watch::Sender<Option<String>>,
    pub saver: Arc<Turn<Saver>>,
    barrier: Mutex<Arc<Barrier>>,
}

impl CheckpointFile {
    pub(crate) fn new(
        placement: PlacementId,
        replica: ReplicaId,
        facilities: Arc<RunnerServices>,
        orders: watch::Receiver<DesiredPlacement>,
    ) -> Self {
        let unsaved = watch::Sender::default();
        Self {
            placement,
            replica,
            facilities,
            orders,
            known: Mutex::default(),
            turn: Turn::default(),
            barrier: Mutex::new(Barrier::new(unsaved.clone())),
            unsaved,
            saver: Arc::default(),
        }
    }

    /// The barrier of the current process, or of the last one.
    pub(crate) fn barrier(&self) -> Arc<Barrier> {
        self.barrier
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Replaces the barrier before the directory is prepared for another process.
    pub(super) fn renew_barrier(&self) {
        let mut barrier = self.barrier.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *barrier, Barrier::new(self.unsaved.clone())).close();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.facilities.dirs.home(self.placement).join(name)
    }

    /// What is known, with the latest order taken in. Within an epoch an order may be older than this runner's own writes.
    fn known(&self) -> MutexGuard<'_, Known> {
        let told = {
            let order = self.orders.borrow();
            (order.epoch, order.checkpoint)
        };
        // Nothing panics while it is held.
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let version = |one: Option<Checkpoint>| one.map(|one| one.version);
        if told != known.told && (told.0 != known.told.0 || version(told.1) > version(known.latest)) {
            known.latest = told.1;
        }
        known.told = told;
        known
    }

    /// The replica's latest checkpoint, as far as this runner knows.
    pub(crate) fn latest(&self) -> Option<Checkpoint> {
        self.known().latest
    }

    /// The latest checkpoint, as the program sees it.
    fn visible(&self) -> Option<Checkpoint> {
        let known = self.known();
        known.latest.filter(|_| known.latest != known.hidden)
    }

    pub(crate) fn set_latest(&self, latest: Option<Checkpoint>) {
        self.known().latest = latest;
    }

    pub(crate) fn owner(&self) -> Option<Account> {
        self.known().owner
    }

    /// The replica's kept files, if the local API's checkpoint is one of them.
    pub(crate) fn kept_files(&self) -> Option<PathBuf> {
        let spec = self.orders.borrow().spec.clone();
        (spec.keeps_files() && !spec.has_state_dir()).then(|| self.facilities.state.files(self.replica))
    }

    /// The clauses about the state directory in the replica's reason. A failure must come last.
    pub(crate) fn words(&self) -> impl Iterator<Item = String> + use<> {
        let note = self.known().note.map(str::to_owned);
        note.into_iter().chain(self.unsaved.borrow().clone())
    }

    pub(super) fn set_note(&self, note: Option<&'static str>) {
        if std::mem::replace(&mut self.known().note, note) != note {
            self.unsaved.send_modify(|_| {});
        }
    }

    /// Whether the latest checkpoint goes straight into the state directory, without the file.
    fn is_streamed(&self) -> bool {
        self.latest().is_some_and(|latest| latest.incremental) && self.orders.borrow().spec.has_saves()
    }

    /// As [`Self::provide`], if a process needs the file to start.
    pub(crate) async fn provide_for_start(&self) -> Result<(), String> {
        match self.is_streamed() {
            true => self.clear(FILE).await,
            false => self.provide().await.map(drop),
        }
    }

    /// Lets this user read the file, now and whenever it is replaced.
    pub(crate) async fn give_to(&self, owner: Option<Account>) -> io::Result<()> {
        self.known().owner = owner;
        match self.visible().is_some() && !self.is_streamed() {
            true => self.put_in_place(FILE).await,
            false => Ok(()),
        }
    }

    pub(super) async fn put_in_place(&self, from: &str) -> io::Result<()> {
        let (from, to, owner) = (self.path(from), self.path(FILE), self.known().owner);
        blocking(move || {
            fs::set_permissions(&from, Permissions::from_mode(0o400))?;
            lchown(&from, owner.map(|one| one.user), owner.map(|one| one.group))?;
            fs::rename(from, to)
        })
        .await
    }

    /// Makes the file be the latest checkpoint, and gives that one, opened.
    ///
    /// # Errors
    /// Why it can't be had now.
    pub(crate) async fn provide(&self) -> Result<Option<(Checkpoint, File)>, String> {
        let mut fetched = self.turn.lock().await;
        loop {
            let Some(latest) = self.visible() else {
                return self.clear(FILE).await.map(|()| None);
            };
            if !self.holds(FILE, latest.blob).await {
                match self.fetch(latest, &mut fetched).await {
                    // The one that was asked for is not kept any more.
                    Err(CallResponse::Latest(other)) if other != Some(latest) => {
                        self.known().latest = other;
                        continue;
                    }
                    Err(CallResponse::Failed(why) | CallResponse::Fenced(why)) => return Err(why),
                    Err(_) => return Err("unexpected response from the manager".into()),
                    Ok(()) if self.visible().is_none() => continue,
                    // The fetch has verified the file.
                    Ok(()) => {}
                }
            }
            let file = File::open(self.path(FILE))
                .await
                .map_err(|error| error.to_string())?;
            // The cutover may have come meanwhile, with a later one.
            if self.latest() == Some(latest) || self.is_streamed() {
                return Ok(Some((latest, file)));
            }
        }
    }

    async fn holds(&self, name: &str, blob: Blob) -> bool {
        let path = self.path(name);
        let found = blocking(move || digest::of(io::Read::take(fs::File::open(path)?, blob.bytes + 1))).await;
        found.is_ok_and(|found| found == blob)
    }

    async fn clear(&self, name: &str) -> Result<(), String> {
        match tokio::fs::remove_file(self.path(name)).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    async fn fetch(&self, checkpoint: Checkpoint, fetched: &mut Option<Blob>) -> Result<(), CallResponse> {
        let failed = |error: io::Error| CallResponse::Failed(error.to_string());
        if *fetched != Some(checkpoint.blob) || checkpoint.incremental {
            let home = self.facilities.dirs.home(self.placement);
            let made = blocking(move || fs::DirBuilder::new().recursive(true).mode(0o700).create(home));
            made.await.map_err(failed)?;
            self.clear(FETCHED).await.map_err(CallResponse::Failed)?;
            *fetched = Some(checkpoint.blob);
        }
        if checkpoint.incremental {
            let (path, is_plain) = (self.path(FETCHED), !self.orders.borrow().spec.has_saves());
            let downloaded = Box::pin(download::to_file(
                &self.facilities,
                self.placement,
                checkpoint,
                is_plain,
                &path,
            ))
            .await;
            let exists = downloaded.map_err(|error| {
                error
                    .downcast()
                    .map_or_else(failed, |Replaced(latest)| CallResponse::Latest(latest))
            })?;
            if !exists {
                self.known().hidden = Some(checkpoint);
                return Ok(());
            }
            return self.put_in_place(FETCHED).await.map_err(failed);
        }
        transfer::fetch(
            &self.facilities.uplink,
            self.placement,
            checkpoint,
            &self.path(FETCHED),
        )
        .await?;
        *fetched = None;
        if !self.holds(FETCHED, checkpoint.blob).await {
            return Err(CallResponse::Failed(
                "the downloaded checkpoint is corrupt".into(),
            ));
        }
        self.put_in_place(FETCHED).await.map_err(failed)
    }

    /// Saves what a process of this epoch sends, if the latest checkpoint is as it expects. A repeat of the save that
    /// made the latest checkpoint succeeds too, because its first answer may have been lost.
    ///
    /// # Errors
    /// What the agent is answered.
    pub(crate) async fn save<E>(
        &self,
        epoch: Revision,
        condition: &Precondition,
        body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<Revision, Problem> {
        let _turn = self.turn.lock().await;
        let blob = spool(&self.path(SENT), body).await?;
        match self.kept_files() {
            Some(files) => {
                self.save_as_file(files, self.path(SENT), blob, condition.clone())
                    .await
            }
            None => Ok(self.commit(epoch, condition, blob).await?.version),
        }
    }

    /// Sends the spooled file to the managers. The caller holds the turn.
    async fn commit(
        &self,
        epoch: Revision,
        condition: &Precondition,
        blob: Blob,
    ) -> Result<Checkpoint, Problem> {
        let (began, mut pauses, path) = (Instant::now(), PAUSES, self.path(SENT));
        let mut in_doubt = false;
        let saved = loop {
            let latest = self.known().latest;
            let after = latest.map(|latest| latest.version);
            let current = after.filter(|_| latest != self.known().hidden);
            if !condition.holds(current) {
                if let Some(own) = latest.filter(|one| (one.blob, one.epoch) == (blob, epoch)) {
                    break own;
                }
                if in_doubt && latest.is_some_and(|one| one.epoch > epoch) {
                    return Err(outcome_unknown("a later epoch has saved another checkpoint"));
                }
                return Err(unexpected_version(current));
            }
            let call = RunnerCall::PutCheckpoint {
                placement: self.placement,
                epoch,
                blob,
                after,
            };
            let (answer, may_be_saved) = transfer::send(&self.facilities.uplink, &call, &path).await;
            in_doubt |= may_be_saved;
            let why = match answer {
                CallResponse::Saved(saved) => {
                    self.known().latest = Some(saved);
                    break saved;
                }
                CallResponse::Fenced(why) | CallResponse::Quota(why) if in_doubt => {
                    return Err(outcome_unknown(&why));
                }
                CallResponse::Fenced(why) => return Err(Problem::new(Code::Fenced, why)),
                CallResponse::Quota(why) => return Err(Problem::new(Code::QuotaExceeded, why)),
                // An earlier write has taken effect, of which no answer came.
                CallResponse::Latest(latest) => {
                    self.known().latest = latest;
                    "the latest checkpoint has changed".into()
                }
                CallResponse::Failed(why) => why,
                _ => "unexpected response from the manager".into(),
            };
            if began.elapsed() >= SAVED_WITHIN {
                return Err(outcome_unknown(&format!("{why}; send it again")));
            }
            sleep(pauses.pause()).await;
        };
        // If this fails, the next start fetches it.
        let _ = self.put_in_place(SENT).await;
        Ok(saved)
    }
}
