//! Compresses a segment for a log entry.
//!
//! A small write changes a few bytes of a block, and the rest of that block is usually zeros, text or earlier versions of the same
//! page. Compression removes most of it, and needs no knowledge of the previous save.

use std::io;

use bytes::Bytes;

use super::invalid;
use crate::model::save::{MAX_INLINE_BYTES, MAX_INLINE_SEGMENT_BYTES};

/// Output is waiting, so speed matters more than size.
const LEVEL: i32 = 1;

/// Returns `None` if the segment is too large for a log entry.
pub fn compress_segment(segment: &[u8]) -> Option<Bytes> {
    if segment.len() > MAX_INLINE_SEGMENT_BYTES as usize {
        return None;
    }
    let compressed = zstd::bulk::compress(segment, LEVEL).ok()?;
    (compressed.len() <= MAX_INLINE_BYTES as usize).then(|| compressed.into())
}

/// Returns a segment of exactly `bytes`.
///
/// # Errors
/// `InvalidData` if it is anything else.
pub fn expand_segment(compressed: &[u8], bytes: u32) -> io::Result<Vec<u8>> {
    let capacity = bytes.min(MAX_INLINE_SEGMENT_BYTES) as usize;
    let segment = zstd::bulk::decompress(compressed, capacity).ok();
    segment
        .filter(|segment| segment.len() == bytes as usize)
        .ok_or_else(|| invalid("a segment cannot be decompressed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_segment_of_the_stated_size_is_expanded() {
        let compressed = compress_segment(&[7; 100_000]).unwrap();
        assert_eq!(expand_segment(&compressed, 100_000).unwrap(), [7; 100_000]);
        let bomb = zstd::bulk::compress(&vec![0; 4 << 20], LEVEL).unwrap();
        for (data, bytes) in [
            (&compressed[..], 99_999),
            (&compressed, 100_001),
            (b"junk", 4),
            (&bomb, 4 << 20),
        ] {
            assert_eq!(
                expand_segment(data, bytes).unwrap_err().kind(),
                io::ErrorKind::InvalidData
            );
        }
        let noise = Vec::from_iter((0..MAX_INLINE_BYTES + 1).map(|_| rand::random::<u8>()));
        assert_eq!(compress_segment(&noise), None);
    }
}
