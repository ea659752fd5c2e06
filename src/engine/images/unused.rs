//! Removes the marks of unused images: those of pulled images at once, and those of uploaded images after a delay.
//!
//! An uploaded image may have been built on the same engine, and is then also the last step in the cache of `docker build`.
//! Without it, the next build of an unchanged project gives another image, and its deploy restarts the agent.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use super::Mark;
use crate::{
    model::{BlobId, UPLOAD_REGISTRY, registry_of},
    pools::{PoolEngine, PoolError},
};

/// How long an unused uploaded image is kept.
const KEEP: Duration = Duration::from_secs(3600);

/// The most such images on one engine. Those that have been unused the longest are removed first.
const MAX_KEPT: usize = 8;

/// The uploaded images that one engine keeps, and when each was first found unused. A new leader starts the delay again.
#[derive(Debug, Default)]
pub struct UnusedUploads(BTreeMap<BlobId, Instant>);

impl UnusedUploads {
    /// Starts an image's delay again, because a pool has used it.
    pub fn forget(&mut self, digest: BlobId) {
        self.0.remove(&digest);
    }
}

impl PoolEngine {
    /// Removes those of `marks` whose images are neither `used` nor kept.
    pub async fn remove_unused(
        &self,
        mut marks: Vec<Mark>,
        used: &BTreeSet<BlobId>,
        kept: &mut UnusedUploads,
        now: Instant,
    ) -> Result<(), PoolError> {
        marks.retain(|mark| !used.contains(&mark.digest));
        let is_upload = |mark: &Mark| registry_of(&mark.reference) == UPLOAD_REGISTRY;
        let uploads = marks.iter().filter(|mark| is_upload(mark));
        let since = |digest: BlobId| kept.0.get(&digest).copied().unwrap_or(now);
        let unused = BTreeMap::from_iter(uploads.map(|mark| (mark.digest, since(mark.digest))));
        let mut recent = Vec::from_iter(unused.iter().map(|(digest, since)| (*digest, *since)));
        recent.retain(|(_, since)| now.duration_since(*since) < KEEP);
        recent.sort_by_key(|(_, since)| Reverse(*since));
        recent.truncate(MAX_KEPT);
        // An image whose removal fails must not get a new delay.
        kept.0 = unused;
        for mark in &marks {
            if !recent.iter().any(|(digest, _)| *digest == mark.digest) {
                self.remove_mark(mark).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::fake::FakeEngine;

    /// Sweeps an engine on which image 0 was pulled, the others were uploaded, and 1 is used. Returns the removed ones.
    async fn sweep(images: RangeInclusive<u8>, kept: &mut UnusedUploads, now: Instant) -> Vec<u8> {
        let tag = |n: u8| Mark::tag("ours", BlobId([n; 32]));
        let mark = |n: u8| {
            let repository = if n == 0 { "app" } else { "upload.invalid/image" };
            Mark::parse(&format!("{repository}:{}", tag(n))).unwrap()
        };
        let fake = FakeEngine::new(&[("DELETE /images/", 200, "[]")]).await;
        let engine = PoolEngine::open(&fake.endpoint()).await.unwrap();
        let (marks, used) = (
            images.clone().map(mark).collect(),
            BTreeSet::from([BlobId([1; 32])]),
        );
        engine.remove_unused(marks, &used, kept, now).await.unwrap();
        let asked = fake.asked();
        images
            .filter(|n| asked.iter().any(|request| request.contains(&tag(*n))))
            .collect()
    }

    #[tokio::test]
    async fn an_unused_upload_stays_in_the_build_cache_for_a_while() {
        let (mut kept, start) = (UnusedUploads::default(), Instant::now());
        assert_eq!(sweep(0..=3, &mut kept, start).await, [0]);
        assert!(sweep(1..=3, &mut kept, start + KEEP / 2).await.is_empty());
        kept.forget(BlobId([3; 32]));
        assert_eq!(sweep(1..=3, &mut kept, start + KEEP).await, [2]);
    }

    #[tokio::test]
    async fn the_oldest_unused_uploads_are_removed_beyond_the_limit() {
        let (mut kept, start) = (UnusedUploads::default(), Instant::now());
        assert!(sweep(2..=3, &mut kept, start).await.is_empty());
        let last = 3 + u8::try_from(MAX_KEPT).unwrap();
        assert_eq!(sweep(2..=last, &mut kept, start + KEEP / 2).await, [2, 3]);
    }
}
