//! Checks and encrypts a snapshot on a blocking thread, and cuts the result into parts. At most three parts are in memory.

use std::{
    io::{self, Write},
    mem,
};

use bytes::Bytes;
use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
};

use super::Content;
use crate::{
    model::{Blob, digest::Digest},
    security::backup::{BackupError, Check, Manifest, Seal},
};

/// A complete encrypted backup.
pub struct Written {
    pub manifest: Manifest,
    /// The size and SHA-256 of the file.
    pub file: Blob,
}

/// An encrypted backup that is being produced. Dropping it cancels the work.
pub(super) struct Encrypted {
    parts: mpsc::Receiver<Bytes>,
    task: JoinHandle<Result<Written, BackupError>>,
}

impl Encrypted {
    /// Every part but the last has exactly `part_bytes`, as some S3 servers require.
    pub(super) fn start(snapshot: impl Content, seal: Seal, part_bytes: usize) -> Self {
        let (sender, parts) = mpsc::channel(1);
        let mut plain = snapshot.stream();
        let task = spawn_blocking(move || {
            let mut sealing = seal.around(Parts {
                sender,
                part_bytes,
                pending: Vec::new(),
                digest: Digest::default(),
            })?;
            let mut check = Check::default();
            while let Some(bytes) = plain.blocking_recv() {
                check.take(&bytes, &mut |_| Ok(()))?;
                sealing.write_all(&bytes)?;
            }
            let manifest = check.finish()?;
            let mut parts = sealing.finish()?;
            parts.send()?;
            let file = parts.digest.finish();
            Ok(Written { manifest, file })
        });
        Self { parts, task }
    }

    /// The next part. After the last one, only [`Self::finish`] tells whether the backup is complete.
    pub(super) async fn next(&mut self) -> Option<Bytes> {
        self.parts.recv().await
    }

    pub(super) async fn finish(self) -> Result<Written, BackupError> {
        drop(self.parts);
        self.task.await.map_err(io::Error::other)?
    }
}

struct Parts {
    sender: mpsc::Sender<Bytes>,
    part_bytes: usize,
    pending: Vec<u8>,
    digest: Digest,
}

impl Parts {
    fn send(&mut self) -> io::Result<()> {
        let part = Bytes::from(mem::take(&mut self.pending));
        self.digest.update(&part);
        self.sender.blocking_send(part).map_err(io::Error::other)
    }
}

impl Write for Parts {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full part waits for the next byte, so that the last part is never empty.
        if self.pending.len() == self.part_bytes && !bytes.is_empty() {
            self.send()?;
        }
        let room = self.part_bytes - self.pending.len();
        let taken = bytes.len().min(room);
        self.pending.reserve_exact(room);
        self.pending.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
