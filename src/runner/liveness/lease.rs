//! The right of exclusive agents to act: the runner's half of "at most one".
//!
//! A lease ends `fence_after` after the *sending* of the last heartbeat that was acknowledged, by
//! the clock that goes on while the machine is suspended ([`BootInstant`]). Managers replace an exclusive agent only later than that,
//! so whoever stops at the end never overlaps with the replacement.
//!
//! A lease that has ended is not revived by a late acknowledgement: meanwhile the agents may have
//! been given to others, and the list this runner holds may be old. It takes a new session, whose
//! opening is an entry of the log, and a list of agents read after that entry.

use std::time::Duration;

use tokio::{sync::watch, time::sleep};

use super::{boot_instant::BootInstant, fence::Fence};
use crate::connection::pace::HEARTBEAT;

/// How long before the end of a lease agents get their stop signal. It leaves time for two heartbeats.
fn notice(lease: Duration) -> Duration {
    (lease / 8).min(lease.saturating_sub(2 * HEARTBEAT))
}

/// The current state of the lease.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct LeaseState {
    /// The expiry time, once a heartbeat has been acknowledged.
    until: Option<BootInstant>,
    /// Whether the list of agents is at least as recent as the lease.
    fresh: bool,
    /// See [`notice`].
    notice: Duration,
}

impl LeaseState {
    fn live(self, now: BootInstant) -> bool {
        self.fresh && self.until.is_some_and(|until| now < until)
    }

    fn allows_start(self) -> bool {
        self.live(BootInstant::now() + self.notice)
    }

    fn open(&mut self, now: BootInstant) {
        if !self.live(now) {
            *self = Self::default();
        }
    }

    fn renew(&mut self, until: BootInstant, now: BootInstant) -> Result<(), Lapsed> {
        if self.until.is_some_and(|until| until <= now) {
            return Err(Lapsed);
        }
        self.until = self.until.max(Some(until));
        Ok(())
    }
}

/// The lease as the session sees it. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Lease {
    terms: watch::Sender<LeaseState>,
    fence: Fence,
}

/// The late acknowledgement of a lease that has ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Lapsed;

impl Lease {
    /// None yet; `fence` ends its agents when it ends.
    pub(crate) fn new(fence: Fence) -> Self {
        Self {
            terms: watch::Sender::new(LeaseState::default()),
            fence,
        }
    }

    /// Another one, that has not begun.
    pub(crate) fn anew(&self) -> Self {
        Self::new(self.fence.clone())
    }

    /// What ends exclusive agents with this lease.
    pub(crate) fn fence(&self) -> &Fence {
        &self.fence
    }

    fn change(&self, change: impl FnOnce(&mut LeaseState)) {
        self.terms.send_modify(|terms| {
            change(terms);
            if let Some(until) = terms.until.filter(|_| terms.fresh) {
                self.fence.set(if planted!(LeaseNotKept) {
                    until + Duration::from_secs(3600)
                } else {
                    until
                });
                self.fence.set_notice(terms.notice);
            }
        });
    }

    /// A new session is open. A lease that goes on is kept; any other begins anew, with a new list.
    pub(crate) fn open(&self) {
        self.change(|terms| terms.open(BootInstant::now()));
    }

    /// A list of agents that was read after the session opened is in effect.
    pub(crate) fn list_taken(&self) {
        self.change(|terms| terms.fresh = true);
    }

    /// A heartbeat sent at `sent` was acknowledged.
    ///
    /// # Errors
    /// [`Lapsed`] when the lease had ended before; nothing is changed.
    pub(crate) fn renew(&self, sent: BootInstant, fence_after: Duration) -> Result<(), Lapsed> {
        let mut result = Ok(());
        self.change(|terms| {
            result = terms.renew(sent + fence_after, BootInstant::now());
            terms.notice = notice(fence_after);
        });
        result
    }

    /// Whether exclusive agents may act now.
    pub(crate) fn live(&self) -> bool {
        self.terms.borrow().live(BootInstant::now())
    }

    /// Whether a new process would not be told to stop right away.
    pub(crate) fn allows_start(&self) -> bool {
        self.terms.borrow().allows_start()
    }

    /// Waits until [`Self::allows_start`].
    pub(crate) async fn start_allowed(&self) {
        // The sender lives in `self`, so the wait can't fail.
        let _ = self
            .terms
            .subscribe()
            .wait_for(|terms| terms.allows_start())
            .await;
    }

    /// Waits until exclusive agents may act.
    pub(crate) async fn begun(&self) {
        let mut terms = self.terms.subscribe();
        // The sender lives in `self`, so the wait can't fail.
        let _ = terms.wait_for(|terms| terms.live(BootInstant::now())).await;
    }

    /// Waits until exclusive agents must not act any more.
    pub(crate) async fn ended(&self) {
        planted!(LeaseNotKept => std::future::pending::<()>().await);
        let mut terms = self.terms.subscribe();
        loop {
            let now = *terms.borrow_and_update();
            let Some(until) = now.until.filter(|_| now.live(BootInstant::now())) else {
                return;
            };
            tokio::select! {
                // Of a machine that was suspended it takes longer; the fence's thread is not late.
                () = sleep(until.left()) => {}
                _ = terms.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FENCE: Duration = Duration::from_secs(8);

    fn second(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn it_begins_with_a_list_and_an_acknowledgement() {
        let now = BootInstant::now();
        let mut terms = LeaseState::default();
        terms.open(now);
        terms.fresh = true;
        assert!(!terms.live(now), "nobody has counted this runner yet");
        terms.renew(now + FENCE, now).unwrap();
        assert!(terms.live(now));

        let mut terms = LeaseState::default();
        terms.open(now);
        terms.renew(now + FENCE, now).unwrap();
        assert!(!terms.live(now), "what shall run is not known yet");
        terms.fresh = true;
        assert!(terms.live(now));
    }

    #[tokio::test]
    async fn it_ends_by_the_sending_not_by_the_acknowledgement() {
        let lease = Lease::new(Fence::start(tempfile::NamedTempFile::new().unwrap().path()).unwrap());
        lease.list_taken();
        let sent = BootInstant(BootInstant::now().0.saturating_sub(second(5)));
        lease.renew(sent, FENCE).unwrap();
        // An older heartbeat's acknowledgement that comes later takes nothing away.
        lease.renew(sent, FENCE - second(1)).unwrap();
        assert!(lease.live());
        assert_eq!(lease.terms.borrow().until, Some(sent + FENCE));
        // One that was sent so long ago that its lease is over begins none.
        let lease = Lease::new(Fence::start(tempfile::NamedTempFile::new().unwrap().path()).unwrap());
        lease.list_taken();
        lease.renew(sent, second(5)).unwrap();
        lease.ended().await;
        assert!(!lease.live());
    }

    #[test]
    fn a_late_acknowledgement_revives_nothing() {
        let now = BootInstant::now();
        let mut terms = LeaseState {
            until: Some(now + FENCE),
            fresh: true,
            ..LeaseState::default()
        };
        let (late, until) = (now + FENCE, now + second(15));
        assert_eq!(terms.renew(until, late), Err(Lapsed));
        assert!(!terms.live(late));
        // A new session, without a list that was read in it, does not revive it either.
        terms.open(late);
        terms.renew(until, late).unwrap();
        assert!(!terms.live(late));
        terms.fresh = true;
        assert!(terms.live(late));
    }

    #[test]
    fn a_list_of_an_earlier_session_begins_none() {
        let now = BootInstant::now();
        let mut terms = LeaseState::default();
        terms.open(now);
        terms.fresh = true;
        terms.open(now);
        terms.renew(now + FENCE, now).unwrap();
        assert!(!terms.live(now));
    }

    #[test]
    fn a_change_of_session_in_time_keeps_it() {
        let now = BootInstant::now();
        let mut terms = LeaseState {
            until: Some(now + FENCE),
            fresh: true,
            ..LeaseState::default()
        };
        terms.open(now + second(7));
        assert!(terms.live(now + second(7)));
    }
}
