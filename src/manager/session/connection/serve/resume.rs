//! Compares a hello with the state after the session has opened.
//!
//! The comparison looks up every placement of the container, and a lease does not depend on it. So when many runners reconnect
//! together, it shares the turn of the first list, which reads the same placements.

use tokio::time::{Instant, timeout_at};

use super::{Session, over};
use crate::{
    model::session::PlacementReport,
    session::{
        Refusal,
        agents::reports::{BATCH, Reports, bounded},
        connection::{open::OPENING, outbox::Waiting},
    },
};

/// The reports of a hello that were not proposed while the session opened.
pub(in crate::session) enum HelloReports {
    /// Those that change the state.
    Checked(Reports),
    /// All of them.
    Unchecked(Vec<PlacementReport>),
}

impl Session<'_> {
    /// Queues the unchecked reports that change the state. Returns reports for the placements that the runner has abandoned, which
    /// must be applied before the first list is read.
    pub(super) fn check_hello(&mut self) -> Vec<PlacementReport> {
        let Some(held) = self.unchecked.take() else {
            return Vec::new();
        };
        let (state, id) = (self.core.consensus.state(), self.handle.container);
        let abandoned = state.abandoned_placements(id, &held);
        let news = held.into_iter().filter(|report| state.report_matters(id, report));
        self.reports.waiting.put_back(news.map(bounded).collect());
        abandoned
    }

    /// Proposes the reports, and waits until this manager has applied them.
    pub(super) async fn renew_abandoned(&mut self, abandoned: &[PlacementReport]) -> Result<(), Refusal> {
        let deadline = Instant::now() + OPENING;
        let late = || Refusal::for_now("the managers did not confirm the session in time");
        for reports in abandoned.chunks(BATCH) {
            let command = self.author.report(reports.to_vec());
            let reply = timeout_at(deadline, self.author.insist(&command))
                .await
                .map_err(|_| late())?;
            reply.result.map_err(|rejection| over(&rejection))?;
            self.core
                .consensus
                .at_least(reply.revision, deadline)
                .await
                .map_err(|_| late())?;
        }
        Ok(())
    }
}
