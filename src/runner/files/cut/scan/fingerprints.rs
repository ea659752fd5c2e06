//! Recognises the unchanged blocks of a large file by a fast hash, so that only the others need the cryptographic one.

use std::{io, sync::LazyLock};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::save_format::BlockId;

/// Smaller files are hashed quickly enough.
pub(super) const MIN_BYTES: u64 = 256 << 10;

/// It is random, so that nobody can prepare two blocks with the same fingerprint.
static SEED: LazyLock<u64> = LazyLock::new(rand::random);

/// The fingerprint and the id of the block that was last read at each position.
#[derive(Default)]
pub(super) struct Fingerprints(Vec<(u128, BlockId)>);

impl Fingerprints {
    /// Returns `previous`, the draft's block at this position, if `block` equals it. Otherwise `add` identifies the block.
    pub(super) fn identify(
        &mut self,
        block: &[u8],
        position: usize,
        previous: Option<&BlockId>,
        add: impl FnOnce() -> io::Result<BlockId>,
    ) -> io::Result<BlockId> {
        let fingerprint = xxh3_128_with_seed(block, *SEED);
        if let Some(&previous) = previous
            && self.0.get(position) == Some(&(fingerprint, previous))
        {
            return Ok(previous);
        }
        let id = add()?;
        self.0.resize(self.0.len().max(position + 1), Default::default());
        self.0[position] = (fingerprint, id);
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_drafts_own_block_is_recognised() {
        let mut known = Fingerprints::default();
        let mut identify = |block: &[u8], previous: u8, new: u8| {
            known
                .identify(block, 3, Some(&[previous; 32]), || Ok([new; 32]))
                .unwrap()[0]
        };
        assert_eq!(identify(b"a", 9, 1), 1);
        assert_eq!(identify(b"a", 1, 2), 1);
        assert_eq!(identify(b"b", 1, 3), 3);
        // As after a draft was discarded.
        assert_eq!(identify(b"b", 1, 4), 4);
    }
}
