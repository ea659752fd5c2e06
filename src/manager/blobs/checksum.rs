//! Verifies the content of a blob's file.
//!
//! A blob is identified by its SHA-256, which is slow to compute on processors without instructions for it. Once that digest is
//! verified, the content's CRC-32 is kept in memory, and is enough to detect later damage. The other managers verify their copies
//! of a new blob with it too. The scrubber always computes the SHA-256.

use std::io::{self, BufReader, Read, Seek};

use serde::{Deserialize, Serialize};

use super::PART;
use crate::model::{BlobId, digest};

/// The size and the CRC-32 of content whose SHA-256 has been verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checksum {
    pub bytes: u64,
    crc: u32,
}

impl Checksum {
    /// Reads `content` to its end, and returns its id and its checksum. Blocks.
    pub(super) fn with_id(content: impl Read) -> io::Result<(BlobId, Self)> {
        let mut content = CrcReader::new(content);
        let blob = digest::of(&mut content)?;
        let (bytes, crc) = (blob.bytes, content.crc.finalize());
        Ok((blob.id, Self { bytes, crc }))
    }

    fn of(content: impl Read) -> io::Result<Self> {
        let mut content = BufReader::with_capacity(PART / 4, CrcReader::new(content));
        let bytes = io::copy(&mut content, &mut io::sink())?;
        let crc = content.into_inner().crc.finalize();
        Ok(Self { bytes, crc })
    }
}

/// Computes the CRC-32 of the bytes that are read through it.
struct CrcReader<R> {
    inner: R,
    crc: crc32fast::Hasher,
}

impl<R> CrcReader<R> {
    fn new(inner: R) -> Self {
        let crc = crc32fast::Hasher::new();
        Self { inner, crc }
    }
}

impl<R: Read> Read for CrcReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.crc.update(&buffer[..read]);
        Ok(read)
    }
}

/// Returns the checksum of a newly opened file if it contains the blob `id`. The SHA-256 is computed unless the file matches `known`.
/// Blocks.
pub(super) fn verify(
    mut file: impl Read + Seek,
    id: BlobId,
    known: Option<Checksum>,
) -> io::Result<Option<Checksum>> {
    if let Some(known) = known {
        if Checksum::of(&mut file)? == known {
            return Ok(Some(known));
        }
        file.rewind()?;
    }
    let (found, checksum) = Checksum::with_id(file)?;
    Ok((found == id).then_some(checksum))
}
