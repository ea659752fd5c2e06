//! The latest observation of each placement: what sessions tell the managers.
//!
//! Level-triggered: a newer observation replaces the older one, and whoever opens a session tells all
//! of them, so that nothing depends on a single report arriving.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use imbl::{OrdMap, ordmap::DiffItem};
use tokio::sync::watch;

use crate::{
    agents::context::RunnerServices,
    model::{
        AgentState, PlacementId,
        session::{FromRunner, PlacementReport},
        text::without_output,
    },
};

/// All latest reports, by placement.
pub(crate) type Latest = OrdMap<PlacementId, Arc<PlacementReport>>;

/// Where agents' tasks put what they observe. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Reports {
    latest: watch::Sender<Latest>,
    /// How many there were.
    count: Arc<AtomicU64>,
}

impl Reports {
    pub(crate) fn new() -> Self {
        Self {
            latest: watch::Sender::new(Latest::new()),
            count: Arc::default(),
        }
    }

    /// Puts an observation in the place of the earlier one, with the next number.
    pub(crate) fn put(&self, mut report: PlacementReport) {
        self.latest.send_if_modified(|latest| {
            let known = latest.get(&report.placement);
            report.number = known.map_or(0, |known| known.number);
            let news = known.is_none_or(|known| **known != report);
            if news {
                // One at a time: what is sent is locked.
                report.number = self.count.fetch_add(1, Ordering::Relaxed) + 1;
                let reason = without_output(&report.reason);
                tracing::info!(
                    replica = %report.replica, epoch = report.epoch, state = ?report.state, "{reason}"
                );
                latest.insert(report.placement, Arc::new(report));
            }
            news
        });
    }

    /// Whether a placement's latest report has a final exit code, or an unknown outcome.
    pub(crate) fn has_result(&self, placement: PlacementId) -> bool {
        let latest = self.latest.borrow();
        latest
            .get(&placement)
            .is_some_and(|report| report.exit_code.is_some() || report.state == AgentState::Failed)
    }

    /// Forgets a placement.
    pub(crate) fn forget(&self, placement: PlacementId) {
        self.latest
            .send_if_modified(|latest| latest.remove(&placement).is_some());
    }

    pub(crate) fn latest(&self) -> Latest {
        self.latest.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Latest> {
        self.latest.subscribe()
    }
}

/// What a manager was told of.
#[derive(Debug, Default)]
pub(crate) struct SentReports {
    latest: Latest,
    /// Whether there is more to tell.
    pub more: bool,
}

impl SentReports {
    /// What `now` has that it was not told, `most` reports at most; from here on it was.
    pub(crate) fn next(&mut self, now: &Latest, most: usize) -> Vec<PlacementReport> {
        // The maps share all unchanged nodes, which the diff skips.
        let changed = self.latest.diff(now).filter_map(|item| match item {
            DiffItem::Add(_, report) | DiffItem::Update { new: (_, report), .. } => Some(Arc::clone(report)),
            DiffItem::Remove(..) => None,
        });
        let mut news: Vec<_> = changed.take(most + 1).collect();
        self.more = news.len() > most;
        news.truncate(most);
        if self.more {
            let placed = news.iter().map(|report| (report.placement, report.clone()));
            self.latest.extend(placed);
        } else {
            // Without those that are forgotten.
            self.latest = now.clone();
        }
        news.iter().map(|report| (**report).clone()).collect()
    }
}

/// The frames that report what has happened to agents' output since the last call. These are increments, and are not repeated.
pub(super) fn take_counts(services: &RunnerServices) -> impl Iterator<Item = FromRunner> + use<> {
    let bytes = services.dropped.swap(0, Ordering::Relaxed);
    let dropped = (bytes > 0).then_some(FromRunner::Dropped { bytes });
    let exported = services.export.take_report();
    dropped.into_iter().chain(exported.map(FromRunner::Exported))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AgentId, ReplicaId};

    fn report(n: u64, state: AgentState) -> PlacementReport {
        PlacementReport {
            placement: PlacementId(n),
            replica: ReplicaId {
                agent: AgentId(n),
                ordinal: 1,
            },
            epoch: 1,
            generation: 1,
            state,
            reason: String::new(),
            restarts: 0,
            number: 0,
            exit_code: None,
            details: Default::default(),
        }
    }

    /// A hello with all placements of a full container was larger than a frame, and the runner never had a session.
    #[test]
    fn what_is_too_much_for_one_frame_is_told_in_several_and_once() {
        let (reports, mut told) = (Reports::new(), SentReports::default());
        (0..7).for_each(|n| reports.put(report(n, AgentState::Running)));
        let next = |told: &mut SentReports| -> Vec<_> {
            let news = told.next(&reports.latest(), 3);
            news.iter().map(|report| report.placement.0).collect()
        };
        assert_eq!((next(&mut told), told.more), (vec![0, 1, 2], true));
        reports.put(report(1, AgentState::Failed));
        assert_eq!((next(&mut told), told.more), (vec![1, 3, 4], true));
        reports.forget(PlacementId(0));
        assert_eq!((next(&mut told), told.more), (vec![5, 6], false));
        assert_eq!((next(&mut told), told.more), (vec![], false));
    }

    #[test]
    fn each_observation_has_a_greater_number_and_the_same_one_keeps_its() {
        let reports = Reports::new();
        let number = |n| reports.latest()[&PlacementId(n)].number;
        reports.put(report(1, AgentState::Running));
        reports.put(report(2, AgentState::Running));
        reports.put(report(1, AgentState::Running));
        assert_eq!((number(1), number(2)), (1, 2));
        reports.put(report(1, AgentState::Stopped));
        assert_eq!((number(1), number(2)), (3, 2));
    }
}
