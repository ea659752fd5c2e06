//! Plans a fold: the same tree, without the changes and the overwritten blocks that led to it.

use std::{collections::HashSet, os::unix::ffi::OsStrExt};

use super::{Catalog, Header, Layout, Tree, segment::ITEM_BYTES};
use crate::model::save::Segment;

/// A segment with this many bytes in use is not merged with others. That bounds a save to about 10,000 segments.
const LARGE_BYTES: usize = 1 << 20;

/// Up to this size, the last blocks share a segment with the tree, so that a small directory takes one blob.
const TINY_BYTES: usize = 32 << 10;

/// The average size of a segment of the tree.
const TREE_SEGMENT_BYTES: usize = 512 << 10;

/// The segments of a folded save: those that it keeps, followed by new ones.
#[derive(Debug)]
pub struct Fold {
    /// Their positions among the old segments.
    pub kept: Vec<usize>,
    pub new: Vec<Header>,
}

impl Fold {
    /// Plans the fold of the save that was loaded from `segments`.
    pub fn plan(catalog: &Catalog, tree: &Tree, segments: &[Segment]) -> Self {
        let mut seen = HashSet::new();
        let blocks = tree.entries().flat_map(|(_, entry)| entry.blocks());
        let blocks: Vec<_> = blocks
            .filter(|id| seen.insert(*id))
            .filter_map(|id| Some((id, catalog.find(id)?)))
            .collect();
        let mut used = vec![0; segments.len()];
        for (_, range) in &blocks {
            used[range.segment as usize] += range.bytes as usize + ITEM_BYTES;
        }
        let kept = choose_kept(catalog, segments, &used);

        let mut layout = Layout::default();
        for (id, range) in blocks {
            if kept.binary_search(&(range.segment as usize)).is_err() {
                layout.add_block(*id, range.bytes as usize);
            }
        }
        layout.end_segment_over(TINY_BYTES);
        for (path, entry) in tree.entries() {
            layout.add_change(path, None, Some(entry));
            // The boundaries depend on the entries, not on their positions. So unchanged parts of a large tree give the same blobs.
            let path = path.as_os_str().as_bytes();
            let [a, b, c, d, ..] = *blake3::hash(path).as_bytes();
            let size = 2 * path.len() + size_of_val(entry.blocks());
            if u32::from_le_bytes([a, b, c, d]) as usize % TREE_SEGMENT_BYTES < size {
                layout.end_segment_over(TREE_SEGMENT_BYTES / 4);
            }
        }
        Self {
            kept,
            new: layout.finish(),
        }
    }
}

/// The sorted positions of the segments that stay: blobs of this replica alone, without changes, and at least half in use.
fn choose_kept(catalog: &Catalog, segments: &[Segment], used: &[usize]) -> Vec<usize> {
    let may_stay = |at: &usize| {
        segments[*at].is_whole() && !catalog.has_changes[*at] && 2 * used[*at] >= segments[*at].bytes as usize
    };
    let (mut kept, dropped): (Vec<_>, Vec<_>) = (0..segments.len()).partition(may_stay);
    let mut smaller: usize = dropped.into_iter().map(|at| used[at]).sum();
    // A small segment stays only if it outweighs all smaller ones together. So there are few, and a block is copied a few times.
    kept.sort_by_key(|at| used[*at]);
    let mut merged = 0;
    for (rank, at) in kept
        .iter()
        .enumerate()
        .take_while(|(_, at)| used[**at] < LARGE_BYTES)
    {
        if used[*at] <= smaller {
            merged = rank + 1;
        }
        smaller += used[*at];
    }
    kept.drain(..merged);
    kept.sort_unstable();
    kept
}
