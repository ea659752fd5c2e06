//! Checks that health fails and an alert fires while callers or a schedule see a lasting failure, and that both clear afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::availability::{SECOND, ended};
use super::{Findings, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::LASTING;
use crate::service::{AGENTS, REPORT};

/// The operations: a read of the health, a finished run of the schedule, and the evaluation of the rules.
pub(crate) const HEALTH: &str = "health";
pub(crate) const RUNS: &str = "runs";
pub(crate) const ALERTS: &str = "alerts";

/// The interval of scrapes and of rule evaluations.
pub(crate) const SCRAPE_SECONDS: u64 = 5;

/// Health must fail, and an alert must fire, once a failure has lasted this many seconds.
const HEALTH_SECONDS: u64 = 120;
pub(crate) const ALERT_SECONDS: u64 = 190;

/// The cluster may see a recovery this long before the clients do.
const LEAD: u64 = 10 * SECOND;

/// This alert describes the disk of the machine that runs the harness.
const UNRELATED: &str = "QuorateDiskFilling";

/// The result of evaluating the alert rules.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Alerts {
    /// The seconds of the history at which each alert was firing.
    pub firing: BTreeMap<String, BTreeSet<u64>>,
    /// The alerts that keep firing if the metrics stay as they were at the end.
    pub remaining: Vec<String>,
}

/// A period in which an agent answered no call, or a schedule finished no run.
struct Failure {
    agent: &'static str,
    from: u64,
    to: u64,
}

impl Failure {
    /// The period in which an alarm with this delay must be raised.
    fn after(&self, seconds: u64) -> Range<u64> {
        self.from + seconds * SECOND..self.to.saturating_sub(LEAD)
    }

    fn describe(&self, at: u64) -> String {
        format!(
            "`{}` had not succeeded for {} s",
            self.agent,
            (at - self.from) / SECOND
        )
    }
}

/// Judges a history.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let (evaluations, calls): (Vec<_>, Vec<_>) = calls(history, workload)
        .into_iter()
        .partition(|call| call.f() == ALERTS);
    let alerts = evaluations
        .iter()
        .find_map(|call| Alerts::deserialize(call.answered()?).ok());
    let reads: Vec<_> = calls
        .iter()
        .filter(|call| call.f() == HEALTH && call.is_ok())
        .collect();
    let mut faults = windows(history);
    faults.retain(|fault| fault.from < fault.to);
    let failures = failures(&calls);
    // A fault that is meant to cause a lasting failure proves nothing without one.
    let is_due = |seconds: u64| {
        faults.iter().any(|fault| fault.fault.starts_with(LASTING))
            || failures
                .iter()
                .any(|one| !one.after(seconds + SCRAPE_SECONDS).is_empty())
    };
    let mut verdicts = vec![
        recovers(workload, &calls, &faults),
        alerts_clear(workload, alerts.as_ref()),
    ];
    if is_due(HEALTH_SECONDS) {
        verdicts.push(health_fails(workload, &failures, &reads));
    }
    if let Some(alerts) = alerts.filter(|_| is_due(ALERT_SECONDS)) {
        verdicts.push(alert_fires(workload, &failures, &alerts));
    }
    verdicts
}

fn is_healthy(read: &Call<'_>) -> bool {
    read.answered().is_some_and(|health| health["healthy"] == true)
}

fn failures(calls: &[Call<'_>]) -> Vec<Failure> {
    let mut failures = Vec::new();
    for (agent, f) in AGENTS
        .map(|agent| (agent, agent))
        .into_iter()
        .chain([(REPORT, RUNS)])
    {
        let successes = calls.iter().filter(|call| call.f() == f && call.is_ok());
        let bounds = calls.first().into_iter().chain(calls.last());
        let mut times: Vec<_> = successes
            .map(ended)
            .chain(bounds.map(|call| call.invoke.time))
            .collect();
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| Failure {
            agent,
            from: pair[0],
            to: pair[1],
        });
        failures.extend(gaps.filter(|gap| !gap.after(HEALTH_SECONDS).is_empty()));
    }
    failures
}

fn health_fails(workload: &str, failures: &[Failure], reads: &[&Call<'_>]) -> Verdict {
    let mut found = Findings::new(workload, "health fails during a lasting failure");
    for failure in failures {
        let period = failure.after(HEALTH_SECONDS);
        for read in reads.iter().filter(|read| period.contains(&read.invoke.time)) {
            found.looked();
            if is_healthy(read) {
                found.wrong(
                    format!("health passed when {}", failure.describe(read.invoke.time)),
                    &[read],
                );
            }
        }
    }
    found.verdict("reads during lasting failures")
}

fn alert_fires(workload: &str, failures: &[Failure], alerts: &Alerts) -> Verdict {
    let mut found = Findings::new(workload, "an alert fires during a lasting failure");
    for failure in failures {
        let period = failure.after(ALERT_SECONDS);
        let first = (period.start / SECOND).next_multiple_of(SCRAPE_SECONDS);
        for second in (first..period.end / SECOND).step_by(SCRAPE_SECONDS as usize) {
            found.looked();
            let mut firing = alerts.firing.iter();
            if !firing.any(|(name, seconds)| name != UNRELATED && seconds.contains(&second)) {
                found.wrong(
                    format!("no alert fired when {}", failure.describe(second * SECOND)),
                    &[],
                );
            }
        }
    }
    found.verdict("evaluations during lasting failures")
}

fn recovers(workload: &str, calls: &[Call<'_>], faults: &[Window]) -> Verdict {
    let mut found = Findings::new(workload, "health and the schedule recover");
    let mut require = |period: Range<u64>, when: &str| {
        let within = |f: &str| -> Vec<_> {
            calls
                .iter()
                .filter(|call| call.f() == f && period.contains(&ended(call)))
                .collect()
        };
        let reads = within(HEALTH);
        found.looked();
        if !reads.iter().any(|read| is_healthy(read)) {
            found.wrong(
                format!("health did not pass {when}"),
                reads.last().copied().as_slice(),
            );
        }
        if within(RUNS).is_empty() {
            found.wrong(format!("`{REPORT}` finished no run {when}"), &[]);
        }
    };
    let untils = faults.iter().skip(1).map(|next| next.from).chain([u64::MAX]);
    for (fault, until) in faults
        .iter()
        .zip(untils)
        .filter(|(fault, until)| fault.to < *until)
    {
        require(fault.to..until, &format!("after {}", fault.fault));
    }
    if faults.is_empty() {
        require(0..u64::MAX, "at any time");
    }
    found.verdict("periods")
}

fn alerts_clear(workload: &str, alerts: Option<&Alerts>) -> Verdict {
    let mut found = Findings::new(workload, "alerts clear");
    if let Some(alerts) = alerts {
        found.looked();
        for name in alerts.remaining.iter().filter(|name| *name != UNRELATED) {
            found.wrong(format!("{name} keeps firing after the faults"), &[]);
        }
    }
    found.verdict("evaluations of the rules")
}
