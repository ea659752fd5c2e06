//! One line in the log when the quorum or a manager is gone, and one when it is back.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::base::Base;
use crate::{consensus::Status, model::ManagerId};

/// Between two looks.
const LOOK: Duration = Duration::from_secs(1);

/// What is over sooner, such as an election, is not told.
const LASTING: Duration = Duration::from_secs(2);

impl Base {
    /// Tells of outages until the shutdown.
    pub fn tell_outages(&self) -> impl Future<Output = ()> + use<> {
        let (consensus, end) = (self.consensus.clone(), self.shutdown.clone());
        async move {
            let mut outages = Outages::default();
            while end.run_until_cancelled(sleep(LOOK)).await.is_some() {
                outages.look(&consensus.status(), Instant::now());
            }
        }
    }
}

#[derive(Default)]
struct Outages {
    quorum: Outage,
    /// Only a leader hears from the others.
    managers: BTreeMap<ManagerId, Outage>,
}

impl Outages {
    fn look(&mut self, status: &Status, now: Instant) {
        // A manager that has no cluster yet says so by itself.
        if status.managers.is_empty() {
            return;
        }
        let leads = status.leader == Some(status.id);
        let voters = || status.managers.values().filter(|manager| manager.voter);
        let heard = voters().filter(|manager| manager.healthy).count();
        let has_quorum = status.leader.is_some() && (!leads || 2 * heard > voters().count());
        match self.quorum.look(!has_quorum, now) {
            Some(News::Began(outage)) => warn!(
                outage,
                "there is no quorum: nothing can be changed until {} of the {} voters can reach each other; start \
                 the managers that are down, and check whether their addresses have changed",
                voters().count() / 2 + 1,
                voters().count()
            ),
            Some(News::Ended(after)) => info!(
                leader = status.leader,
                "there is a quorum again, after {after:.0?}"
            ),
            None => {}
        }
        self.managers
            .retain(|id, _| leads && status.managers.contains_key(id));
        for (&manager, seen) in status.managers.iter().filter(|_| leads && has_quorum) {
            match self.managers.entry(manager).or_default().look(!seen.healthy, now) {
                Some(News::Began(outage)) => {
                    warn!(
                        manager,
                        outage,
                        "a manager is not responding to the leader: check that it is running, and check its log"
                    );
                }
                Some(News::Ended(after)) => {
                    info!(manager, "a manager is responding again, after {after:.0?}")
                }
                None => {}
            }
        }
    }
}

/// Of one thing.
#[derive(Default)]
struct Outage {
    since: Option<Instant>,
    is_told: bool,
    /// How many were told. The number keeps the log from taking the next one for a repeat.
    number: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum News {
    /// With its number.
    Began(u64),
    /// With how long it lasted.
    Ended(Duration),
}

impl Outage {
    fn look(&mut self, is_gone: bool, now: Instant) -> Option<News> {
        if !is_gone {
            let since = self.since.take()?;
            return std::mem::take(&mut self.is_told).then(|| News::Ended(now - since));
        }
        let since = *self.since.get_or_insert(now);
        if self.is_told || now - since < LASTING {
            return None;
        }
        self.is_told = true;
        self.number += 1;
        Some(News::Began(self.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_told_twice_and_an_election_not_at_all() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        let is_gone = |second| (5..7).contains(&second) || (100..3700).contains(&second);
        let news = (0..4000).filter_map(|second| outage.look(is_gone(second), start + LOOK * second));
        assert_eq!(
            news.collect::<Vec<_>>(),
            [News::Began(1), News::Ended(LOOK * 3600)]
        );
    }
}
