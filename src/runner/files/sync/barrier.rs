//! Lets tasks wait until a process's earlier writes are saved, and wakes the loop that saves them.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::Witness;
use crate::connection::reason::not_saved;

/// The longest wait for a save. An election and a new session fit in.
const HOLD: Duration = Duration::from_secs(20);

/// The longest wait of a task that only lets the saves catch up.
const CATCH_UP: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Progress {
    /// The latest time that a task has waited for.
    wanted: Option<Instant>,
    /// Every write before this time is saved.
    saved: Option<Instant>,
    /// When the last attempt that failed for good began, and why it failed.
    failed: Option<(Instant, String)>,
    /// Why the current attempt is being retried.
    delay: Option<String>,
    /// Set once no more saves follow: whether the last one has all writes.
    ended: Option<bool>,
    witness: Option<Weak<dyn Witness>>,
}

impl Progress {
    fn outcome(&self, since: Instant) -> Option<Result<(), String>> {
        if self.saved > Some(since) || self.ended == Some(true) {
            return Some(Ok(()));
        }
        let failed = self.failed.as_ref().filter(|(began, _)| *began > since);
        let why = failed.map(|(_, why)| why.as_str());
        let why = why.or(self.ended.map(|_| "its process ended first"))?;
        Some(Err(not_saved(why)))
    }
}

/// The progress of one process's saves. The next process gets another barrier, because its saves may lack this one's writes.
pub(crate) struct Barrier {
    progress: watch::Sender<Progress>,
    wake: Notify,
    /// When the last finished [`Pass`] began.
    passed: watch::Sender<Option<Instant>>,
    /// Whether a task has asked the next pass to catch up.
    is_behind: AtomicBool,
    /// The failure in the replica's status.
    unsaved: watch::Sender<Option<String>>,
}

/// One round of the loop that saves, which may or may not end in a save.
pub(crate) struct Pass<'a> {
    barrier: &'a Barrier,
    began: Instant,
    /// Whether it should attempt a save, although none may be due yet.
    pub must_catch_up: bool,
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.barrier.passed.send_replace(Some(self.began));
    }
}

impl Barrier {
    pub(crate) fn new(unsaved: watch::Sender<Option<String>>) -> Arc<Self> {
        Arc::new(Self {
            progress: watch::Sender::default(),
            wake: Notify::new(),
            passed: watch::Sender::default(),
            is_behind: AtomicBool::new(false),
            unsaved,
        })
    }

    /// Waits until every write before `since` is saved.
    ///
    /// # Errors
    /// Why the save failed, or did not finish in time. It may still succeed later.
    pub(crate) async fn wait(self: Arc<Self>, since: Instant) -> Result<(), String> {
        let mut progress = self.progress.subscribe();
        // This is no news for other waiters.
        self.progress.send_if_modified(|progress| {
            progress.wanted = progress.wanted.max(Some(since));
            false
        });
        self.wake.notify_one();
        let is_decided = |progress: &Progress| progress.outcome(since).is_some();
        let _ = timeout(HOLD, progress.wait_for(is_decided)).await;
        // The borrow keeps a save from finishing meanwhile. It would not clear a status that is set after it.
        let progress = progress.borrow();
        progress.outcome(since).unwrap_or_else(|| {
            let slow =
                || format!("a save takes over {HOLD:?}, which is too long for the output that waits for it");
            let why = progress.delay.clone().unwrap_or_else(slow);
            self.unsaved.send_if_modified(|unsaved| {
                let is_news = unsaved.is_none();
                unsaved.get_or_insert_with(|| why.clone());
                is_news
            });
            Err(not_saved(&why))
        })
    }

    /// Waits until the writes before `since` have had a chance to be saved. Unlike [`Self::wait`], this lets a cut be deferred, so a file that
    /// is being rewritten is left alone.
    pub(crate) async fn catch_up(self: Arc<Self>, since: Instant) {
        if self.progress.borrow().ended.is_some() {
            return;
        }
        let mut passed = self.passed.subscribe();
        self.is_behind.store(true, Ordering::Relaxed);
        self.wake.notify_one();
        let _ = timeout(CATCH_UP, passed.wait_for(|began| *began > Some(since))).await;
    }

    pub(crate) fn begin_pass(&self) -> Pass<'_> {
        Pass {
            barrier: self,
            began: Instant::now(),
            must_catch_up: self.is_behind.swap(false, Ordering::Relaxed),
        }
    }

    pub(crate) fn set_witness(&self, witness: Option<Weak<dyn Witness>>) {
        self.progress.send_if_modified(|progress| {
            progress.witness = witness;
            false
        });
    }

    /// The next process may use the same witness for a directory that lacks this one's writes.
    fn witness(&self) -> Option<Arc<dyn Witness>> {
        let progress = self.progress.borrow();
        progress
            .witness
            .as_ref()
            .filter(|_| progress.ended.is_none())?
            .upgrade()
    }

    /// Whether all writes so far are known to be saved, so that there is no need to wait.
    pub(crate) fn is_saved(&self) -> bool {
        // The first save of a process also tells the managers where its files are.
        let has_saved = self.progress.borrow().saved.is_some();
        has_saved && self.witness().is_some_and(|witness| witness.is_saved())
    }

    /// See [`Witness::is_unchanged_since`].
    pub(crate) fn is_unchanged_since(&self, since: Instant) -> bool {
        self.witness()
            .is_some_and(|witness| witness.is_unchanged_since(since.into_std()))
    }

    /// Whether the replica's status says that its saves fail.
    pub(crate) fn is_failing(&self) -> bool {
        self.unsaved.borrow().is_some()
    }

    /// Returns when a task has begun to wait.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Whether a task needs another save.
    pub(crate) fn is_awaited(&self) -> bool {
        let progress = self.progress.borrow();
        progress
            .wanted
            .is_some_and(|since| progress.outcome(since).is_none())
    }

    /// Records a save whose cut was taken after `began`. With `is_last`, the process had exited.
    pub(crate) fn record_save(&self, began: Instant, is_last: bool) {
        self.progress.send_modify(|progress| {
            if progress.ended.is_none() {
                (progress.saved, progress.delay) = (Some(began), None);
                progress.ended = is_last.then_some(true);
            }
        });
    }

    /// Records a failed attempt. Tasks keep waiting if it `is_temporary`.
    pub(crate) fn record_failure(&self, began: Instant, why: &str, is_temporary: bool) {
        self.progress.send_modify(|progress| match is_temporary {
            true => progress.delay = Some(why.into()),
            false => progress.failed = Some((began, why.into())),
        });
    }

    /// Fails all waits for writes that are not saved by now.
    pub(crate) fn close(&self) {
        self.progress
            .send_modify(|progress| _ = progress.ended.get_or_insert(false));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::time::advance;

    use super::*;

    async fn later() -> Instant {
        advance(Duration::from_millis(1)).await;
        Instant::now()
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_attempt_that_began_later_decides_a_wait() {
        let barrier = Barrier::new(watch::Sender::default());
        let (before, since, after) = (later().await, later().await, later().await);
        let mut wait = pin!(barrier.clone().wait(since));
        barrier.record_save(before, false);
        barrier.record_failure(before, "the quota is full", false);
        barrier.record_failure(after, "no quorum", true);
        assert!((&mut wait).now_or_never().is_none() && barrier.is_awaited());
        barrier.record_save(after, false);
        assert_eq!((wait.await, barrier.is_awaited()), (Ok(()), false));

        let since = later().await;
        barrier.record_failure(later().await, "the quota is full", false);
        assert!(
            barrier
                .wait(since)
                .await
                .unwrap_err()
                .ends_with("the quota is full")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_in_time_and_puts_its_cause_in_the_status() {
        let unsaved = watch::Sender::default();
        let (barrier, since) = (Barrier::new(unsaved.clone()), later().await);
        barrier.record_failure(later().await, "no quorum", true);
        let why = barrier.wait(since).await.unwrap_err();
        assert!(why.ends_with("no quorum"), "{why}");
        assert_eq!(unsaved.borrow().as_deref().map(not_saved), Some(why));
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_exit_only_the_processs_own_last_save_releases_output() {
        for is_saved in [true, false] {
            let barrier = Barrier::new(watch::Sender::default());
            if is_saved {
                barrier.record_save(later().await, true);
            }
            barrier.close();
            let since = later().await;
            barrier.record_save(later().await, true);
            assert_eq!(barrier.wait(since).await.is_ok(), is_saved);
        }
    }
}
