//! Tracks whether the clients are being served, so that a fault can last until service has returned.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long every client must have succeeded.
const STEADY: Duration = Duration::from_secs(7);

/// For each agent and client: the ends of the first and the last call of its current series of successes.
type Series = BTreeMap<(&'static str, usize), Option<(Instant, Instant)>>;

/// The latest results of the clients.
#[derive(Debug, Default)]
pub struct Streaks(Mutex<Series>);

impl Streaks {
    fn lock(&self) -> MutexGuard<'_, Series> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, agent: &'static str, client: usize, succeeded: bool) {
        let (mut all, now) = (self.lock(), Instant::now());
        let series = all.entry((agent, client)).or_default();
        *series = succeeded.then(|| (series.map_or(now, |(first, _)| first), now));
    }

    /// Waits until all calls to `agents` have succeeded for a while, or for `limit`. The checker judges the result.
    pub async fn await_service(&self, agents: &[&str], limit: Duration) {
        let began = Instant::now();
        let is_served = || {
            let all = self.lock();
            let mut series = all.iter().filter(|((agent, _), _)| agents.contains(agent));
            !all.is_empty()
                && series.all(|(_, one)| one.is_some_and(|(first, last)| last >= first.max(began) + STEADY))
        };
        while began.elapsed() < limit && !is_served() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}
