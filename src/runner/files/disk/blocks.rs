//! Reads the blocks of a regular file, and skips its holes.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
};

use rustix::{fs::Stat, io::Errno};

use crate::save_format::{BLOCK_BYTES, BlockId, HOLE};

/// Small enough to stay in the processor's cache until it is hashed.
const READ_BYTES: u64 = 16 * BLOCK_BYTES as u64;

/// Returns the ids of a file's blocks and their size, which is less than in `stat` if the file has shrunk. `identify` gets each
/// block with its position.
pub(crate) fn read_blocks(
    mut file: &File,
    stat: &Stat,
    mut identify: impl FnMut(&[u8], usize) -> io::Result<BlockId>,
) -> io::Result<(Vec<BlockId>, u64)> {
    let (size, block, mut at) = (stat.st_size as u64, BLOCK_BYTES as u64, 0);
    let is_sparse = (stat.st_blocks as u64) * 512 + READ_BYTES < size;
    let mut blocks = Vec::with_capacity(size.div_ceil(block) as usize);
    let mut buffer = vec![0; size.min(READ_BYTES) as usize];
    while at < size {
        if is_sparse {
            let data = match rustix::fs::seek(file, rustix::fs::SeekFrom::Data(at)) {
                Err(Errno::NXIO) => size,
                found => found.unwrap_or(at).min(size),
            };
            blocks.resize((data / block) as usize, HOLE);
            at = file.seek(SeekFrom::Start(data / block * block))?;
        }
        let (part, mut read) = (&mut buffer[..(size - at).min(READ_BYTES) as usize], 0);
        while read < part.len()
            && let more @ 1.. = file.read(&mut part[read..])?
        {
            read += more;
        }
        for block in part[..read].chunks(BLOCK_BYTES) {
            blocks.push(identify(block, blocks.len())?);
        }
        at += read as u64;
        if read < part.len() {
            break;
        }
    }
    Ok((blocks, at))
}
