//! Downloads an incremental save: the blocks that a directory lacks, or a tar archive into a file.

use std::{
    io::{self, Cursor, Read},
    path::Path,
    time::Duration,
};

use futures::{StreamExt, stream::FuturesOrdered};
use tokio::{
    io::AsyncWriteExt,
    sync::mpsc,
    time::{Instant, sleep},
};

use super::plan::Plan;
use crate::{
    agents::{assignment::Assignment, context::RunnerServices, placement::DesiredPlacement},
    files::{
        kept::{SAVED_FILES, local_checkpoint},
        remote::{
            PAUSES,
            save::{RemoteSave, Replaced},
        },
        status::SaveStatus,
    },
    model::{AgentState, Checkpoint, PlacementId, error_chain, text::byte_size},
    save_format::{Entry, Export, Template, Tree},
};

const TAR_RECORD_BYTES: u64 = 512;

const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// One part is verified while the next is received, and the manager reads the third.
const PARTS_IN_FLIGHT: usize = 3;

/// Writes a save's archive to a new file. Returns whether there was anything to write.
///
/// With `is_plain`, the agent has no saves any more. Of a save with kept files, it gets only the checkpoint of the local API.
pub(crate) async fn to_file(
    services: &RunnerServices,
    placement: PlacementId,
    save: Checkpoint,
    is_plain: bool,
    path: &Path,
) -> io::Result<bool> {
    let (remote, tree) = RemoteSave::open(services, placement, save).await?;
    let own = Path::new(SAVED_FILES).join(local_checkpoint::FILE);
    let own_size = match tree.get(&own) {
        _ if is_plain && tree.entries().next().is_none() => return Ok(false),
        _ if !is_plain || tree.get(SAVED_FILES.as_ref()).is_none() => None,
        Some(entry @ Entry::File(_)) => Some(entry.size()),
        _ => return Ok(false),
    };
    let mut file = tokio::fs::File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .await?;
    let is_wanted = |path: &Path| own_size.is_none() || path == own;
    // The archive of one file is its headers, the padded content, and two empty records.
    let mut skipped = own_size.map_or(0, |size| {
        let archived: usize = Export::of_some(&tree, &is_wanted).map(|part| part.size()).sum();
        archived - (size.next_multiple_of(TAR_RECORD_BYTES) + 2 * TAR_RECORD_BYTES) as usize
    });
    for part in Export::of_some(&tree, &is_wanted) {
        file.write_all(&remote.fill(part).await?[skipped..]).await?;
        skipped = 0;
    }
    file.flush().await?;
    if let Some(size) = own_size {
        file.set_len(size).await?;
    }
    Ok(true)
}

/// The downloaded blocks, as a blocking reader.
pub(crate) struct Parts {
    receiver: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl Parts {
    pub(crate) fn channel() -> (mpsc::Sender<Vec<u8>>, Self) {
        let (sender, receiver) = mpsc::channel(2);
        (
            sender,
            Self {
                receiver,
                current: Cursor::default(),
            },
        )
    }
}

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64 {
            let next = self
                .receiver
                .blocking_recv()
                .ok_or_else(|| io::Error::other(super::REPLACED))?;
            self.current = Cursor::new(next);
        }
        self.current.read(buffer)
    }
}

/// Downloads one save of a placement, and reports the progress.
pub(crate) struct Downloader<'a> {
    pub assignment: &'a Assignment,
    pub status: &'a SaveStatus,
    pub order: &'a DesiredPlacement,
    pub save: Checkpoint,
}

impl<'a> Downloader<'a> {
    /// Opens a save, of which about `bytes` will be downloaded. It retries for as long as it takes. Returns `None` if the save has
    /// been replaced.
    pub(crate) async fn open(&self, bytes: u64) -> Option<(RemoteSave<'a>, Tree)> {
        let mut pauses = PAUSES;
        loop {
            let services = &self.assignment.context.facilities;
            let opened = RemoteSave::open_for(services, self.assignment.id, self.save, bytes).await;
            match opened.map_err(io::Error::downcast) {
                Ok(opened) => return Some(opened),
                Err(Ok(Replaced(latest))) => {
                    self.status.set_latest(latest);
                    return None;
                }
                Err(Err(error)) => self.report_wait(&error),
            }
            sleep(pauses.next_max_delay()).await;
        }
    }

    fn report_wait(&self, error: &io::Error) {
        let reason = format!("waiting for its checkpoint: {}", error_chain(error));
        self.assignment
            .report_step(self.order, AgentState::Starting, reason);
    }

    /// Sends the blocks that a plan lacks, and resumes after an error. It ends early if the receiver has gone, or the save has.
    pub(crate) async fn download(
        &self,
        mut remote: RemoteSave<'a>,
        plan: &Plan,
        parts: mpsc::Sender<Vec<u8>>,
    ) {
        let total = plan.missing_bytes();
        let mut pauses = PAUSES;
        let mut sent = 0;
        while let Err(error) = self
            .download_from(&remote, plan, &parts, (&mut sent, total))
            .await
        {
            // Its permits may be needed to open it again.
            drop(remote);
            if parts.is_closed() {
                return;
            }
            self.report_wait(&error);
            sleep(pauses.next_max_delay()).await;
            let Some((reopened, _)) = self.open(total - sent).await else {
                return;
            };
            remote = reopened;
        }
    }

    async fn download_from(
        &self,
        remote: &RemoteSave<'_>,
        plan: &Plan,
        parts: &mpsc::Sender<Vec<u8>>,
        (sent, total): (&mut u64, u64),
    ) -> io::Result<()> {
        let mut templates: Box<dyn Iterator<Item = _> + Send> = Box::new(Template::of_blocks(plan.missing()));
        let mut skipped = 0;
        while skipped < *sent
            && let Some(part) = templates.next()
        {
            skipped += part.size() as u64;
            tokio::task::yield_now().await;
        }
        let mut filling = FuturesOrdered::new();
        let mut reported = Instant::now();
        loop {
            while filling.len() < PARTS_IN_FLIGHT
                && let Some(part) = templates.next()
            {
                filling.push_back(remote.fill(part));
            }
            let Some(part) = filling.next().await.transpose()? else {
                return Ok(());
            };
            *sent += part.len() as u64;
            parts.send(part).await.map_err(io::Error::other)?;
            if reported.elapsed() >= PROGRESS_EVERY {
                let progress = format!(
                    "restoring its state directory: {} of {}",
                    byte_size(*sent),
                    byte_size(total)
                );
                self.assignment
                    .report_step(self.order, AgentState::Starting, progress);
                reported = Instant::now();
            }
        }
    }
}
