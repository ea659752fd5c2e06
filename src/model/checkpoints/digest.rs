//! The name of some bytes as a blob. Managers, runners and the command line all have to find the same one.

use std::io::{self, Read};

use aws_lc_rs::digest::{Context, SHA256};

use crate::{Blob, BlobId};

/// An incremental SHA-256.
#[derive(Clone)]
pub struct Digest {
    hash: Context,
    bytes: u64,
}

impl Default for Digest {
    fn default() -> Self {
        Self {
            hash: Context::new(&SHA256),
            bytes: 0,
        }
    }
}

impl Digest {
    /// Takes the next ones.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    /// Adds everything that is left to read. Blocks.
    pub fn read_to_end(&mut self, mut from: impl Read) -> io::Result<()> {
        let mut part = vec![0; 64 << 10];
        loop {
            match from.read(&mut part) {
                Ok(0) => return Ok(()),
                Ok(read) => self.update(&part[..read]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// How many there were so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Their name and their size.
    pub fn finish(self) -> Blob {
        let mut id = BlobId([0; 32]);
        id.0.copy_from_slice(self.hash.finish().as_ref());
        Blob {
            id,
            bytes: self.bytes,
        }
    }
}

/// Of all that is left to read. Blocks.
///
/// # Errors
/// Those of the reader.
pub fn of(from: impl Read) -> io::Result<Blob> {
    let mut digest = Digest::default();
    digest.read_to_end(from).map(|()| digest.finish())
}

#[cfg(test)]
mod tests {
    /// The first example of FIPS 180-2.
    #[test]
    fn a_name_is_the_sha_256() {
        let blob = super::of(&b"abc"[..]).unwrap();
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!((blob.id, blob.bytes), (expected.parse().unwrap(), 3));
    }
}
