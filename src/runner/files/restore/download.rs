//! Downloads an incremental save as a tar archive: into a new state directory, or into a file.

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
    save_format::{Entry, Export, Tree},
};

const TAR_HEADER_BYTES: usize = 512;

const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// One part is verified while the next is received, and the manager reads the third.
const PARTS_IN_FLIGHT: usize = 3;

/// Chooses the entries of a save by their paths.
pub(crate) type Selection<'a> = &'a (dyn Fn(&Path) -> bool + Sync);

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
    // The archive of one file with a short name is a header, the content and padding.
    let mut skipped = own_size.map_or(0, |_| TAR_HEADER_BYTES);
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

/// The parts of an archive, as a blocking reader.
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
            // Nothing is read after an archive's trailer. An end between two entries would look like a complete archive.
            let next = self
                .receiver
                .blocking_recv()
                .ok_or_else(|| io::Error::other("the save was replaced, or the replica was stopped"))?;
            self.current = Cursor::new(next);
        }
        self.current.read(buffer)
    }
}

/// Downloads the saves of one placement, and reports the progress.
pub(crate) struct Downloader<'a> {
    pub assignment: &'a Assignment,
    pub status: &'a SaveStatus,
}

impl Downloader<'_> {
    /// Sends the parts of a save's archive, and returns its tree. It retries for as long as it takes, and resumes where it stopped.
    ///
    /// Returns `None` if the receiver has gone, or the save has.
    pub(crate) async fn download(
        &self,
        order: &DesiredPlacement,
        save: Checkpoint,
        wanted: Selection<'_>,
        parts: mpsc::Sender<Vec<u8>>,
    ) -> Option<Tree> {
        let (mut pauses, mut sent) = (PAUSES, 0);
        loop {
            match self
                .download_from(order, save, wanted, &parts, &mut sent)
                .await
                .map_err(io::Error::downcast)
            {
                Ok(tree) => return Some(tree),
                Err(Ok(Replaced(latest))) => {
                    self.status.set_latest(latest);
                    return None;
                }
                Err(_) if parts.is_closed() => return None,
                Err(Err(error)) => self.assignment.report_step(
                    order,
                    AgentState::Starting,
                    format!("waiting for its checkpoint: {}", error_chain(&error)),
                ),
            }
            sleep(pauses.next_max_delay()).await;
        }
    }

    async fn download_from(
        &self,
        order: &DesiredPlacement,
        save: Checkpoint,
        wanted: Selection<'_>,
        parts: &mpsc::Sender<Vec<u8>>,
        sent: &mut u64,
    ) -> io::Result<Tree> {
        let (remote, tree) =
            RemoteSave::open(&self.assignment.context.facilities, self.assignment.id, save).await?;
        let (mut templates, mut skipped) = (Export::of_some(&tree, wanted), 0);
        while skipped < *sent
            && let Some(part) = templates.next()
        {
            skipped += part.size() as u64;
            tokio::task::yield_now().await;
        }
        let (mut filling, mut reported) = (FuturesOrdered::new(), Instant::now());
        loop {
            while filling.len() < PARTS_IN_FLIGHT
                && let Some(part) = templates.next()
            {
                filling.push_back(remote.fill(part));
            }
            let Some(part) = filling.next().await.transpose()? else {
                break;
            };
            *sent += part.len() as u64;
            parts.send(part).await.map_err(io::Error::other)?;
            if reported.elapsed() >= PROGRESS_EVERY {
                let progress = format!(
                    "restoring its state directory: {} of {}",
                    byte_size(*sent),
                    byte_size(save.blob.bytes)
                );
                self.assignment.report_step(order, AgentState::Starting, progress);
                reported = Instant::now();
            }
        }
        Ok(tree)
    }
}
