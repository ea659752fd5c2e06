//! A save's segments, in this manager's blobs and from the state.

use std::{io, sync::Arc};

use futures::future::BoxFuture;

use crate::{
    blobs::{Blobs, Retained},
    model::save::{MAX_RANGES, MAX_SEGMENT_BYTES, SaveSegment, SegmentRange, SegmentRead},
    save_format::{Source, expand_segment},
    task::run_blocking,
};

/// An open save. It stays readable if it is folded or deleted meanwhile.
pub(crate) struct StoredSave {
    blobs: Arc<Blobs>,
    segments: Arc<[SaveSegment]>,
    _retained: Retained,
}

impl StoredSave {
    pub(crate) fn open(blobs: &Arc<Blobs>, segments: Vec<SaveSegment>) -> Self {
        let stored = segments.iter().filter_map(|one| one.place.stored_in());
        Self {
            blobs: blobs.clone(),
            _retained: blobs.retain(stored.map(|blob| blob.id).collect()),
            segments: segments.into(),
        }
    }
}

impl Source for StoredSave {
    fn sizes(&self) -> Vec<u32> {
        self.segments.iter().map(|one| one.place.bytes).collect()
    }

    fn read(&mut self, SegmentRead { ranges, repair }: SegmentRead) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let bytes: u64 = ranges.iter().map(|range| u64::from(range.bytes)).sum();
            let is_valid = ranges.len() <= MAX_RANGES
                && bytes <= MAX_SEGMENT_BYTES.into()
                && ranges.iter().all(|range| is_inside(&self.segments, *range));
            if !is_valid {
                return Err(io::Error::other("the request is too large, or outside the save"));
            }
            let in_blob = |range: &SegmentRange| {
                let place = self.segments[range.segment as usize].place;
                let offset = u64::from(place.offset + range.offset);
                Some((place.stored_in()?, offset, range.bytes as usize))
            };
            let in_blobs: Arc<[_]> = ranges.iter().filter_map(in_blob).collect();
            let is_all = in_blobs.len() == ranges.len();
            let stored = self.blobs.read_ranges(in_blobs, repair).await;
            let stored = stored.map_err(io::Error::other)?;
            if is_all {
                return Ok(stored);
            }
            let segments = self.segments.clone();
            run_blocking(move || merge(&segments, &ranges, &stored)).await?
        })
    }
}

/// The bytes around a segment may be another replica's.
fn is_inside(segments: &[SaveSegment], range: SegmentRange) -> bool {
    let segment = segments.get(range.segment as usize);
    segment
        .zip(range.offset.checked_add(range.bytes))
        .is_some_and(|(segment, end)| end <= segment.place.bytes)
}

/// Returns the bytes of all ranges. `stored` has those that are in blobs. Blocks.
fn merge(segments: &[SaveSegment], ranges: &[SegmentRange], mut stored: &[u8]) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    for run in ranges.chunk_by(|one, next| one.segment == next.segment) {
        let SaveSegment { place, inline } = &segments[run[0].segment as usize];
        if place.stored_in().is_some() {
            let bytes = run.iter().map(|range| range.bytes as usize).sum();
            all.extend_from_slice(stored.split_off(..bytes).ok_or(io::ErrorKind::UnexpectedEof)?);
            continue;
        }
        let segment = expand_segment(inline.as_deref().unwrap_or_default(), place.bytes)?;
        for range in run {
            all.extend_from_slice(&segment[range.offset as usize..][..range.bytes as usize]);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Blob, BlobId, save::Segment},
        save_format::compress_segment,
    };

    fn segments() -> [SaveSegment; 2] {
        let blob = Blob {
            id: BlobId([1; 32]),
            bytes: 100,
        };
        let stored = SaveSegment {
            place: Segment {
                blob,
                offset: 20,
                bytes: 10,
            },
            inline: None,
        };
        let inline = SaveSegment {
            place: Segment::inline(7, 6),
            inline: compress_segment(b"abcdef"),
        };
        [stored, inline]
    }

    fn range((segment, offset, bytes): (u32, u32, u32)) -> SegmentRange {
        SegmentRange {
            segment,
            offset,
            bytes,
        }
    }

    #[test]
    fn a_range_cannot_leave_its_segment() {
        let ranges = [(0, 4, 6), (0, 4, 7), (0, u32::MAX, 2), (1, 0, 7), (2, 0, 1)].map(range);
        let found = ranges.map(|range| is_inside(&segments(), range));
        assert_eq!(found, [true, false, false, false, false]);
    }

    #[test]
    fn ranges_from_blobs_and_from_the_state_keep_their_order() {
        let ranges = [(1, 4, 2), (0, 0, 1), (0, 5, 2), (1, 0, 1), (1, 2, 1), (0, 1, 1)].map(range);
        assert_eq!(merge(&segments(), &ranges, b"1234").unwrap(), b"ef123ac4");
    }
}
