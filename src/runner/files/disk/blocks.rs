//! Reads the blocks of a regular file, and skips its holes.

use std::{fs::File, io, ops::Range, os::unix::fs::FileExt};

use rustix::{
    fs::{SeekFrom, Stat},
    io::Errno,
};

use crate::save_format::{BLOCK_BYTES, BlockId, HOLE};

const BLOCK: u64 = BLOCK_BYTES as u64;

/// Small enough to stay in the processor's cache until it is hashed.
const READ_BYTES: u64 = 16 * BLOCK;

/// Returns the ids of a file's blocks and their size, which is less than in `stat` if the file has shrunk. `identify` gets each
/// block with its position.
pub(crate) fn read_blocks(
    file: &File,
    stat: &Stat,
    identify: impl FnMut(&[u8], usize) -> io::Result<BlockId>,
) -> io::Result<(Vec<BlockId>, u64)> {
    reread_blocks(file, stat, &[], 0..u64::MAX, identify)
}

/// The same for a file that can differ from the blocks in `old` only within `changed`. That range must include any growth.
pub(crate) fn reread_blocks(
    file: &File,
    stat: &Stat,
    old: &[BlockId],
    changed: Range<u64>,
    mut identify: impl FnMut(&[u8], usize) -> io::Result<BlockId>,
) -> io::Result<(Vec<BlockId>, u64)> {
    let size = stat.st_size as u64;
    let end = changed.end.min(size).next_multiple_of(BLOCK).min(size);
    let is_sparse = (stat.st_blocks as u64) * 512 + READ_BYTES < size;
    let mut blocks = Vec::with_capacity(size.div_ceil(BLOCK) as usize);
    blocks.extend(old.iter().take((changed.start / BLOCK) as usize));
    let mut at = blocks.len() as u64 * BLOCK;
    let mut buffer = vec![0; end.saturating_sub(at).min(READ_BYTES) as usize];
    while at < end {
        if is_sparse {
            let data = match rustix::fs::seek(file, SeekFrom::Data(at)) {
                Err(Errno::NXIO) => end,
                found => found.unwrap_or(at).min(end),
            };
            blocks.resize((data / BLOCK) as usize, HOLE);
            at = data / BLOCK * BLOCK;
        }
        let part = &mut buffer[..(end - at).min(READ_BYTES) as usize];
        let mut read = 0;
        while read < part.len()
            && let more @ 1.. = file.read_at(&mut part[read..], at + read as u64)?
        {
            read += more;
        }
        for block in part[..read].chunks(BLOCK_BYTES) {
            blocks.push(identify(block, blocks.len())?);
        }
        at += read as u64;
        if read < part.len() {
            return Ok((blocks, at));
        }
    }
    let rest = old.get(blocks.len()..size.div_ceil(BLOCK) as usize);
    blocks.extend_from_slice(rest.unwrap_or_default());
    Ok((blocks, size))
}
