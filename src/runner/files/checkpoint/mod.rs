//! The checkpoint of one placement: the file that `QUORATE_CHECKPOINT` names, and the saving of the next one.
//!
//! The file is the latest checkpoint that the managers have acknowledged, and is absent while the replica has none. Its hash is
//! verified before each start, so it need not be synced or trusted. Incremental saves do not replace it.

mod spool;

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt, lchown},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::Stream;
use tokio::{
    fs::File,
    sync::{Mutex as Turn, watch},
    time::{Instant, sleep, timeout},
};

use self::spool::spool;
use crate::{
    agents::{assignment::Assignment, context::RunnerServices, placement::DesiredPlacement},
    blocking,
    connection::reason::not_saved,
    files::{
        kept::local_checkpoint,
        remote::{PAUSES, save::Replaced, transfer},
        restore::download,
        send::saver::Saver,
        status::SaveStatus,
        store::CHECKPOINT_FILE,
    },
    http::{Code, Problem},
    isolation::account::Account,
    model::{
        Blob, CallResponse, Checkpoint, PlacementId, Precondition, ReplicaId, Revision, RunnerCall, digest,
    },
};

/// What the agent has sent, until it is acknowledged.
const SENT: &str = "checkpoint.sent";
/// What has come of one that is fetched.
const FETCHED: &str = "checkpoint.fetched";

/// For how long a checkpoint is sent again. An election and another session fit in well.
const SAVED_WITHIN: Duration = Duration::from_secs(30);

fn unexpected_version(current: Option<Revision>) -> Problem {
    let detail = "the latest checkpoint is not the expected one: fetch it with `GET /v1/checkpoint`";
    Problem::new(Code::PreconditionFailed, detail).with("current_version", current)
}

fn outcome_unknown(why: &str) -> Problem {
    let detail = format!("the checkpoint may or may not have been saved: {why}");
    Problem::new(Code::OutcomeUnknown, detail)
}

/// See the module.
pub(crate) struct CheckpointFile {
    placement: PlacementId,
    replica: ReplicaId,
    facilities: Arc<RunnerServices>,
    orders: watch::Receiver<DesiredPlacement>,
    status: Arc<SaveStatus>,
    saver: Arc<Turn<Saver>>,
    /// One transfer at a time. It holds the blob of which a part was fetched.
    turn: Turn<Option<Blob>>,
}

impl CheckpointFile {
    pub(crate) fn new(assignment: &Assignment, status: Arc<SaveStatus>, saver: Arc<Turn<Saver>>) -> Self {
        Self {
            placement: assignment.id,
            replica: assignment.replica,
            facilities: assignment.context.facilities.clone(),
            orders: assignment.orders.clone(),
            status,
            saver,
            turn: Turn::default(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.facilities.dirs.home(self.placement).join(name)
    }

    /// The replica's kept files, if the local API's checkpoint is one of them.
    fn kept_files(&self) -> Option<PathBuf> {
        let spec = self.orders.borrow().spec.clone();
        (spec.keeps_files() && !spec.has_state_dir()).then(|| self.facilities.state.files(self.replica))
    }

    /// Whether the latest checkpoint goes straight into the state directory, without the file.
    fn is_streamed(&self) -> bool {
        self.status.latest().is_some_and(|latest| latest.incremental) && self.orders.borrow().spec.has_saves()
    }

    /// As [`Self::provide`], if a process needs the file to start.
    pub(crate) async fn provide_for_start(&self) -> Result<(), String> {
        match self.is_streamed() {
            true => self.clear(CHECKPOINT_FILE).await,
            false => self.provide().await.map(drop),
        }
    }

    /// Lets this user read the file, now and whenever it is replaced.
    pub(crate) async fn give_to(&self, owner: Option<Account>) -> io::Result<()> {
        self.status.set_owner(owner);
        match self.status.visible().is_some() && !self.is_streamed() {
            true => self.put_in_place(CHECKPOINT_FILE).await,
            false => Ok(()),
        }
    }

    pub(crate) async fn put_in_place(&self, from: &str) -> io::Result<()> {
        let (from, to, owner) = (self.path(from), self.path(CHECKPOINT_FILE), self.status.owner());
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
            let Some(latest) = self.status.visible() else {
                return self.clear(CHECKPOINT_FILE).await.map(|()| None);
            };
            if !self.holds(CHECKPOINT_FILE, latest.blob).await {
                match self.fetch(latest, &mut fetched).await {
                    // The one that was asked for is not kept any more.
                    Err(CallResponse::Latest(other)) if other != Some(latest) => {
                        self.status.set_latest(other);
                        continue;
                    }
                    Err(CallResponse::Failed(why) | CallResponse::Fenced(why)) => return Err(why),
                    Err(_) => return Err("unexpected response from the manager".into()),
                    Ok(()) if self.status.visible().is_none() => continue,
                    // The fetch has verified the file.
                    Ok(()) => {}
                }
            }
            let file = File::open(self.path(CHECKPOINT_FILE))
                .await
                .map_err(|error| error.to_string())?;
            // The cutover may have come meanwhile, with a later one.
            if self.status.latest() == Some(latest) || self.is_streamed() {
                return Ok(Some((latest, file)));
            }
        }
    }

    /// The version, the content and the size of the checkpoint that the local API returns.
    pub(crate) async fn read(&self) -> Result<Option<(Revision, File, u64)>, String> {
        let Some(files) = self.kept_files() else {
            let Some((latest, file)) = self.provide().await? else {
                return Ok(None);
            };
            let size = file.metadata().await.map_err(|error| error.to_string())?.len();
            return Ok(Some((latest.version, file, size)));
        };
        let _turn = self.turn.lock().await;
        let sized =
            |(version, file): (_, fs::File)| file.metadata().map(|found| (version, file.into(), found.len()));
        blocking(move || local_checkpoint::open(&files)?.map(sized).transpose())
            .await
            .map_err(|error| error.to_string())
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
                self.status.hide(checkpoint);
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
            let latest = self.status.latest();
            let after = latest.map(|latest| latest.version);
            let current = after.filter(|_| latest != self.status.hidden());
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
                    self.status.set_latest(Some(saved));
                    break saved;
                }
                CallResponse::Fenced(why) | CallResponse::Quota(why) if in_doubt => {
                    return Err(outcome_unknown(&why));
                }
                CallResponse::Fenced(why) => return Err(Problem::new(Code::Fenced, why)),
                CallResponse::Quota(why) => return Err(Problem::new(Code::QuotaExceeded, why)),
                // An earlier write has taken effect, of which no answer came.
                CallResponse::Latest(latest) => {
                    self.status.set_latest(latest);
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

    /// Stores the file `sent` as the checkpoint, and returns its version once a save has it. The caller holds the turn.
    async fn save_as_file(
        &self,
        files: PathBuf,
        sent: PathBuf,
        blob: Blob,
        condition: Precondition,
    ) -> Result<Revision, Problem> {
        let saved = async {
            // No cut may fall between the two files.
            let saver = self.saver.clone().lock_owned().await;
            let floor = self.status.latest().map(|latest| latest.version);
            let owner = self.status.owner();
            let (version, written) = blocking(move || {
                let (_saver, failed) = (saver, |error: io::Error| outcome_unknown(&error.to_string()));
                let (current, file) = local_checkpoint::open(&files).map_err(failed)?.unzip();
                let version = match current {
                    _ if condition.holds(current) => {
                        let version = current.max(floor).unwrap_or(0).saturating_add(1);
                        local_checkpoint::store(&files, &sent, version, owner)
                            .map(|()| version)
                            .map_err(failed)?
                    }
                    // The response to the same request may have been lost.
                    Some(own)
                        if file.is_some_and(|file| digest::of(file).is_ok_and(|found| found == blob)) =>
                    {
                        own
                    }
                    _ => return Err(unexpected_version(current)),
                };
                Ok((version, Instant::now()))
            })
            .await?;
            let saved = self.status.barrier().wait(written).await;
            saved.map(|()| version).map_err(|why| outcome_unknown(&why))
        };
        timeout(SAVED_WITHIN, saved).await.unwrap_or_else(|_| {
            let why = self.status.unsaved.borrow().as_deref().map(not_saved);
            Err(outcome_unknown(
                why.as_deref()
                    .unwrap_or("its files were not saved in time; send it again"),
            ))
        })
    }
}
