//! Blobs: bytes that are named by their SHA-256. The state holds the names, and managers keep the bytes as files.

use std::{fmt, str::FromStr};

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The largest blob, in bytes.
pub const MAX_BLOB_BYTES: u64 = 64 << 20;

/// SHA-256 of a blob's bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobId(pub [u8; 32]);

/// Blob storage statistics of one manager.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobCounts {
    /// Bytes of blobs on the manager's disk, including blobs that await garbage collection.
    pub bytes: u64,
    /// Blobs that the cluster state references but the manager does not have, as of its last check.
    pub missing: u64,
    /// Damaged files that the manager has found and deleted since it started. Each counts as missing until it is fetched again.
    pub damaged: u64,
}

/// Why a text names no blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a SHA-256 must be 64 characters of 0-9 and a-f")]
pub struct BlobIdError;

impl fmt::Display for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for BlobId {
    type Err = BlobIdError;

    fn from_str(text: &str) -> Result<Self, BlobIdError> {
        let bytes = HEXLOWER.decode(text.as_bytes()).map_err(|_| BlobIdError)?;
        bytes.try_into().map(Self).map_err(|_| BlobIdError)
    }
}

/// A blob's name, with its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    /// Its name.
    pub id: BlobId,
    /// Its size: 1 to [`MAX_BLOB_BYTES`].
    pub bytes: u64,
}

impl Blob {
    /// What it takes on a disk, and so of the quota: whole blocks of 4 KiB.
    pub fn weight(self) -> u64 {
        self.bytes.min(MAX_BLOB_BYTES).next_multiple_of(4 << 10)
    }

    /// Checks a size.
    ///
    /// # Errors
    /// Why no blob has it.
    pub fn check_size(bytes: u64) -> Result<(), &'static str> {
        match bytes {
            // It would take the place of a good one, and is what a failed write of the agent leaves.
            0 => Err("a checkpoint of 0 bytes is not accepted: write at least one byte"),
            1..=MAX_BLOB_BYTES => Ok(()),
            _ => Err(
                "a checkpoint must be 64 MiB at most: store larger data elsewhere and save a reference to it",
            ),
        }
    }
}
