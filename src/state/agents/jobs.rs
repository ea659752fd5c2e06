//! Counts the attempts of jobs, settles the outcome of interrupted ones, and keeps drains and updates from interrupting them.
//!
//! An attempt is counted before its process starts: when the replica gets an epoch, or when its runner reports a restart.
//! `Replica::attempts` is therefore an upper bound. It is reset for each run, so a placement whose replica has no attempts belongs to
//! an earlier run, and its result is ignored. Nothing is counted before cluster version 4, which turns all of these rules off.

use std::sync::Arc;

use crate::{
    State,
    cluster::quota::bounded,
    command::Rejection,
    model::{
        Agent, AgentId, AgentSpec, AgentState, ContainerId, ContainerState, Desired, OnDeadline, Placement,
        PlacementRole, Replica, ReplicaId, Timestamp, session::PlacementReport,
    },
};

impl State {
    /// A replica of a job that has been placed in its current or last run.
    fn attempted(&self, id: ReplicaId) -> Option<(&Agent, &Replica)> {
        let agent = self.agents.get(&id.agent).filter(|agent| agent.spec.is_job())?;
        let replica = agent.replica(id.ordinal).filter(|replica| replica.attempts > 0)?;
        Some((agent.as_ref(), replica))
    }

    pub(crate) fn starts_at_most_once(&self, id: ReplicaId) -> bool {
        self.agents
            .get(&id.agent)
            .is_some_and(|agent| agent.spec.at_most_once)
    }

    /// Counts the attempt that starts with a new epoch. Every attempt but the first is also a restart.
    pub(super) fn count_placement(&mut self, id: ReplicaId) {
        if self.is_v4()
            && self
                .agents
                .get(&id.agent)
                .is_some_and(|agent| agent.spec.is_job())
        {
            self.change_replica(id, |replica| replica.earlier_restarts = replica.attempts);
            self.add_attempts(id, 1);
        }
    }

    /// Counts the restarts that a runner has made since its previous report.
    pub(super) fn count_restarts(&mut self, known: &Placement, report: &PlacementReport) {
        let more = report.restarts.saturating_sub(known.restarts);
        if more > 0 && known.role == PlacementRole::Active && self.attempted(known.replica).is_some() {
            self.add_attempts(known.replica, more);
        }
    }

    /// Starts the count for the jobs that are running when the cluster is finalized.
    pub(crate) fn count_first_attempts(&mut self) {
        for one in self.placements.clone().values() {
            let is_live = one.role == PlacementRole::Active && self.shall_run(one) && !one.is_terminal();
            if is_live && self.spec_of(one).is_some_and(|spec| spec.is_job()) {
                self.add_attempts(one.replica, one.restarts.saturating_add(1));
            }
        }
    }

    fn add_attempts(&mut self, id: ReplicaId, more: u32) {
        let mut attempts = 0;
        self.change_replica(id, |replica| {
            replica.attempts = replica.attempts.saturating_add(more);
            attempts = replica.attempts;
        });
        let runs = self.touch_agent(id.agent).and_then(|agent| agent.runs.as_mut());
        if let Some(run) = runs.and_then(|runs| Arc::make_mut(runs).current.as_mut()) {
            run.attempts = run.attempts.max(attempts);
        }
    }

    /// Whether a runner may restart a job: the placement should still run, and that restart has been counted.
    pub fn allows_attempt(&self, placement: &Placement, restarts: u32) -> bool {
        self.shall_run(placement) && !placement.is_terminal() && placement.restarts >= restarts
    }

    /// Ends a job's replica without a result, unless it has ended already.
    pub(super) fn end_as_unknown(&mut self, id: ReplicaId) {
        if self
            .attempted(id)
            .is_some_and(|(_, replica)| replica.ended.is_none())
        {
            self.change_replica(id, |replica| {
                (replica.ended, replica.outcome_unknown) = (Some(AgentState::Failed), true);
            });
        }
    }

    /// Handles a failure without an exit code, which is how a runner reports that a job may have done its work.
    pub(super) fn note_unknown_outcome(&mut self, known: &Placement, report: &PlacementReport) {
        let is_unknown = report.state == AgentState::Failed && report.exit_code.is_none();
        // After a pause, a preemption or an update, the job is expected to start again.
        let is_drained = || {
            let is_wanted =
                |agent: &Arc<Agent>| agent.desired == Desired::Running && !self.is_superseded(agent, known);
            self.container(known.container)
                .is_some_and(|one| one.drain.is_some())
                && self.agents.get(&known.replica.agent).is_some_and(is_wanted)
                && known.displaced.is_none()
                && !known.details.resumed_while_stopping
        };
        // But a job that has exited by itself has done its work.
        let has_finished = || self.is_unsaved_success(report) && self.is_interrupted(known);
        let is_last = || self.shall_run(known) || is_drained() || has_finished();
        if is_unknown && known.role == PlacementRole::Active && is_last() {
            self.end_as_unknown(known.replica);
        }
    }

    /// Whether a report says that a job has exited with 0, and that its files will not be saved.
    fn is_unsaved_success(&self, report: &PlacementReport) -> bool {
        self.is_v5()
            && report.state == AgentState::Failed
            && report.exit_code.is_none()
            && report.details.last_exit == Some(0)
    }

    /// Whether a placement that is about to be stored is that of a job which has exited with 0, and has no result yet.
    pub(super) fn has_exited_unsaved(&self, next: &Placement) -> bool {
        let is_same_run = |known: &&Arc<Placement>| known.epoch == next.epoch;
        let known = self.placements.get(&next.id).filter(is_same_run);
        known.is_some_and(|known| known.details.last_exit == Some(0))
            && !next.is_terminal()
            && next.state != AgentState::Running
            && self.spec_of(next).is_some_and(|spec| spec.is_job())
    }

    /// Keeps a job from starting again after its active placement has ended without a result, if that would be wrong.
    pub(super) fn settle_interrupted_job(&mut self, ended: &Placement) {
        let id = ended.replica;
        let was_saving = self.is_v5()
            && !ended.is_terminal()
            && ended.details.last_exit == Some(0)
            && self
                .attempted(id)
                .is_some_and(|(agent, replica)| replica.ended.is_none() && !self.is_superseded(agent, ended));
        if was_saving {
            self.change_replica(id, |replica| {
                let cause = replica.reason.as_deref().unwrap_or("its placement ended");
                let reason = format!("exited with status 0, but its files may not have been saved: {cause}");
                replica.reason = Some(bounded(&reason).into());
            });
        }
        if was_saving || self.starts_at_most_once(id) {
            self.end_as_unknown(id);
        }
    }

    /// Whether a report has the result of a job's latest attempt, whose placement has ended.
    pub(super) fn is_late_result(&self, container: ContainerId, report: &PlacementReport) -> bool {
        let Some((agent, replica)) = self.attempted(report.replica) else {
            return false;
        };
        let is_current = || {
            let spec = agent.spec_of(report.generation);
            report.epoch >= agent.restarted
                && (self.defers_updates(agent) || spec.is_some_and(|spec| spec.runs_as(&agent.spec)))
        };
        let is_awaited = || replica.ended.is_none() && is_current();
        replica.previous == Some((report.placement, container))
            && replica.epoch == report.epoch
            && (is_final(&agent.spec, report) && (replica.outcome_unknown || is_awaited())
                || self.is_unsaved_success(report) && is_awaited())
    }

    pub(super) fn take_late_result(&mut self, container: ContainerId, report: &PlacementReport) {
        if self.is_late_result(container, report) {
            self.change_replica(report.replica, |replica| {
                (replica.ended, replica.exit_code) = (Some(report.state), report.exit_code);
                replica.outcome_unknown = report.exit_code.is_none();
                replica.unschedulable = false;
                replica.reason = Some(bounded(&report.reason).into());
            });
            self.correct_unknown_run(report.replica.agent);
            self.close_run(report.replica.agent);
        }
    }

    /// Whether a job could start again if this result waited for its runner's session.
    ///
    /// In a ready container the placement's own report is better, because it follows the job's last output. It also follows the
    /// last save, so a job with files waits for it for as long as the placement exists.
    pub fn is_urgent_result(&self, container: ContainerId, report: &PlacementReport) -> bool {
        let Some(placement) = self.placements.get(&report.placement) else {
            return self.is_late_result(container, report);
        };
        self.container(container)
            .is_some_and(|one| one.state != ContainerState::Ready)
            && self
                .spec_of(placement)
                .is_some_and(|spec| is_final(spec, report) && !spec.has_saves())
            && self.report_matters(container, report)
    }

    /// Whether the drain of a placement's container leaves it running, because it is a job that still has time to finish.
    pub(crate) fn awaits_job(&self, placement: &Placement, now: Timestamp) -> bool {
        let container = self.container(placement.container);
        let drain = container.and_then(|one| one.drain.as_deref());
        let Some(((agent, replica), drain)) = self.attempted(placement.replica).zip(drain) else {
            return false;
        };
        let spec = &agent.spec;
        // No operator watches a pool's drain, so it always has a limit.
        let is_of_pool = drain.on_deadline == OnDeadline::Force && !drain.discards;
        let limit = match is_of_pool {
            true => Some(spec.surplus_drain_seconds()),
            false => spec.drain_seconds.map(u64::from),
        };
        let waited = now.since(drain.started_at.unwrap_or_default()).as_secs();
        let cannot_start = self.lacks_input(placement, spec);
        // A job that keeps failing would hold the drain for ever, and its next attempt may as well start elsewhere.
        let has_retried =
            placement.restarts > 0 && drain.started_at.is_some_and(|at| replica.restarted_at > at);
        !placement.is_terminal() && !has_retried && !cannot_start && limit.is_none_or(|limit| waited < limit)
    }

    fn lacks_input(&self, placement: &Placement, spec: &AgentSpec) -> bool {
        placement.state == AgentState::Starting
            && spec.inputs().any(|(key, _)| self.input_version(&key).is_none())
    }

    /// Whether a placement is known to have no process, because it lacks an input or waits to be retried.
    fn is_stuck(&self, placement: &Placement) -> bool {
        let awaits_retry = placement.state == AgentState::Starting && placement.details.last_exit.is_some();
        let spec = self.spec_of(placement);
        awaits_retry || spec.is_some_and(|spec| self.lacks_input(placement, spec))
    }

    /// The placements of an agent that have neither ended nor been told to stop.
    fn live_attempts(&self, id: AgentId) -> impl Iterator<Item = &Arc<Placement>> {
        self.placements_of(id)
            .filter(|one| one.role == PlacementRole::Active && self.shall_run(one) && !one.is_terminal())
    }

    /// Whether a job may have a process. One that was only assigned counts, because its report may be on its way.
    fn is_working(&self, agent: &Agent) -> bool {
        agent.spec.is_job() && self.live_attempts(agent.id).any(|one| !self.is_stuck(one))
    }

    /// Whether an update leaves the current run of an agent alone.
    fn defers_updates(&self, agent: &Agent) -> bool {
        self.is_v5() && agent.runs.is_some()
    }

    /// Whether an update or a restart has replaced a placement, so that its result no longer counts.
    pub fn is_superseded(&self, agent: &Agent, placement: &Placement) -> bool {
        if self.defers_updates(agent) {
            placement.epoch < agent.restarted
        } else {
            agent.is_outdated(placement)
        }
    }

    /// Whether the current run of a job continues with its earlier spec when the job gets this one.
    pub(super) fn finishes_run(&self, known: &Agent, spec: &AgentSpec) -> bool {
        let is_protected = if self.is_v5() {
            known.runs.is_some() || self.is_working(known)
        } else {
            spec.at_most_once && known.spec.at_most_once
        };
        is_protected && spec.schedule.is_some() && !known.is_between_runs()
    }

    /// Rejects a change that would kill a job and start it from the beginning.
    pub(super) fn check_not_working(&self, known: &Agent) -> Result<(), Rejection> {
        if self.is_v5() && self.is_working(known) {
            let name = &known.spec.name;
            return Err(Rejection::Busy(format!(
                "job `{name}` is running, and this change would start it from the beginning: wait until it has ended, \
                 or run `quorate agent stop {name}` first"
            )));
        }
        Ok(())
    }

    /// Lets the replicas of a run that make no progress try again with the new spec, which may be the fix.
    pub(super) fn replace_stuck_attempts(&mut self, id: AgentId, reason: &str) {
        let is_replaced = |one: &&Arc<Placement>| {
            self.is_v5() && self.is_stuck(one) && !self.starts_at_most_once(one.replica)
        };
        let stuck: Vec<_> = self.live_attempts(id).filter(is_replaced).cloned().collect();
        for placement in &stuck {
            self.stop_placement(placement, reason);
        }
    }

    /// Rejects turning `at_most_once` on during an attempt, whose runner may be too old for it or about to restart it.
    pub(super) fn check_at_most_once(&self, known: &Agent, spec: &AgentSpec) -> Result<(), Rejection> {
        let is_turned_on = spec.at_most_once && !known.spec.at_most_once;
        let is_unfinished = |replica: &Replica| replica.attempts > 0 && replica.ended.is_none();
        if is_turned_on && known.replicas.iter().any(is_unfinished) {
            return Err(Rejection::Busy(format!(
                "job `{}` has already started, so it cannot become `at_most_once`: wait until it has ended, or stop it",
                spec.name
            )));
        }
        Ok(())
    }
}

/// Whether a report has an exit code after which a job is not retried.
fn is_final(spec: &AgentSpec, report: &PlacementReport) -> bool {
    spec.is_job()
        && report.state.is_terminal()
        && report
            .exit_code
            .is_some_and(|code| !spec.restarts_after(code == 0))
}
