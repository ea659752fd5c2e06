//! Incremental saves of state directories, as the state and the sessions see them. `save_format` has the format of their data.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use super::history::{SaveChoice, SavedFile, rfc_3339};
pub use super::scratch::is_scratch;
use crate::{Blob, BlobId, PlacementId, Revision, Timestamp};

/// The directory of a save with the files that differ from the replica's bundle.
pub const SAVED_CODE: &str = ".quorate-files/code";

/// The target of the link that stands for a deleted entry there.
pub const DELETED_LINK: &str = "/.quorate-deleted";

/// The [first bytes](https://www.sqlite.org/fileformat.html#magic_header_string) of an SQLite database.
pub const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";

/// The most bytes that the files of a save may take.
pub const MAX_SAVE_BYTES: u64 = 10 << 30;

/// The most files, directories and links in a save.
pub const MAX_SAVE_ENTRIES: usize = 1_000_000;

/// The limit on the combined length of all paths and link targets in a save.
pub const MAX_SAVE_NAMES_BYTES: usize = 128 << 20;

/// The largest tar archive of a save. An entry adds up to 4.5 KiB for its headers, long names and padding.
pub const MAX_SAVE_ARCHIVE_BYTES: u64 = 15 << 30;

/// The largest segment, and the most that one request may read.
pub const MAX_SEGMENT_BYTES: u32 = 4 << 20;

/// The largest delta that shares a blob with those of other replicas.
pub const MAX_BATCHED_BYTES: u32 = 1 << 20;

/// The largest delta that travels in a log entry, after and before its compression.
pub const MAX_INLINE_BYTES: u32 = 48 << 10;
pub const MAX_INLINE_SEGMENT_BYTES: u32 = 512 << 10;

/// The most ranges in one [`SegmentRead`].
pub const MAX_RANGES: usize = 4096;

/// The largest frame with a [`SegmentRead`], or with the sizes of a save's segments.
pub const MAX_SAVE_FRAME_BYTES: usize = 256 << 10;

/// The place of one segment of a save: a whole blob, a part of one that several replicas share, or the replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Segment {
    pub blob: Blob,
    pub offset: u32,
    pub bytes: u32,
}

impl Segment {
    /// The segment that fills a blob of at most [`MAX_SEGMENT_BYTES`].
    pub fn whole(blob: Blob) -> Self {
        Self {
            blob,
            offset: 0,
            bytes: blob.bytes as u32,
        }
    }

    /// The segment that the save with this version has put into the state. Its blob is empty, which no real one is.
    pub fn inline(version: Revision, bytes: u32) -> Self {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&version.to_le_bytes());
        let blob = Blob {
            id: BlobId(id),
            bytes: 0,
        };
        Self {
            blob,
            offset: 0,
            bytes,
        }
    }

    /// The version that was passed to [`Self::inline`]. It is `None` for a segment in a blob.
    pub fn inline_version(self) -> Option<Revision> {
        let version = self.blob.id.0.first_chunk().filter(|_| self.blob.bytes == 0)?;
        Some(Revision::from_le_bytes(*version))
    }

    /// The blob that has its bytes, unless they are in the state.
    pub fn stored_in(self) -> Option<Blob> {
        self.inline_version().is_none().then_some(self.blob)
    }

    pub fn is_whole(self) -> bool {
        self == Self::whole(self.blob)
    }

    /// The bytes that it counts towards quotas.
    pub fn weight(self) -> u64 {
        if self.is_whole() {
            self.blob.weight()
        } else {
            self.bytes.into()
        }
    }
}

/// One segment of a save that is being read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveSegment {
    pub place: Segment,
    /// Its compressed bytes, if it is in the state. A reader keeps them even if the save is folded meanwhile.
    pub inline: Option<Bytes>,
}

/// Some bytes of a save. The segment is named by its position, so a reader cannot reach another replica's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRange {
    pub segment: u32,
    pub offset: u32,
    pub bytes: u32,
}

/// A request for some bytes of a save. The reader verifies them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentRead {
    pub ranges: Vec<SegmentRange>,
    /// Set after a checksum has failed: the manager first verifies the blobs, and replaces damaged ones.
    pub repair: bool,
}

/// A runner's description of a save that it sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveHeader {
    pub placement: PlacementId,
    pub epoch: Revision,
    pub link: SaveLink,
    /// The size of the only segment, which follows the [`SaveAge`]. If absent, the segments are sent as the chunks of
    /// [`RunnerCall::PutDirectory`](crate::RunnerCall::PutDirectory) are.
    pub batched: Option<u32>,
    /// The number of changed files that only the periodic comparison found.
    pub missed: u32,
}

/// A small save that output is waiting for. Its compressed segment follows at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct InlineHeader {
    /// `batched` has the segment's size before compression.
    pub save: SaveHeader,
    pub compressed_bytes: u32,
    pub age: SaveAge,
    /// The time of a recent save, plus the time that has passed on the runner between the two cuts. Unlike `age`, it does
    /// not depend on how long the call is in transit. If it is absent or implausible, the manager asks for a [`SaveAge`].
    pub at: Option<Timestamp>,
}

/// The frame with which a runner answers the manager's first response to a [`SaveHeader`].
///
/// The manager reads its clock before it asks, so the time that it computes for the save is never too late, whatever the delays and
/// the runner's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveAge {
    /// The time since the directory had this content.
    pub content: Duration,
    /// The time since the oldest write that is new in this save.
    pub oldest_write: Duration,
}

/// A save's place in its replica's chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveLink {
    /// A random id, by which a repeat is recognised, and the size of the save's tar archive.
    pub save: Blob,
    /// The version that must be the latest one.
    pub after: Option<Revision>,
    /// Whether the segments describe the whole directory, and not the changes since `after`.
    pub is_full: bool,
    /// Whether the process has exited, so that the save has all of its writes.
    pub is_last: bool,
    /// Whether the save has no volume, and no file that the program wrote.
    pub is_blank: bool,
}

/// A start of a replica from a save that may lack the last writes of its previous process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WentBack {
    /// When the replica started.
    pub at: Timestamp,
    /// The time of the save. Every write before it was kept. Null if there was no save, so that the directory was empty.
    pub saved_at: Option<Timestamp>,
    /// Whether the previous process had `sync`, so that the save has every write that preceded its delivered output.
    #[serde(default)]
    pub sync: bool,
}

impl WentBack {
    /// A clause whose subject is the replica. Apply stores it in an event, so a change needs a new cluster version.
    pub fn describe(self) -> String {
        let Some(saved) = self.saved_at else {
            return "went back to an empty state directory, because it had no save; any writes are lost"
                .into();
        };
        let time = jiff::Timestamp::from_millisecond(saved.0.cast_signed()).unwrap_or_default();
        let loss = match self.sync {
            true => "with `sync`, it has everything that was acknowledged",
            false => "any later writes are lost",
        };
        format!("went back to its save of {time:.3}; {loss}")
    }
}
