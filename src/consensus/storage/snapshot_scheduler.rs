//! Staggers snapshots so that one manager writes at a time, the leader last.
//!
//! The leader grants a single permit. A manager polls the leader while it holds or waits for the permit, and releases it when its
//! snapshot is written. A manager that stops polling loses the permit or its pending request. After a leader change, two
//! snapshots may overlap once.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    core::{Core, Route},
    model::ManagerId,
    replication::requests::SnapshotPermitRequest,
};

/// Who has not asked for so long has lost its turn.
const LAPSES: Duration = Duration::from_secs(2);

/// All managers come to the same entry at about the same time. The leader lets so much pass, so that the others have asked.
const FIRST_THE_OTHERS: Duration = Duration::from_secs(1);

/// How long the leader may take to answer.
const ANSWER: Duration = Duration::from_millis(250);

/// The leader's record of which manager may write a snapshot.
#[derive(Debug, Default)]
pub(crate) struct SnapshotScheduler(Mutex<PermitTable>);

#[derive(Debug, Default)]
struct PermitTable {
    /// The managers that hold or want the permit, with the times of their first and latest requests.
    who: BTreeMap<ManagerId, (Instant, Instant)>,
    writes: Option<ManagerId>,
}

impl SnapshotScheduler {
    /// Whether it is a manager's turn, which has to ask again while it writes. The `last` one waits for all others that ask.
    pub fn take(&self, id: ManagerId, last: bool) -> bool {
        let now = Instant::now();
        let mut asked = self.lock();
        asked.who.retain(|_, (_, lately)| now - *lately < LAPSES);
        let (first, lately) = asked.who.entry(id).or_insert((now, now));
        *lately = now;
        let waited = now - *first >= FIRST_THE_OTHERS;
        let alone = asked.who.len() == 1;
        let writes = asked.writes.filter(|id| asked.who.contains_key(id));
        let free = !last || (waited && alone);
        asked.writes = writes.or(free.then_some(id));
        asked.writes == Some(id)
    }

    /// Notes that a manager writes no more, and does not want to.
    pub fn end(&self, id: ManagerId) {
        self.lock().who.remove(&id);
    }

    fn lock(&self) -> MutexGuard<'_, PermitTable> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A manager's handle for acquiring and releasing the permit.
#[derive(Debug, Default)]
pub(crate) struct SnapshotPermit {
    asked: bool,
}

impl SnapshotPermit {
    /// Whether it is this manager's turn; to be asked again while it writes. One that writes in any case does not `wait`
    /// for the others if it leads: they are to wait for it.
    pub async fn take(&mut self, core: &Core, wait: bool) -> bool {
        self.asked = true;
        match core.route() {
            Route::Here => core.turns.take(core.me.id, wait),
            Route::There(links) => {
                let question = SnapshotPermitRequest { wanted: true };
                links.questions.ask(&question, ANSWER).await.unwrap_or(false)
            }
            Route::Nowhere => false,
        }
    }

    /// Lets the next one write.
    pub async fn end(&mut self, core: &Core) {
        if !mem::take(&mut self.asked) {
            return;
        }
        match core.route() {
            Route::Here => core.turns.end(core.me.id),
            Route::There(links) => {
                // Where this gets lost the turn lapses.
                let _ = links
                    .questions
                    .ask(&SnapshotPermitRequest { wanted: false }, ANSWER)
                    .await;
            }
            Route::Nowhere => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Manager 1 leads. Who writes after all of them have asked, and some time has passed.
    async fn asked(turns: &SnapshotScheduler, who: &[ManagerId]) -> Option<ManagerId> {
        advance(Duration::from_millis(250)).await;
        let writes: Vec<_> = who.iter().filter(|id| turns.take(**id, **id == 1)).collect();
        assert!(writes.len() <= 1, "{writes:?}");
        writes.first().map(|id| **id)
    }

    #[tokio::test(start_paused = true)]
    async fn managers_write_their_snapshots_one_after_the_other_and_the_leader_last() {
        let turns = SnapshotScheduler::default();
        assert_eq!(asked(&turns, &[1]).await, None);
        for _ in 0..20 {
            assert_eq!(asked(&turns, &[1, 2, 3]).await, Some(2));
        }
        turns.end(2);
        for _ in 0..20 {
            assert_eq!(asked(&turns, &[1, 3]).await, Some(3));
        }
        turns.end(3);
        assert_eq!(asked(&turns, &[1]).await, Some(1));
        assert_eq!(asked(&turns, &[1, 2]).await, Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn the_turn_of_a_manager_that_fell_silent_lapses() {
        let turns = SnapshotScheduler::default();
        assert_eq!(asked(&turns, &[2, 3]).await, Some(2));
        for _ in 0..7 {
            assert_eq!(asked(&turns, &[3]).await, None);
        }
        assert_eq!(asked(&turns, &[3]).await, Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_manager_waits_for_a_moment_only() {
        let turns = SnapshotScheduler::default();
        for _ in 0..4 {
            assert_eq!(asked(&turns, &[1]).await, None);
        }
        assert_eq!(asked(&turns, &[1]).await, Some(1));
    }
}
