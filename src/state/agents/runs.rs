//! The runs of scheduled jobs.
//!
//! Between runs a job wants no replica ([`Agent::wants`]), so a deployment, an update or scaling starts nothing. During a run it
//! behaves as any other job. The leader computes the times, as it does for timers.

use std::sync::Arc;

use crate::{
    Index, State,
    command::DueRun,
    model::{
        Agent, AgentId, AgentState, Desired, EventType, JobRun, JobRuns, OverlapPolicy, RunResult, Subject,
        Timestamp, hub::Occurrence,
    },
};

/// The number of runs that one log entry starts.
const RUNS_PER_ENTRY: usize = 50;

/// The time at which the leader has to act on a job's schedule. There is none while the job is paused or stopped.
fn wake(agent: &Agent) -> Option<(Timestamp, AgentId)> {
    let (schedule, runs) = agent.spec.schedule.as_ref().zip(agent.runs.as_ref())?;
    let waits = runs.planned && runs.current.is_some() && schedule.queues();
    (agent.desired == Desired::Running && !waits).then_some((runs.due, agent.id))
}

/// The result and the exit code of a run, once all its replicas have ended. A known failure outranks an unknown outcome.
fn result_of(agent: &Agent) -> Option<(RunResult, Option<u8>)> {
    let replicas = || agent.replicas.iter().take(agent.spec.replicas as usize);
    if replicas().any(|replica| replica.ended.is_none()) {
        return None;
    }
    let failed = replicas()
        .filter(|one| one.ended != Some(AgentState::Stopped) || one.exit_code.is_some_and(|code| code != 0));
    Some(match failed.min_by_key(|one| one.outcome_unknown) {
        None => (RunResult::Succeeded, Some(0)),
        Some(one) if one.outcome_unknown => (RunResult::Unknown, None),
        Some(one) => (RunResult::Failed, one.exit_code),
    })
}

impl Index {
    pub(super) fn note_schedule(&mut self, agent: &Agent) {
        self.due_runs.extend(wake(agent));
    }

    pub(super) fn forget_schedule(&mut self, agent: &Agent) {
        wake(agent).and_then(|entry| self.due_runs.remove(&entry));
    }
}

impl State {
    /// Updates an agent's runs after a change of its spec or its desired state.
    pub(super) fn follow_schedule(&self, agent: &mut Agent) {
        let Some(rule) = agent.spec.schedule.as_ref().map(|schedule| schedule.recurrence()) else {
            agent.runs = None;
            return;
        };
        let is_new = agent.runs.is_none();
        let runs = Arc::make_mut(agent.runs.get_or_insert_with(|| {
            Arc::new(JobRuns {
                rule: rule.clone(),
                due: self.now,
                planned: false,
                current: None,
                past: Vec::new(),
                last_number: 0,
                skipped: 0,
                skipped_total: 0,
                earlier_success: None,
                earlier_result: None,
            })
        }));
        if self.is_v4() {
            (runs.earlier_success, runs.earlier_result) = (runs.last_success(), runs.last_result());
        }
        if runs.rule != rule {
            (runs.rule, runs.due, runs.planned) = (rule, self.now, false);
        }
        if is_new && self.placements_of(agent.id).any(|one| !one.is_terminal()) {
            runs.current = Some(runs.new_run(None, self.now));
        }
        if matches!(agent.desired, Desired::Stopped | Desired::Removed) {
            runs.end(RunResult::Stopped, None, self.now);
        }
    }

    fn change_runs(&mut self, id: AgentId, change: impl FnOnce(&mut JobRuns)) {
        self.change_agent(id, |agent| {
            agent.runs.as_mut().map(Arc::make_mut).map_or((), change)
        });
    }

    /// Ends the current run of a job if all its replicas have ended.
    pub(super) fn close_run(&mut self, id: AgentId) {
        let in_run = |agent: &&Arc<Agent>| agent.runs.is_some() && !agent.is_between_runs();
        let agent = self.agents.get(&id).filter(in_run);
        if let Some((result, exit_code)) = agent.and_then(|agent| result_of(agent)) {
            let now = self.now;
            self.change_runs(id, |runs| runs.end(result, exit_code, now));
        }
    }

    /// Updates a last run that ended as unknown, after a replica's result has arrived.
    pub(super) fn correct_unknown_run(&mut self, id: AgentId) {
        let agent = self.agents.get(&id).filter(|agent| agent.is_between_runs());
        if let Some(result) = agent.and_then(|agent| result_of(agent)) {
            self.change_runs(id, |runs| {
                let last = runs.past.iter_mut().rfind(|run| run.result != RunResult::Skipped);
                if let Some(run) = last.filter(|run| run.result == RunResult::Unknown) {
                    (run.result, run.exit_code) = result;
                }
            });
        }
    }

    /// Makes an operator's restart or update of a job a new run, with its own count of attempts. A scheduled run that may start
    /// again only gets another attempt.
    pub(super) fn repeat_job(&mut self, id: AgentId) {
        let Some(agent) = self
            .agents
            .get(&id)
            .filter(|agent| self.is_v4() && agent.spec.is_job())
        else {
            return;
        };
        if agent.runs.is_none() {
            self.revive(id, |_| true);
        } else if agent.spec.at_most_once && !agent.is_between_runs() {
            self.begin_run(id, None);
        }
    }

    /// Starts a run of a scheduled job for an operator. Returns false, and does nothing, for other agents and during a run.
    pub(super) fn run_by_hand(&mut self, known: &Agent) -> bool {
        let starts = known.desired == Desired::Running && known.is_between_runs();
        if starts {
            self.begin_run(known.id, None);
        }
        starts
    }

    fn begin_run(&mut self, id: AgentId, due: Option<Timestamp>) {
        let now = self.now;
        self.change_runs(id, |runs| {
            runs.end(RunResult::Stopped, None, now);
            runs.current = Some(runs.new_run(due, now));
            runs.skipped = 0;
        });
        self.revive(id, |_| true);
    }

    pub(super) fn take_due_run(&mut self, planned: &DueRun) {
        let is_as_planned = |agent: &&Arc<Agent>| {
            agent.generation == planned.generation && wake(agent) == Some((planned.seen, agent.id))
        };
        let Some(agent) = self.agents.get(&planned.agent).filter(is_as_planned) else {
            return;
        };
        let (id, occurrence, now) = (agent.id, planned.occurrence, self.now);
        if occurrence.due.unwrap_or(planned.seen) > now {
            return;
        }
        let replaces = agent
            .spec
            .schedule
            .as_ref()
            .is_some_and(|one| one.overlap == OverlapPolicy::Replace);
        let starts = occurrence.due.is_some() && (agent.is_between_runs() || replaces);
        let skips = !starts && agent.runs.as_ref().is_some_and(|runs| runs.planned);
        self.change_runs(id, |runs| {
            if skips {
                let run = runs.new_run(occurrence.due.or(Some(runs.due)), now);
                runs.record(JobRun {
                    result: RunResult::Skipped,
                    ..run
                });
            }
            (runs.due, runs.planned) = (occurrence.next.unwrap_or(Timestamp(u64::MAX)), true);
        });
        if starts {
            self.begin_run(id, occurrence.due);
        } else if skips && self.is_v4() {
            self.count_skipped_run(id);
        }
    }

    fn count_skipped_run(&mut self, id: AgentId) {
        let (mut skipped, mut current) = (0_u64, None);
        self.change_runs(id, |runs| {
            runs.skipped += 1;
            runs.skipped_total += 1;
            (skipped, current) = (runs.skipped, runs.current);
        });
        // A schedule that is due every second must not displace all other events.
        if skipped.is_power_of_two() {
            let why = match current {
                Some(run) => format!("run {} has not ended", run.number),
                None => "it could not start on time".to_owned(),
            };
            let name = self.agents.get(&id).map(|agent| agent.spec.name.clone());
            let reason = "skipped a run ".to_owned() + &format!("({skipped} in a row): {why}");
            self.tell_of(Subject::Agent(id), name, (EventType::RunSkipped, reason));
        }
    }

    /// The log time at which the leader next has to act on a schedule.
    pub fn runs_due(&self) -> Option<Timestamp> {
        self.index.due_runs.get_min().map(|(due, _)| *due)
    }

    /// The leader's decisions about the jobs that are due at the current log time. Apply must not call this, because it evaluates
    /// cron expressions.
    pub fn due_runs(&self) -> Vec<DueRun> {
        let due = self.index.due_runs.iter().take_while(|(due, _)| *due <= self.now);
        let runs = due.take(RUNS_PER_ENTRY).filter_map(|&(seen, id)| {
            let agent = self.agents.get(&id)?;
            let (schedule, runs) = agent.spec.schedule.as_ref().zip(agent.runs.as_ref())?;
            Some(DueRun {
                agent: id,
                generation: agent.generation,
                seen,
                occurrence: match runs.planned {
                    true => Occurrence::of(Some(&runs.rule), schedule.missed, seen, self.now),
                    false => Occurrence::first(runs.next_run()),
                },
            })
        });
        runs.collect()
    }
}
