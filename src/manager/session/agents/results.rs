//! Commits the results of jobs that a returning runner has in its hello.
//!
//! They must precede the session. A rebooted runner is admitted only after its placements have ended, and a container that becomes
//! ready gets the waiting replicas at once. Either would start a finished job again.

use super::reports::{BATCH, bounded};
use crate::{
    model::session::{Hello, LIST_PART, PlacementReport},
    session::{Core, access::proposer::RunnerProposer},
};

/// The stored results of a hello, and its reports that have an exit code.
pub(in crate::session) struct JobResults(Vec<PlacementReport>);

impl JobResults {
    pub(in crate::session) fn of(hello: &Hello) -> Self {
        let ended = hello.placements.iter().filter(|one| one.exit_code.is_some());
        let results = ended.chain(&hello.results).take(2 * LIST_PART);
        // A result is the last report of its placement, whichever runner process has numbered the earlier ones.
        let last = |one: &PlacementReport| {
            let mut result = bounded(one.clone());
            result.number = u64::MAX;
            // A hello has no details. The only stored result without an exit code is a success whose files are not saved.
            if result.exit_code.is_none() {
                result.details.last_exit = Some(0);
            }
            result
        };
        Self(results.map(last).collect())
    }

    /// Proposes the results that cannot wait. The caller has verified the runner's key, and sets the time limit.
    pub(in crate::session) async fn commit(&self, core: &Core, author: &RunnerProposer) {
        let container = author.container;
        for batch in self.0.chunks(BATCH) {
            let state = core.consensus.state();
            let urgent = batch.iter().filter(|one| state.is_urgent_result(container, one));
            let reports: Vec<_> = urgent.cloned().collect();
            // Until the runner is admitted, it reports on behalf of its predecessor.
            let boot = state.container(container).map(|known| known.boot);
            if let Some(boot) = boot.filter(|_| !reports.is_empty()) {
                let mut predecessor = author.clone();
                predecessor.boot = boot;
                let command = predecessor.report(reports);
                if let Err(rejection) = author.insist(&command).await.result {
                    tracing::debug!(%container, %rejection, "the results of jobs were rejected");
                }
            }
        }
    }
}
