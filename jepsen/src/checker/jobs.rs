//! Compares the status of jobs and schedules with the ledger that their processes write outside the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Findings, Verdict};
use crate::history::{Call, History, calls, windows};
use crate::nemesis::{MACHINE_DRAIN, is_planned};

/// Planned changes outside the `planned` family.
const ALSO_PLANNED: [&str; 3] = [MACHINE_DRAIN, "rolling-restart", "transfer"];

/// How a job is declared, and how its program behaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobKind {
    #[default]
    Plain,
    AtMostOnce,
    /// The first attempt fails, and `restart` is `on_failure`.
    Retried,
    /// Every attempt fails.
    Failing,
}

/// A job's status and its ledger. The numbers of a schedule are sums over all its runs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Observation {
    pub kind: JobKind,
    pub scheduled: bool,
    /// From the status: the runs that have begun, ended and succeeded, and their attempts.
    pub runs: u64,
    pub ended: u64,
    pub successes: u64,
    pub attempts: u64,
    /// From the ledger before the status was read. An attempt is committed before it starts.
    pub starts: u64,
    /// From the ledger after the status was read.
    pub finishes: u64,
}

type Reads<'a> = Vec<(Call<'a>, Observation)>;

/// Judges a history.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let mut jobs: BTreeMap<&str, Reads<'_>> = BTreeMap::new();
    for call in calls(history, workload) {
        if let Some(value) = call.answered() {
            let seen = Observation::deserialize(value)
                .ok()
                .filter(|_| call.f() == "status");
            jobs.entry(call.key())
                .or_default()
                .extend(seen.map(|seen| (call, seen)));
        }
    }
    // `holds` returns `None` where the property does not apply.
    let always = |property: &str, problem: &str, holds: fn(&Observation) -> Option<bool>| {
        let mut found = Findings::new(workload, property);
        for (job, reads) in &jobs {
            if reads.iter().any(|(_, seen)| holds(seen).is_some()) {
                found.looked();
            }
            if let Some((read, _)) = reads.iter().rfind(|(_, seen)| holds(seen) == Some(false)) {
                found.wrong(format!("`{job}` {problem}"), &[read]);
            }
        }
        found.verdict("jobs")
    };
    let mut verdicts = vec![
        always(
            "every start is counted",
            "started more often than its status shows",
            |seen| (seen.starts > 0).then_some(seen.starts <= seen.attempts),
        ),
        always("at most once", "started twice in one run", |seen| {
            (seen.kind == JobKind::AtMostOnce && seen.starts > 0).then_some(seen.starts <= seen.runs)
        }),
        always(
            "a success has finished",
            "is reported as successful, but did not finish",
            |seen| (seen.successes > 0).then_some(seen.successes <= seen.finishes),
        ),
        success_is_final(workload, &jobs),
        all_end(workload, &jobs),
    ];
    let faults = windows(history);
    let mut faults = faults.iter().filter(|one| one.from < one.to);
    if faults.all(|one| is_planned(&one.fault) || ALSO_PLANNED.contains(&one.fault.as_str())) {
        verdicts.push(always(
            "planned changes repeat no job",
            "was interrupted or repeated",
            |seen| {
                let retries = u64::from(seen.kind == JobKind::Retried);
                let completed = seen.kind == JobKind::Failing || seen.successes == seen.ended;
                Some(completed && seen.starts <= seen.runs + retries)
            },
        ));
    }
    verdicts
}

fn success_is_final(workload: &str, jobs: &BTreeMap<&str, Reads<'_>>) -> Verdict {
    let mut found = Findings::new(workload, "a success is final");
    for (job, reads) in jobs {
        for ((first, before), (second, after)) in reads.iter().zip(reads.iter().skip(1)) {
            if before.successes == 0 {
                continue;
            }
            found.looked();
            if after.successes < before.successes || !before.scheduled && after.attempts != before.attempts {
                found.wrong(format!("`{job}` changed after its success"), &[first, second]);
            }
        }
    }
    found.verdict("reads")
}

fn all_end(workload: &str, jobs: &BTreeMap<&str, Reads<'_>>) -> Verdict {
    let mut found = Findings::new(workload, "jobs end and schedules continue");
    for (job, reads) in jobs {
        found.looked();
        let first = reads.iter().find(|(read, _)| read.notes().last);
        match first.zip(reads.last()) {
            None => found.wrong(format!("`{job}` could not be read after the faults"), &[]),
            Some(((_, first), (read, last))) if !last.is_settled(first.successes) => {
                found.wrong(format!("`{job}` completed no run after the faults"), &[read]);
            }
            Some(_) => {}
        }
    }
    found.verdict("jobs")
}

impl Observation {
    /// Whether a job has ended, or a schedule has more than the `successes` that it had when the faults ended.
    pub fn is_settled(&self, successes: u64) -> bool {
        if self.scheduled {
            self.successes > successes
        } else {
            self.ended > 0
        }
    }
}
