//! The exports that fail at the moment, for `cluster health`. Like the metrics, they belong to the whole process.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::name_of;
use crate::model::{ExportReport, TelemetrySignal, text::sanitize};

/// How long a failure or a loss is reported after it last occurred. A request that fails is retried much sooner.
const REMEMBERED: Duration = Duration::from_secs(300);

static PROBLEMS: Mutex<Problems> = Mutex::new(Problems::new());
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

#[derive(Debug)]
struct Failure {
    signal: TelemetrySignal,
    reason: String,
    at: Instant,
}

#[derive(Debug)]
struct Problems {
    /// At most one for each [`ExportStatus`].
    failures: BTreeMap<u64, Failure>,
    /// When each signal last lost a record.
    losses: BTreeMap<&'static str, Instant>,
}

impl Problems {
    const fn new() -> Self {
        Self {
            failures: BTreeMap::new(),
            losses: BTreeMap::new(),
        }
    }

    fn update(&mut self, id: u64, signal: TelemetrySignal, report: &ExportReport, at: Instant) {
        if report.exported > 0 {
            self.failures.remove(&id);
        } else if let Some(error) = &report.error {
            let reason = sanitize(error, 300);
            self.failures.insert(id, Failure { signal, reason, at });
        }
    }

    fn describe(&self, signal: TelemetrySignal, now: Instant) -> Option<String> {
        let (name, is_recent) = (name_of(signal), |at: Instant| now.duration_since(at) < REMEMBERED);
        let failures = self.failures.values();
        let failures = Vec::from_iter(failures.filter(|one| one.signal == signal && is_recent(one.at)));
        let Some(latest) = failures.iter().max_by_key(|one| one.at) else {
            self.losses.get(name).filter(|at| is_recent(**at))?;
            return Some(format!(
                "has lost `{name}` records in the last 5 minutes: check that the collector accepts them and keeps up"
            ));
        };
        let reason = &latest.reason;
        Some(match (signal, failures.len()) {
            (TelemetrySignal::Output, 1) => format!("has a runner that cannot export `{name}`: {reason}"),
            (TelemetrySignal::Output, count) => {
                format!("has {count} runners that cannot export `{name}`: {reason}")
            }
            _ => format!("cannot export `{name}`: {reason}"),
        })
    }
}

fn shared() -> MutexGuard<'static, Problems> {
    // Nothing panics while it is held.
    PROBLEMS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn note_loss(signal: TelemetrySignal) {
    shared().losses.insert(name_of(signal), Instant::now());
}

/// At most one problem for each signal. Each completes the sentence "This manager ...".
pub fn problems() -> Vec<String> {
    let (problems, now) = (shared(), Instant::now());
    let signals = TelemetrySignal::ALL.into_iter();
    signals
        .filter_map(|signal| problems.describe(signal, now))
        .collect()
}

/// The status of one exporter, of this manager or of a runner. Dropping it withdraws its failure.
#[derive(Debug)]
pub struct ExportStatus(u64);

impl Default for ExportStatus {
    fn default() -> Self {
        Self(NEXT_ID.fetch_add(1, Ordering::Relaxed))
    }
}

impl ExportStatus {
    /// Adds the exporter's latest results to this manager's metrics and health.
    pub fn record(&self, signal: TelemetrySignal, report: &ExportReport) {
        super::count(signal, report);
        if report.lost > 0 {
            note_loss(signal);
        }
        shared().update(self.0, signal, report, Instant::now());
    }
}

impl Drop for ExportStatus {
    fn drop(&mut self) {
        shared().failures.remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(reason: &str) -> ExportReport {
        ExportReport {
            error: Some(reason.into()),
            ..Default::default()
        }
    }

    #[test]
    fn a_failure_is_reported_until_its_own_exporter_succeeds_or_it_is_old() {
        let (mut problems, now, signal) = (Problems::new(), Instant::now(), TelemetrySignal::Output);
        problems.update(1, signal, &failed("401"), now);
        problems.update(2, signal, &failed("404"), now);
        assert!(problems.describe(signal, now).unwrap().contains("2 runners"));
        assert_eq!(problems.describe(TelemetrySignal::Audit, now), None);
        let success = ExportReport {
            exported: 1,
            ..Default::default()
        };
        problems.update(2, signal, &success, now);
        let expected = "has a runner that cannot export `output`: 401";
        assert_eq!(problems.describe(signal, now).unwrap(), expected);
        assert_eq!(problems.describe(signal, now + REMEMBERED), None);
    }

    #[test]
    fn a_loss_is_reported_for_a_while() {
        let (mut problems, now, signal) = (Problems::new(), Instant::now(), TelemetrySignal::Access);
        problems.losses.insert(name_of(signal), now);
        assert!(problems.describe(signal, now).unwrap().contains("lost `access`"));
        assert_eq!(problems.describe(signal, now + REMEMBERED), None);
    }

    #[test]
    fn an_exporter_that_has_ended_has_no_problem() {
        let is_reported = || {
            problems()
                .iter()
                .any(|problem| problem.contains("a unique reason"))
        };
        let status = ExportStatus::default();
        status.record(TelemetrySignal::Audit, &failed("a unique reason"));
        assert!(is_reported());
        drop(status);
        assert!(!is_reported());
    }
}
