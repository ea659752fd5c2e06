//! Finds the part of an SQLite [write-ahead log](https://www.sqlite.org/fileformat.html#the_write_ahead_log) that can have changed.
//!
//! Until its header changes, SQLite writes frames in order from the end of the last commit. Frames with another salt follow them,
//! left from before the header changed. So only the frames between those two places need to be read.
//!
//! The last commit in the file is not final: if its writer is killed before it has updated the index, the next writer overwrites
//! it. A commit is final once the checksums of another one build on it.

use std::{fs::File, ops::Range, os::unix::fs::FileExt};

use crate::files::disk::nofollow::Stamp;

const HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;

/// The last bit of the magic number is set if the checksums read the data as big-endian.
const MAGIC: u32 = 0x377f_0682;
const FORMAT_VERSION: u32 = 3_007_000;

type Checksum = [u32; 2];

/// The end of a frame or of the header, and the checksum up to there.
#[derive(Clone, Copy)]
struct Mark {
    offset: u64,
    checksum: Checksum,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Header([u8; HEADER_BYTES]);

/// A write-ahead log as it was last read.
pub(super) struct Wal {
    header: Header,
    inode: u64,
    size: u64,
    /// The end of the last commit that is final.
    settled: Mark,
    /// The end of the part that has been written since the header.
    end: u64,
}

fn number(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn stored_checksum(bytes: &[u8], at: usize) -> Checksum {
    [number(bytes, at), number(bytes, at + 4)]
}

impl Header {
    fn read(file: &File) -> Option<Self> {
        let mut bytes = [0; HEADER_BYTES];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let page_bytes = number(&bytes, 8);
        let is_known = number(&bytes, 0) & !1 == MAGIC
            && number(&bytes, 4) == FORMAT_VERSION
            && page_bytes.is_power_of_two()
            && (512..=65_536).contains(&page_bytes);
        is_known.then_some(Self(bytes))
    }

    fn frame_bytes(&self) -> usize {
        FRAME_HEADER_BYTES + number(&self.0, 8) as usize
    }

    fn salt(&self) -> &[u8] {
        &self.0[16..24]
    }

    /// Continues a [checksum](https://www.sqlite.org/fileformat.html#checksum_algorithm) over a frame.
    fn extend(&self, [mut first, mut second]: Checksum, frame: &[u8]) -> Checksum {
        let is_big_endian = number(&self.0, 0) & 1 == 1;
        let covered = [&frame[..8], &frame[FRAME_HEADER_BYTES..]];
        for pair in covered.into_iter().flat_map(|part| part.as_chunks::<8>().0) {
            let [one, two] = [number(pair, 0), number(pair, 4)]
                .map(|word| if is_big_endian { word } else { word.swap_bytes() });
            first = first.wrapping_add(one).wrapping_add(second);
            second = second.wrapping_add(two).wrapping_add(first);
        }
        [first, second]
    }
}

impl Wal {
    /// Follows a log from its `previous` state, and returns the range in which it can differ from that. `None` means that the file
    /// is no such log.
    ///
    /// The caller must read the range afterwards, so that it gets at least the frames that were seen here.
    pub(super) fn follow(file: &File, stamp: Stamp, previous: Option<Self>) -> Option<(Self, Range<u64>)> {
        let header = Header::read(file)?;
        let previous = previous.filter(|old| old.header == header && old.is_continued_by(file, stamp));
        let start = Mark {
            offset: HEADER_BYTES as u64,
            checksum: stored_checksum(&header.0, 24),
        };
        let mut wal = Self {
            header,
            inode: stamp.inode,
            size: stamp.size,
            settled: previous.as_ref().map_or(start, |old| old.settled),
            end: 0,
        };
        wal.read_frames(file);
        let changed = match previous {
            Some(old) if old.size == wal.size => old.settled.offset..old.end.max(wal.end),
            Some(old) => old.settled.offset..wal.size,
            None => 0..wal.size,
        };
        Some((wal, changed))
    }

    /// Whether the log has not been restarted since it was read.
    pub(super) fn is_current(&self, file: &File) -> bool {
        Header::read(file) == Some(self.header)
    }

    /// False if the file was replaced or overwritten, for example by an earlier copy of itself.
    fn is_continued_by(&self, file: &File, stamp: Stamp) -> bool {
        let has_last_frame = || {
            let frame = self.settled.offset - self.header.frame_bytes() as u64;
            let mut head = [0; FRAME_HEADER_BYTES];
            file.read_exact_at(&mut head, frame).is_ok()
                && stored_checksum(&head, 16) == self.settled.checksum
        };
        stamp.inode == self.inode
            && stamp.size >= self.size
            && (self.settled.offset == HEADER_BYTES as u64 || has_last_frame())
    }

    /// Advances `settled`, and sets `end`.
    fn read_frames(&mut self, file: &File) {
        let frame_bytes = self.header.frame_bytes() as u64;
        let mut frame = vec![0; frame_bytes as usize];
        let mut previous = frame.clone();
        let mut offset = self.settled.offset;
        // It is `None` from the first invalid frame on.
        let mut checksum = Some(self.settled.checksum);
        let mut last_commit = None;
        self.end = self.size;
        while offset + frame_bytes <= self.size && file.read_exact_at(&mut frame, offset).is_ok() {
            offset += frame_bytes;
            let is_own = frame[8..16] == *self.header.salt();
            // A transaction that overwrites its own frames leaves the salts zero until it commits.
            if !is_own && frame[8..16] != [0; 8] {
                self.end = offset;
                return;
            }
            checksum = checksum
                .map(|before| self.header.extend(before, &frame))
                .filter(|found| is_own && *found == stored_checksum(&frame, 16));
            if let Some(checksum) = checksum.filter(|_| number(&frame, 4) != 0) {
                // A commit may repeat its last frame up to the end of a sector.
                let is_padding = frame[..8] == previous[..8]
                    && frame[FRAME_HEADER_BYTES..] == previous[FRAME_HEADER_BYTES..];
                let earlier = last_commit.replace(Mark { offset, checksum });
                let earlier = if planted!(LastCommitTrusted) {
                    last_commit
                } else {
                    earlier
                };
                if let Some(earlier) = earlier.filter(|_| !is_padding) {
                    self.settled = earlier;
                }
            }
            std::mem::swap(&mut frame, &mut previous);
        }
    }
}
