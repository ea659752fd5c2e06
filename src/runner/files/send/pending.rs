//! A cut on its way to the managers.

use std::{io, sync::Arc, time::Instant};

use crate::{
    files::{
        cut::{Tracker, draft::Delta},
        kept::index,
    },
    model::{Blob, BlobId, digest, save::MAX_BATCHED_BYTES},
    save_format::Entry,
};

/// A cut that the managers have not confirmed.
pub(super) struct Pending {
    pub delta: Arc<Delta>,
    /// The blobs of its segments, unless it is batched.
    pub chunks: Vec<Blob>,
    pub batched: Option<u32>,
    pub save: Blob,
    pub taken: Instant,
    pub oldest_write: Instant,
    pub missed: u32,
    pub is_blank: bool,
}

impl Pending {
    pub(super) fn take(tracker: &mut Tracker, taken: Instant) -> io::Result<Self> {
        let delta = tracker.scanner.draft.take_delta()?;
        let (batched, count) = match delta.sizes()[..] {
            [size] if size <= MAX_BATCHED_BYTES as usize => (Some(size as u32), 0),
            ref sizes => (None, sizes.len()),
        };
        let is_blank =
            !tracker.scanner.scope.has_volumes()
                && tracker.scanner.draft.tree().entries().all(|(path, entry)| {
                    matches!(entry, Entry::Directory { .. }) || index::is_saved_at(path)
                });
        Ok(Self {
            is_blank,
            chunks: (0..count)
                .map(|at| digest::of(&delta.segment(at)?[..]))
                .collect::<io::Result<_>>()?,
            delta: Arc::new(delta),
            batched,
            save: Blob {
                id: BlobId(rand::random()),
                bytes: tracker.scanner.draft.tree().archive_bytes(),
            },
            taken,
            oldest_write: tracker.unsaved_since().unwrap_or(taken),
            missed: tracker.scanner.missed,
        })
    }
}
