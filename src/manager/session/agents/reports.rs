//! The reports of one session that wait for the log: the latest of each placement, in order.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    model::{MAX_REPLICA_REASON, PlacementId, Revision, session::PlacementReport},
    session::connection::outbox::Waiting,
};

/// Reports of one proposal, at most.
pub(in crate::session) const BATCH: usize = 200;

/// Placements whose reports may wait.
const MOST: usize = 20_000;

/// The latest report of each placement.
#[derive(Default)]
pub(in crate::session) struct Reports(BTreeMap<PlacementId, PlacementReport>);

impl Reports {
    /// Takes a report in, unless a later one is here already. False when more placements are told of than
    /// a container can have: the runner names them, and must not fill the memory.
    pub(in crate::session) fn add(&mut self, report: PlacementReport) -> bool {
        let known = self.0.get(&report.placement);
        if known.is_none_or(|known| order(known) <= order(&report)) {
            self.0.insert(report.placement, bounded(report));
        }
        self.0.len() <= MOST
    }
}

impl Waiting for Reports {
    type Batch = Vec<PlacementReport>;

    const APART: Duration = Duration::ZERO;

    fn take(&mut self) -> Option<Self::Batch> {
        let mut taken = Vec::new();
        while taken.len() < BATCH
            && let Some((_, report)) = self.0.pop_first()
        {
            taken.push(report);
        }
        (!taken.is_empty()).then_some(taken)
    }

    fn put_back(&mut self, batch: Self::Batch) {
        for report in batch {
            let known = self.0.get(&report.placement);
            if known.is_none_or(|known| order(known) < order(&report)) {
                self.0.insert(report.placement, report);
            }
        }
    }
}

/// Later epochs, and within one later observations, are greater.
fn order(report: &PlacementReport) -> (Revision, u64) {
    (report.epoch, report.number)
}

/// A report as it goes into the log.
pub(in crate::session) fn bounded(mut report: PlacementReport) -> PlacementReport {
    if let Some((end, _)) = report.reason.char_indices().nth(MAX_REPLICA_REASON) {
        report.reason.truncate(end);
    }
    report.details = report.details.bounded();
    report
}

#[cfg(test)]
mod tests {
    use std::{
        future::pending,
        sync::{Arc, Mutex},
    };

    use futures::future::BoxFuture;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::{
        command::{Outcome, Rejection, Reply},
        consensus::ProposeError,
        model::{AgentId, AgentState, ReplicaId},
        session::connection::outbox::{Answer, Outbox},
    };

    fn report(n: u64, epoch: Revision, state: AgentState) -> PlacementReport {
        PlacementReport {
            placement: PlacementId(n),
            replica: ReplicaId {
                agent: AgentId(n),
                ordinal: 1,
            },
            epoch,
            generation: 1,
            state,
            reason: String::new(),
            restarts: 0,
            number: 0,
            exit_code: None,
            details: Default::default(),
        }
    }

    /// When it was, and of what.
    type Proposal = (Instant, Vec<PlacementReport>);

    /// A log that answers as it is told, and keeps what was proposed.
    #[derive(Clone, Default)]
    struct Log {
        proposed: Arc<Mutex<Vec<Proposal>>>,
        answers: Arc<Mutex<Vec<Answer>>>,
    }

    impl Log {
        fn answering(answers: impl IntoIterator<Item = Answer>) -> Self {
            let mut answers: Vec<_> = answers.into_iter().collect();
            answers.reverse();
            Self {
                answers: Arc::new(Mutex::new(answers)),
                ..Self::default()
            }
        }

        /// Runs the reports until it has nothing more to do; a rejection ends it.
        async fn drain(&self, reports: &mut Outbox<Reports>) -> Option<Rejection> {
            let propose = |reports: &Vec<PlacementReport>| -> Option<BoxFuture<'static, Answer>> {
                let proposal = (Instant::now(), reports.clone());
                self.proposed.lock().unwrap().push(proposal);
                let answer = self.answers.lock().unwrap().pop();
                Some(Box::pin(async move {
                    // Without an answer it hangs, as a proposal does for a while.
                    match answer {
                        Some(answer) => answer,
                        None => pending().await,
                    }
                }))
            };
            timeout(Duration::from_secs(60), reports.run(propose)).await.ok()
        }

        fn proposed(&self) -> Vec<Vec<PlacementReport>> {
            let proposed = self.proposed.lock().unwrap();
            proposed.iter().map(|(_, reports)| reports.clone()).collect()
        }
    }

    fn taken() -> Answer {
        Ok(Reply {
            revision: 1,
            replayed: false,
            result: Ok(Outcome::Done),
        })
    }

    use AgentState::{Failed, Running, Starting};

    /// The runner names them, and nothing drains while there is no quorum.
    #[test]
    fn reports_of_more_placements_than_a_container_has_are_refused() {
        let mut reports = Reports::default();
        let tells = |reports: &mut Reports, n| reports.add(report(n, 1, AgentState::Running));
        assert!((0..MOST as u64).all(|n| tells(&mut reports, n)));
        assert!(tells(&mut reports, 7), "one that is known already is no more");
        assert!(!tells(&mut reports, MOST as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn what_gathers_meanwhile_is_one_proposal_with_the_latest_of_each() {
        let log = Log::default();
        let mut reports = Outbox::<Reports>::default();
        reports.waiting.add(report(1, 5, Starting));
        assert_eq!(log.drain(&mut reports).await, None);
        reports.waiting.add(report(1, 5, Running));
        reports.waiting.add(report(2, 5, Starting));
        reports.waiting.add(report(2, 5, Running));
        reports.waiting.add(report(2, 4, Failed));
        assert_eq!(log.drain(&mut reports).await, None);
        assert_eq!(log.proposed().len(), 1, "one at a time");

        // The first one is answered.
        reports.answer(taken());
        log.drain(&mut reports).await;
        assert_eq!(log.proposed()[1], [report(1, 5, Running), report(2, 5, Running)]);
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_not_confirmed_is_proposed_again_until_it_is() {
        let lost = || Err(ProposeError::Unknown("no quorum".into()));
        let log = Log::answering([lost(), Err(ProposeError::Overloaded), lost(), taken()]);
        let mut reports = Outbox::<Reports>::default();
        reports.waiting.add(report(1, 5, Running));
        assert_eq!(log.drain(&mut reports).await, None);
        assert_eq!(log.proposed(), vec![vec![report(1, 5, Running)]; 4]);
        let attempts: Vec<_> = log.proposed.lock().unwrap().iter().map(|(at, _)| *at).collect();
        assert!(
            attempts.is_sorted_by(|one, next| one < next),
            "it waits between attempts"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_newer_report_is_not_undone_by_one_that_comes_back() {
        let mut reports = Outbox::<Reports>::default();
        reports.waiting.add(report(1, 5, Starting));
        reports.waiting.add(report(2, 5, Starting));
        Log::default().drain(&mut reports).await;
        reports.waiting.add(report(1, 5, Running));
        reports.answer(Err(ProposeError::Stopping));
        let log = Log::answering([taken()]);
        log.drain(&mut reports).await;
        assert_eq!(log.proposed(), [[report(1, 5, Running), report(2, 5, Starting)]]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_ends_it_and_large_batches_are_cut() {
        let over = Rejection::Busy("over".into());
        let rejected = Ok(Reply {
            result: Err(over.clone()),
            revision: 2,
            replayed: false,
        });
        let log = Log::answering([taken(), rejected]);
        let mut reports = Outbox::<Reports>::default();
        for agent in 0..=BATCH as u64 {
            let reason = "ä".repeat(2 * MAX_REPLICA_REASON);
            reports.waiting.add(PlacementReport {
                reason,
                ..report(agent, 5, Running)
            });
        }
        assert_eq!(log.drain(&mut reports).await, Some(over));
        let sizes: Vec<_> = log.proposed().iter().map(Vec::len).collect();
        assert_eq!(sizes, [BATCH, 1]);
        assert_eq!(log.proposed()[1][0].reason, "ä".repeat(MAX_REPLICA_REASON));
    }
}
