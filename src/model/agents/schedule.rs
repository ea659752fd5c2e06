//! Jobs that run on a schedule, and the record of their runs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AgentKind, AgentSpec, SpecError, Timestamp,
    encoding::named::named,
    hub::{MissedPolicy, Recurrence},
};

/// The times at which a job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Schedule {
    /// A cron expression with five fields, or with six of which the first is the seconds.
    #[schema(max_length = 200)]
    pub cron: String,
    /// The IANA time zone of `cron`.
    #[serde(default = "utc")]
    #[schema(default = utc)]
    pub timezone: String,
    /// The treatment of runs that could not start on time.
    #[serde(default)]
    pub missed: MissedPolicy,
    /// The treatment of a run that is due while the previous one has not ended.
    #[serde(default)]
    pub overlap: OverlapPolicy,
}

named!(Schedule, omit & ["missed", "overlap"]);

fn utc() -> String {
    "UTC".into()
}

/// The treatment of a run that is due while the previous one has not ended. Two runs never overlap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OverlapPolicy {
    /// The new run is skipped. With `missed = "all"`, it waits instead.
    #[default]
    Skip,
    /// The new run waits until the previous one has ended, and is then treated as late.
    Queue,
    /// The previous run is stopped, and the new one starts.
    Replace,
}

impl Schedule {
    /// The rule that yields the times.
    pub fn recurrence(&self) -> Recurrence {
        Recurrence::Cron {
            expression: self.cron.clone(),
            timezone: self.timezone.clone(),
        }
    }

    /// Whether a due run waits for the current one.
    pub fn queues(&self) -> bool {
        self.overlap == OverlapPolicy::Queue || self.missed == MissedPolicy::All
    }
}

impl AgentSpec {
    pub(crate) fn check_schedule(&self) -> Result<(), SpecError> {
        let Some(schedule) = &self.schedule else {
            return Ok(());
        };
        if self.kind != AgentKind::Job {
            return Err(SpecError::Rule(
                "only a job can have a `schedule`: set `kind` to `job`, or use a timer in a service",
            ));
        }
        if schedule.missed == MissedPolicy::All && schedule.overlap == OverlapPolicy::Replace {
            return Err(SpecError::Rule(
                "with `missed = all` and `overlap = replace`, missed runs would stop each other: change one of them",
            ));
        }
        schedule.recurrence().check().map_err(SpecError::Schedule)
    }
}

/// The status or the result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RunResult {
    /// The run has not ended. It may still be waiting for a container.
    Running,
    /// All replicas exited with 0.
    Succeeded,
    /// A replica failed.
    Failed,
    /// The run did not start, because it was too late or the previous one had not ended.
    Skipped,
    /// An operator stopped the job, or the next run replaced this one.
    Stopped,
    /// A replica was interrupted and not started again. It may have done all, some or none of its work.
    Unknown,
}

/// One run of a scheduled job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct JobRun {
    /// The run's number, starting at 1.
    pub number: u64,
    /// The time for which the run was scheduled; null if it was started by hand.
    pub due: Option<Timestamp>,
    /// When the run was started or skipped.
    pub started_at: Timestamp,
    /// When the run ended; null while it is running, or if it was skipped.
    pub ended_at: Option<Timestamp>,
    /// The status or the result.
    pub result: RunResult,
    /// The exit code of the first replica that failed, or 0; null if there is none.
    pub exit_code: Option<u8>,
    /// The highest number of attempts among the replicas. Absent if none has been placed.
    #[serde(default, skip_serializing_if = "super::spec::is_zero")]
    pub attempts: u32,
}

named!(JobRun, omit & ["attempts"]);

/// The progress of a job's schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct JobRuns {
    /// The rule from which `due` was computed.
    pub rule: Recurrence,
    /// The next run. Until it is `planned`, the time at which the rule was set.
    pub due: Timestamp,
    /// False until the leader has computed the first run of `rule`.
    pub planned: bool,
    /// The run that has not ended.
    pub current: Option<JobRun>,
    /// The last runs that have ended or were skipped, in that order.
    pub past: Vec<JobRun>,
    /// The number of the last run.
    pub last_number: u64,
    /// The number of runs that were skipped since the last one started.
    #[serde(default)]
    pub skipped: u64,
    /// The number of all skipped runs.
    #[serde(default)]
    pub skipped_total: u64,
    /// The value of [`Self::last_success`] once that run has left `past`.
    pub earlier_success: Option<Timestamp>,
    /// The value of [`Self::last_result`] once that run has left `past`.
    pub earlier_result: Option<RunResult>,
}

named!(
    JobRuns,
    omit & ["skipped", "skipped_total", "earlier_success", "earlier_result"]
);

/// The number of past runs that are kept.
const HISTORY: usize = 10;

impl JobRuns {
    pub fn new_run(&mut self, due: Option<Timestamp>, now: Timestamp) -> JobRun {
        self.last_number += 1;
        JobRun {
            number: self.last_number,
            due,
            started_at: now,
            ended_at: None,
            result: RunResult::Running,
            exit_code: None,
            attempts: 0,
        }
    }

    pub fn record(&mut self, run: JobRun) {
        self.past.push(run);
        self.past.drain(..self.past.len().saturating_sub(HISTORY));
    }

    pub fn end(&mut self, result: RunResult, exit_code: Option<u8>, now: Timestamp) {
        if let Some(run) = self.current.take() {
            let ended_at = Some(now);
            self.record(JobRun {
                ended_at,
                result,
                exit_code,
                ..run
            });
        }
    }

    /// When the last successful run ended.
    pub fn last_success(&self) -> Option<Timestamp> {
        let run = self.past.iter().rfind(|run| run.result == RunResult::Succeeded);
        run.and_then(|run| run.ended_at).or(self.earlier_success)
    }

    /// The result of the last run that started and has ended.
    pub fn last_result(&self) -> Option<RunResult> {
        let run = self.past.iter().rfind(|run| run.result != RunResult::Skipped);
        run.map(|run| run.result).or(self.earlier_result)
    }

    /// The time of the next run. This may evaluate a cron expression, so apply must not call it.
    pub fn next_run(&self) -> Option<Timestamp> {
        match self.planned {
            true => Some(self.due).filter(|due| due.0 < u64::MAX),
            false => self.rule.next_after(self.due),
        }
    }
}
