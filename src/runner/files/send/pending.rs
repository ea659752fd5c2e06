//! A cut on its way to the managers.

use std::{io, path::Path, sync::Arc, time::Instant};

use bytes::Bytes;

use crate::{
    files::{
        cut::{Tracker, draft::Delta},
        kept::{
            CODE, HOME, REPLACED, SAVED_FILES,
            image::IMAGE,
            index::{self, Original},
            scope::Scope,
        },
    },
    model::{
        Blob, BlobId, digest, is_in_image,
        save::{MAX_BATCHED_BYTES, MAX_INLINE_SEGMENT_BYTES, SaveAge},
    },
    save_format::{Entry, Tree, compress_segment},
};

/// A cut that the managers have not confirmed.
pub(super) struct Pending {
    pub delta: Arc<Delta>,
    /// The blobs of its segments, unless it is batched.
    pub chunks: Vec<Blob>,
    pub batched: Option<u32>,
    /// Its only segment, compressed, if that may travel in a log entry.
    pub inline: Option<Bytes>,
    pub save: Blob,
    pub taken: Instant,
    pub oldest_write: Instant,
    pub missed: u32,
    pub is_blank: bool,
}

impl Pending {
    /// `is_urgent` says that output is waiting for it. Other deltas share blobs, which keeps them out of the log.
    pub(super) fn take(tracker: &mut Tracker, taken: Instant, is_urgent: bool) -> io::Result<Self> {
        let (scope, draft) = (&tracker.scanner.scope, &mut tracker.scanner.draft);
        // A start from an empty save creates the same entries again, so a replica that has written nothing needs no blob.
        let is_untouched = draft
            .tree()
            .entries()
            .all(|(path, entry)| is_prepared(scope, path, entry));
        let (delta, bytes) = if is_untouched && draft.follows_empty_save() {
            (draft.withhold()?, Tree::default().archive_bytes())
        } else {
            (draft.take_delta()?, draft.tree().archive_bytes())
        };
        let (batched, count) = match delta.sizes()[..] {
            [size] if size <= MAX_BATCHED_BYTES as usize => (Some(size as u32), 0),
            ref sizes => (None, sizes.len()),
        };
        let is_blank =
            !tracker.scanner.scope.has_volumes()
                && tracker.scanner.draft.tree().entries().all(|(path, entry)| {
                    matches!(entry, Entry::Directory { .. }) || index::is_saved_at(path)
                });
        let inline = match batched {
            Some(..=MAX_INLINE_SEGMENT_BYTES) if is_urgent => compress_segment(&delta.segment(0)?),
            _ => None,
        };
        Ok(Self {
            is_blank,
            inline,
            chunks: (0..count)
                .map(|at| digest::of(&delta.segment(at)?[..]))
                .collect::<io::Result<_>>()?,
            delta: Arc::new(delta),
            batched,
            save: Blob {
                id: BlobId(rand::random()),
                bytes,
            },
            taken,
            oldest_write: tracker.unsaved_since().unwrap_or(taken),
            missed: tracker.scanner.missed,
        })
    }

    pub(super) fn age(&self) -> SaveAge {
        SaveAge {
            content: self.taken.elapsed(),
            oldest_write: self.oldest_write.elapsed(),
        }
    }
}

/// Whether an entry is as the runner prepares it before the first start. Its umask makes directories private.
fn is_prepared(scope: &Scope, path: &Path, entry: &Entry) -> bool {
    let Entry::Directory { mode, .. } = entry else {
        return index::is_saved_at(path);
    };
    let is_top = |inner: &Path| ["", CODE, HOME, IMAGE, REPLACED].map(Path::new).contains(&inner);
    path.strip_prefix(SAVED_FILES).is_ok_and(is_top)
        || (*mode == 0o700 || is_in_image(path)) && scope.original(path) == Some(&Original::Directory)
}
