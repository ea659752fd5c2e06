//! Streams a cluster's keys, state and blobs at one revision, unencrypted, in the format of `security::backup`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufWriter, Write},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::StreamExt;
use tokio::{runtime::Handle, sync::mpsc};
use tokio_util::io::ReaderStream;
use zeroize::Zeroizing;

use crate::{
    backup_store::Content,
    blobs::{Blobs, PART},
    consensus::Consensus,
    model::error_chain,
    security::{
        Fingerprint, Keyring,
        backup::{MAGIC, Manifest, MissingBlob, Piece},
    },
    state::State,
    task::{run_blocking, spawn_boxed},
};

/// The reader of a snapshot. Each kind of caller can have one at a time.
#[derive(Debug, Clone, Copy)]
pub enum Caller {
    Client,
    Scheduler,
}

impl Caller {
    /// How long the caller may take to accept the next piece. Meanwhile, the snapshot's blobs are not collected.
    fn patience(self) -> Duration {
        match self {
            Self::Client => Duration::from_secs(60),
            // Its own requests time out earlier.
            Self::Scheduler => Duration::from_secs(24 * 3600),
        }
    }
}

/// Why a manager cannot take a snapshot at the moment.
#[derive(Debug, thiserror::Error)]
pub enum Busy {
    #[error("this manager is sending another snapshot")]
    Sending,
    #[error("this manager has not received the keys of the new CA yet")]
    NoKeys,
}

/// The parts of a manager that a snapshot is read from.
#[derive(Clone, Copy)]
pub struct Snapshots<'a> {
    pub consensus: &'a Consensus,
    pub keyring: &'a Keyring,
    pub blobs: &'a Arc<Blobs>,
}

impl Snapshots<'_> {
    /// Takes a snapshot of `state`. Its blobs are kept until it has been streamed or dropped.
    pub fn take(self, state: &State, caller: Caller) -> Result<Snapshot, Busy> {
        let state = match caller {
            Caller::Client => self.blobs.spare(state),
            Caller::Scheduler => self.blobs.spare_for_schedule(state),
        };
        let state = state.ok_or(Busy::Sending)?;
        let signing = state.authority().cas.last();
        if signing.is_some_and(|ca| {
            self.keyring
                .share(Fingerprint::from_bytes(ca.fingerprint))
                .is_none()
        }) {
            return Err(Busy::NoKeys);
        }
        Ok(Snapshot {
            keys: self.keyring.export(),
            consensus: self.consensus.clone(),
            blobs: self.blobs.clone(),
            patience: caller.patience(),
            state,
        })
    }
}

/// A snapshot that has not been read yet.
pub struct Snapshot {
    state: Arc<State>,
    keys: Zeroizing<String>,
    consensus: Consensus,
    blobs: Arc<Blobs>,
    patience: Duration,
}

impl Content for Snapshot {
    fn bytes(&self) -> u64 {
        self.state.blob_bytes() + self.state.bytes()
    }

    fn stream(self) -> mpsc::Receiver<Bytes> {
        let (sender, receiver) = mpsc::channel(4);
        let out = Pieces(sender, self.patience);
        spawn_boxed(async move {
            if let Err(error) = self.write(&out).await {
                // This fails only if the receiver is gone.
                let _ = out.send(Piece::Failed(error_chain(&error))).await;
            }
        });
        receiver
    }
}

impl Snapshot {
    async fn write(self, out: &Pieces) -> io::Result<()> {
        out.send_bytes(Bytes::from_static(MAGIC)).await?;
        out.send(Piece::Manifest(self.manifest())).await?;
        out.send(Piece::Keys(self.keys.to_string())).await?;
        let (state, mut writer) = (self.state.clone(), BufWriter::with_capacity(PART, out.clone()));
        run_blocking(move || state.write_to(&mut writer).and_then(|()| writer.flush())).await??;
        let mut lost = BTreeSet::new();
        for blob in self.state.blobs().collect::<Vec<_>>() {
            let file = match self.blobs.read(blob).await {
                Ok(file) => file,
                Err(_) if self.blobs.is_lost_on_majority(blob).await => {
                    lost.insert(blob.id);
                    continue;
                }
                Err(error) => return Err(io::Error::other(error)),
            };
            out.send(Piece::Blob(blob)).await?;
            let mut parts = ReaderStream::with_capacity(file, PART);
            while let Some(part) = parts.next().await {
                out.send(Piece::Bytes(part?)).await?;
            }
        }
        if !lost.is_empty() {
            let (state, wanted) = (self.state.clone(), lost.clone());
            let owners = run_blocking(move || state.blob_owners(&|id| wanted.contains(&id))).await?;
            let owners = BTreeMap::from_iter(owners);
            for id in lost {
                let owner = owners.get(&id).map_or_else(
                    || "the payload of a discarded message".into(),
                    ToString::to_string,
                );
                let sha256 = id.to_string();
                out.send(Piece::Missing(MissingBlob { sha256, owner })).await?;
            }
        }
        // The caller may ask for the next snapshot as soon as it has the last piece.
        drop(self);
        out.send(Piece::End).await
    }

    fn manifest(&self) -> Manifest {
        let (state, managers) = (&self.state, self.consensus.status().managers.into_iter());
        Manifest {
            cluster_id: state.cluster_id().unwrap_or_default().to_owned(),
            revision: state.revision(),
            saved_at: SystemTime::now().into(),
            release: env!("CARGO_PKG_VERSION").into(),
            managers: managers.map(|(id, manager)| (id, manager.info)).collect(),
            agents: state.counts().agents,
            containers: state.counts().containers,
            blobs: state.blobs().count(),
            blob_bytes: state.blobs().map(|blob| blob.bytes).sum(),
            missing: Vec::new(),
        }
    }
}

/// The channel to the caller, and the timeout for each piece.
#[derive(Clone)]
struct Pieces(mpsc::Sender<Bytes>, Duration);

impl Pieces {
    async fn send(&self, piece: Piece) -> io::Result<()> {
        self.send_bytes(piece.encode().map_err(io::Error::other)?).await
    }

    async fn send_bytes(&self, bytes: Bytes) -> io::Result<()> {
        self.0.send_timeout(bytes, self.1).await.map_err(io::Error::other)
    }
}

/// Sends the serialized state, from a blocking thread.
impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = bytes.get(..PART).unwrap_or(bytes);
        Handle::current().block_on(self.send(Piece::State(Bytes::copy_from_slice(part))))?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
