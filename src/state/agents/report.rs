//! Applies runners' reports of placements. [`super::crashes`] decides what follows when a process keeps crashing.

use std::sync::Arc;

use crate::{
    State,
    cluster::quota::bounded,
    model::{
        AgentState, Container, ContainerId, Desired, Placement, PlacementRole, sentences,
        session::PlacementReport,
    },
};

impl State {
    /// Whether a report of a container's runner would change anything, here or in any later state: an overtaken one does not,
    /// nor one about a placement that has ended, unless it has a job's missing result.
    pub fn report_matters(&self, container: ContainerId, report: &PlacementReport) -> bool {
        let known = self.containers.get(&container);
        known.is_some_and(|known| {
            self.reported(known, report).is_some() || self.is_late_result(container, report)
        })
    }

    /// Takes a report of a container's runner in.
    pub(crate) fn report(&mut self, container: &Container, report: &PlacementReport) {
        let reported = self.reported(container, report);
        if let Some((known, _)) = reported.as_ref().filter(|_| report.state.is_terminal())
            && let Some(why) = &report.details.last_save_failure
        {
            self.note_unsaved(known, why);
        }
        if let Some((known, _)) = &reported {
            self.count_restarts(known, report);
            self.note_unknown_outcome(known, report);
            self.note_relay(known, report);
        }
        let failure = reported
            .as_ref()
            .and_then(|(known, seen)| self.note_restarts(known, seen.as_ref()?));
        match reported {
            // The end of one that is to come or to go is its migration's business, and not the replica's end.
            Some((known, Some(seen))) if seen.is_terminal() && seen.role != PlacementRole::Active => {
                self.replace_placement(&known, seen);
            }
            Some((known, Some(seen))) if seen.is_terminal() => self.note_end(&known, seen, report.exit_code),
            Some((known, Some(seen))) => self.observe_placement(&known, seen),
            Some((known, None)) => {
                if report.exit_code.is_some() && self.is_interrupted(&known) {
                    self.change_replica(known.replica, |replica| {
                        (replica.ended, replica.exit_code) = (Some(report.state), report.exit_code);
                    });
                }
                let reason = if known.leaving {
                    &known.reason
                } else {
                    &report.reason
                };
                self.end_placement(&known, Some(bounded(reason).into()));
            }
            None => {}
        }
        // This includes a job that finished just before it was told to stop.
        self.take_late_result(container.id, report);
        if let Some(replica) = failure {
            self.fail_probation(replica, &report.reason);
        }
    }

    /// The placement that a report is about, and what becomes of it: nothing where it is over. `None` if it speaks of a
    /// placement that has ended, was overtaken by a later one of the same start on its way here, or says nothing new.
    fn reported(
        &self,
        container: &Container,
        report: &PlacementReport,
    ) -> Option<(Arc<Placement>, Option<Placement>)> {
        let named = self.placements.get(&report.placement).cloned();
        let meant =
            named.or_else(|| planted!(StaleEpochAccepted).then(|| self.active(report.replica).cloned())?);
        let known = meant.filter(|known| known.container == container.id)?;
        // A runner holds no replica that waits for a container; whoever says so says nothing.
        let nonsense = report.state.is_unplaced();
        // Within an epoch a later generation is the same process.
        let current = known.epoch == report.epoch && known.generation >= report.generation;
        if nonsense || !(current || planted!(StaleEpochAccepted)) {
            return None;
        }
        let overtaken = known.reporter == container.started && report.number <= known.reported;
        // What has ended for good under an epoch is never started again under it.
        if overtaken || known.is_terminal() {
            return None;
        }
        let stopping = !self.shall_run(&known);
        if report.state.is_terminal() && stopping {
            return Some((known, None));
        }
        // What an operator asked for is not undone by a report that was on its way.
        let mut seen = (*known).clone();
        (seen.reporter, seen.reported) = (container.started, report.number);
        seen.restarts = report.restarts;
        if stopping {
            seen.state = AgentState::Stopping;
            if self.is_v5() && report.state == AgentState::Stopping && report.details.last_exit == Some(0) {
                seen.details.last_exit = Some(0);
            }
        } else {
            seen.state = report.state;
            seen.reason = bounded(&report.reason);
            seen.details = report.details.bounded();
            let unbroken = known.running_since.filter(|_| known.restarts == report.restarts);
            seen.running_since = (report.state == AgentState::Running).then(|| unbroken.unwrap_or(self.now));
        }
        (seen != *known).then_some((known, Some(seen)))
    }

    /// Before cluster version 5 the details are not stored, so a placement has those that a snapshot would restore.
    /// From then on, a job's success stays in them until its result is known.
    pub(super) fn keep_storable(&self, placement: &mut Placement) {
        if !self.is_v5() {
            placement.details = sentences::read(placement.state, &placement.reason);
        } else if self.has_exited_unsaved(placement) {
            placement.details.last_exit = Some(0);
        }
    }

    /// Whether a placement is stopped only for now. Work that it finished before it heard of that is not done again.
    pub(super) fn is_interrupted(&self, placement: &Placement) -> bool {
        self.agents.get(&placement.replica.agent).is_some_and(|agent| {
            let moves = self.index.moving.contains_key(&placement.replica);
            let was_paused = placement.leaving && placement.details.resumed_while_stopping;
            placement.role == PlacementRole::Active
                && (agent.desired == Desired::Paused || was_paused || placement.displaced.is_some() || moves)
                && !self.is_superseded(agent, placement)
        })
    }
}
