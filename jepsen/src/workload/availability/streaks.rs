//! Tracks whether the clients are being served, so that a fault can last until service has returned.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long every client must have succeeded.
const STEADY: Duration = Duration::from_secs(7);
const BRIEF: Duration = Duration::from_secs(1);

/// For each agent and client: the ends of the first and the last call of its current series of successes.
type Series = BTreeMap<(&'static str, usize), Option<(Instant, Instant)>>;

/// The latest results of the clients.
#[derive(Debug, Default)]
pub struct Streaks {
    calls: Mutex<Series>,
    /// Whether each agent was last reported as running, the cluster as healthy, and whether the schedule is on time.
    statuses: Mutex<BTreeMap<&'static str, bool>>,
}

impl Streaks {
    fn lock(&self) -> MutexGuard<'_, Series> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::workload) fn note(&self, agent: &'static str, client: usize, succeeded: bool) {
        let (mut all, now) = (self.lock(), Instant::now());
        let series = all.entry((agent, client)).or_default();
        *series = succeeded.then(|| (series.map_or(now, |(first, _)| first), now));
    }

    fn statuses(&self) -> MutexGuard<'_, BTreeMap<&'static str, bool>> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note_status(&self, agent: &'static str, is_running: bool) {
        self.statuses().insert(agent, is_running);
    }

    /// Like [`Self::await_service`], but within the same limit also waits until all replicas run. One replica serves all calls
    /// while the others are still waiting for their next restart.
    pub(crate) async fn await_recovery(&self, agents: &[&str], limit: Duration) {
        let began = Instant::now();
        self.await_service(agents, limit).await;
        while began.elapsed() < limit && self.statuses().values().any(|is_running| !is_running) {
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until all calls to `agents` have succeeded for a while, or for `limit`. The checker judges the result.
    pub async fn await_service(&self, agents: &[&str], limit: Duration) {
        self.await_streak(agents, STEADY, limit).await;
    }

    /// The same for a moment only. Returns whether they have succeeded.
    pub(crate) async fn await_success(&self, agents: &[&str], limit: Duration) -> bool {
        self.await_streak(agents, BRIEF, limit).await
    }

    /// Whether the last call of one of the agent's clients failed.
    pub(crate) fn is_failing(&self, agent: &str) -> bool {
        self.lock()
            .iter()
            .any(|((name, _), series)| *name == agent && series.is_none())
    }

    async fn await_streak(&self, agents: &[&str], length: Duration, limit: Duration) -> bool {
        let began = Instant::now();
        let is_served = || {
            let all = self.lock();
            let mut series = all.iter().filter(|((agent, _), _)| agents.contains(agent));
            !all.is_empty()
                && series.all(|(_, one)| one.is_some_and(|(first, last)| last >= first.max(began) + length))
        };
        while began.elapsed() < limit && !is_served() {
            sleep(Duration::from_millis(100)).await;
        }
        began.elapsed() < limit
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn a_recovery_also_needs_the_replicas_that_no_call_needed() {
        let (streaks, now) = (Streaks::default(), Instant::now());
        streaks
            .lock()
            .insert(("site", 0), Some((now, now + 100 * STEADY)));
        streaks.note_status("site", false);
        let recovery = || streaks.await_recovery(&["site"], 100 * STEADY);
        assert!(poll!(pin!(recovery())).is_pending());
        streaks.note_status("site", true);
        assert!(poll!(pin!(recovery())).is_ready());
    }
}
