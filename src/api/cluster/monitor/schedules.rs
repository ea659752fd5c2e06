//! Tracks the scheduled jobs whose last run failed, or that miss their runs.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    model::{Agent, AgentId, Desired, JobRuns, RunResult, Timestamp},
    state::State,
};

/// Why a schedule misses its runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Miss {
    /// The current run has no container.
    Unplaced,
    /// A run was skipped, and none has started or ended since.
    Skipped,
    /// The current run has stopped the previous one.
    Replaced,
    /// A run is due, and has not started.
    Late,
}

/// What is wrong with a schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::cluster) struct ScheduleProblem {
    pub has_failed: bool,
    pub miss: Option<Miss>,
}

impl ScheduleProblem {
    /// A clause whose subject is the agent, with the next step.
    pub(in crate::cluster) fn describe(self, agent: &Agent) -> String {
        let name = &agent.spec.name;
        let logs = format!("`quorate agent logs {name}` shows its output");
        match self.miss {
            None => format!("did not succeed in its last run: {logs}"),
            Some(Miss::Unplaced) => {
                format!("has no container for its run: `quorate agent get {name}` shows why")
            }
            Some(Miss::Replaced) => format!("did not finish a run before the next one replaced it: {logs}"),
            Some(Miss::Skipped | Miss::Late) if agent.is_between_runs() => {
                format!("missed its last run: `quorate agent restart {name}` runs it now")
            }
            Some(Miss::Skipped | Miss::Late) => format!(
                "misses runs, because an earlier one has not ended: {logs}, and `quorate agent restart {name}` starts it again"
            ),
        }
    }
}

struct Schedule {
    last_success: Option<Timestamp>,
    due: Timestamp,
    has_failed: bool,
    miss: Option<Miss>,
    behind_since: Option<Instant>,
}

/// All schedules that are neither paused nor stopped.
#[derive(Default)]
pub(super) struct Schedules(BTreeMap<AgentId, Schedule>);

impl Schedules {
    /// Looks at an agent that was added, changed or removed.
    pub(super) fn update(&mut self, state: &State, id: AgentId) {
        let before = self.0.remove(&id);
        let agent = state.agent(id).filter(|agent| agent.desired == Desired::Running);
        let Some((agent, runs)) = agent.and_then(|agent| Some((agent, agent.runs.as_deref()?))) else {
            return;
        };
        let last_success = runs.last_success();
        let schedule = Schedule {
            last_success,
            due: runs.due,
            has_failed: matches!(runs.last_result(), Some(RunResult::Failed | RunResult::Unknown)),
            miss: miss_of(agent, runs),
            // A success between two updates restarts the grace period.
            behind_since: before
                .filter(|old| old.last_success == last_success)
                .and_then(|old| old.behind_since),
        };
        self.0.insert(id, schedule);
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = &AgentId> {
        self.0.keys()
    }

    pub(super) fn problems(
        &mut self,
        now: Instant,
        wall: Timestamp,
        grace: Duration,
    ) -> BTreeMap<AgentId, ScheduleProblem> {
        let problems = self.0.iter_mut().filter_map(|(id, one)| {
            let miss = one.miss.or((one.due < wall).then_some(Miss::Late));
            one.behind_since = miss.and(one.behind_since.or(Some(now)));
            let is_overdue = one
                .behind_since
                .is_some_and(|since| now.duration_since(since) >= grace);
            let problem = ScheduleProblem {
                has_failed: one.has_failed,
                miss: miss.filter(|_| is_overdue),
            };
            (one.has_failed || is_overdue).then_some((*id, problem))
        });
        problems.collect()
    }
}

fn miss_of(agent: &Agent, runs: &JobRuns) -> Option<Miss> {
    if runs.current.is_some() && agent.replicas.iter().any(|one| one.unschedulable) {
        return Some(Miss::Unplaced);
    }
    let last = runs.past.last()?;
    match last.result {
        RunResult::Skipped if last.number == runs.last_number => Some(Miss::Skipped),
        RunResult::Stopped if last.ended_at == Some(runs.current?.started_at) => Some(Miss::Replaced),
        _ => None,
    }
}
