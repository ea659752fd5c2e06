//! A save's segments in this manager's blobs.

use std::{io, sync::Arc};

use futures::future::BoxFuture;

use crate::{
    blobs::{Blobs, Retained},
    model::save::{MAX_RANGES, MAX_SEGMENT_BYTES, Segment, SegmentRange, SegmentRead},
    save_format::Source,
};

/// An open save. It stays readable if it is folded or deleted meanwhile.
pub(crate) struct StoredSave {
    blobs: Arc<Blobs>,
    segments: Vec<Segment>,
    _retained: Retained,
}

impl StoredSave {
    pub(crate) fn open(blobs: &Arc<Blobs>, segments: Vec<Segment>) -> Self {
        let _retained = blobs.retain(segments.iter().map(|one| one.blob.id).collect());
        Self {
            blobs: blobs.clone(),
            segments,
            _retained,
        }
    }
}

impl Source for StoredSave {
    fn sizes(&self) -> Vec<u32> {
        self.segments.iter().map(|one| one.bytes).collect()
    }

    fn read(&mut self, SegmentRead { ranges, repair }: SegmentRead) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let bytes: u64 = ranges.iter().map(|range| u64::from(range.bytes)).sum();
            let located: Option<_> = ranges
                .iter()
                .map(|range| locate(&self.segments, *range))
                .collect();
            let located = located.filter(|_| ranges.len() <= MAX_RANGES && bytes <= MAX_SEGMENT_BYTES.into());
            let located =
                located.ok_or_else(|| io::Error::other("the request is too large, or outside the save"))?;
            self.blobs
                .read_ranges(located, repair)
                .await
                .map_err(io::Error::other)
        })
    }
}

/// The bytes around a segment may be another replica's.
fn locate(segments: &[Segment], range: SegmentRange) -> Option<(crate::model::Blob, u64, usize)> {
    let segment = segments.get(range.segment as usize)?;
    let is_inside = range.offset.checked_add(range.bytes)? <= segment.bytes;
    is_inside.then(|| {
        (
            segment.blob,
            (segment.offset + range.offset).into(),
            range.bytes as usize,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Blob, BlobId};

    #[test]
    fn a_range_cannot_leave_its_segment() {
        let blob = Blob {
            id: BlobId([1; 32]),
            bytes: 100,
        };
        let segments = [Segment {
            blob,
            offset: 20,
            bytes: 10,
        }];
        let found = [(0, 4, 6), (0, 4, 7), (0, u32::MAX, 2), (1, 0, 1)].map(|(segment, offset, bytes)| {
            locate(
                &segments,
                SegmentRange {
                    segment,
                    offset,
                    bytes,
                },
            )
        });
        assert_eq!(found, [Some((blob, 24, 6)), None, None, None]);
    }
}
