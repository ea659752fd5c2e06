//! One manager's ring of recent steps, and the merging of several managers' rings into one time series.
//!
//! Steps are aligned to the wall clock. Requests and transient messages are local to a manager, and are added up. The counters of
//! durable messages are replicated, so each step stores their values at its start and end, and the merge takes the highest of each.
//! They are therefore counted once, and a manager that lags or catches up does not distort them.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    api_types::{ActivityPoint, MessageActivity},
    model::Timestamp,
    telemetry::latency::Latencies,
};

pub(super) const STEP: Duration = Duration::from_secs(5);
/// The number of steps that are retained: 15 minutes.
pub(super) const STEPS: u64 = 180;
const STEP_MILLIS: u64 = STEP.as_secs() * 1000;

/// The number of the step that contains `time`.
pub(super) fn step_of(time: Timestamp) -> u64 {
    time.0 / STEP_MILLIS
}

pub(super) fn start_of(step: u64) -> Timestamp {
    Timestamp(step.saturating_mul(STEP_MILLIS))
}

/// The cumulative counts of durable messages in the replicated state.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct DurableTotals {
    pub accepted: u64,
    pub acknowledged: u64,
    pub dead: u64,
}

impl DurableTotals {
    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            accepted: with(self.accepted, other.accepted),
            acknowledged: with(self.acknowledged, other.acknowledged),
            dead: with(self.dead, other.dead),
        }
    }
}

/// The activity of one step. Managers exchange it, so a new field needs a new peer request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Step {
    pub latencies: Latencies,
    /// Streams and long polls.
    pub untimed: u64,
    pub server_errors: u64,
    pub transient: u64,
    /// The totals at the start and at the end of the step. Both are zero until the manager has caught up with the log.
    pub durable: [DurableTotals; 2],
}

impl Step {
    fn add(&mut self, other: &Self) {
        self.latencies.add(&other.latencies);
        self.untimed += other.untimed;
        self.server_errors += other.server_errors;
        self.transient += other.transient;
        self.durable = [0, 1].map(|end| self.durable[end].combine(other.durable[end], u64::max));
    }

    fn point(&self, at: Timestamp, managers: u64) -> ActivityPoint {
        let [start, end] = self.durable;
        let durable = end.combine(start, u64::saturating_sub);
        ActivityPoint {
            at,
            managers,
            requests: self.latencies.count() + self.untimed,
            server_errors: self.server_errors,
            p50_micros: self.latencies.percentile(50),
            p99_micros: self.latencies.percentile(99),
            messages: MessageActivity {
                sent: durable.accepted + self.transient,
                transient: self.transient,
                acknowledged: durable.acknowledged,
                dead: durable.dead,
            },
        }
    }
}

/// A manager's finished steps.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct History {
    /// The number of the step that is being recorded.
    pub open: u64,
    /// The steps with their numbers, oldest first.
    steps: VecDeque<(u64, Step)>,
}

impl History {
    pub fn starting_at(now: Timestamp) -> Self {
        Self {
            open: step_of(now),
            steps: VecDeque::new(),
        }
    }

    /// Finishes the open step, and opens the step `next`. If the clock was set back, the steps that are now in the future are dropped.
    pub fn finish(&mut self, step: Step, next: u64) {
        self.steps.push_back((self.open, step));
        self.open = next;
        let retained = next.saturating_sub(STEPS)..next;
        self.steps.retain(|(number, _)| retained.contains(number));
    }

    /// Returns the steps from `first` on, numbered by the clock of the manager that asks. That clock showed `theirs` when the local
    /// one showed `ours`. The offset is rounded to whole steps.
    pub fn export(&self, first: u64, theirs: Timestamp, ours: Timestamp) -> Self {
        let offset = (theirs.0.abs_diff(ours.0).saturating_add(STEP_MILLIS / 2)) / STEP_MILLIS;
        let shifted = |number: u64| match theirs > ours {
            true => number.saturating_add(offset),
            false => number.saturating_sub(offset),
        };
        let steps = self.steps.iter().filter(|(number, _)| shifted(*number) >= first);
        Self {
            open: shifted(self.open),
            steps: steps
                .map(|(number, step)| (shifted(*number), step.clone()))
                .collect(),
        }
    }

    /// Merges this history with those of the other managers.
    pub fn merge(self, others: Vec<Self>) -> Vec<ActivityPoint> {
        // Clients fetch each point once, so the newest step is withheld until all managers have finished it. A manager that is
        // further behind does not hold up the series.
        let slowest = others.iter().map(|other| other.open).fold(self.open, u64::min);
        let end = slowest.max(self.open.saturating_sub(1));
        let window = end.saturating_sub(STEPS)..end;
        let mut merged = BTreeMap::<u64, (Step, u64)>::new();
        let steps = others.into_iter().chain([self]).flat_map(|history| history.steps);
        for (number, step) in steps.filter(|(number, _)| window.contains(number)) {
            let (sum, managers) = merged.entry(number).or_default();
            sum.add(&step);
            *managers += 1;
        }
        let points = merged.into_iter();
        points
            .map(|(number, (step, managers))| step.point(start_of(number), managers))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One step for each pair of totals, starting at step `first`. Each step has one request and one transient message.
    fn history(first: u64, totals: &[[u64; 2]]) -> History {
        let mut history = History::starting_at(start_of(first));
        for ends in totals {
            let step = Step {
                untimed: 1,
                transient: 1,
                durable: ends.map(|accepted| DurableTotals {
                    accepted,
                    ..DurableTotals::default()
                }),
                ..Step::default()
            };
            history.finish(step, history.open + 1);
        }
        history
    }

    fn numbers(points: &[ActivityPoint]) -> Vec<u64> {
        points.iter().map(|point| step_of(point.at)).collect()
    }

    #[test]
    fn local_counts_are_added_and_replicated_counts_are_taken_once() {
        let current = || history(1000, &[[100, 110], [110, 130]]);
        let catching_up = history(1000, &[[20, 20], [20, 130]]);
        let restarted = history(1001, &[[0, 0]]);
        let points = current().merge(vec![current(), catching_up, restarted]);
        let counts = points.iter().map(|point| {
            let messages = point.messages;
            (point.managers, point.requests, messages.transient, messages.sent)
        });
        assert_eq!(Vec::from_iter(counts), [(3, 3, 3, 13), (4, 4, 4, 24)]);
    }

    #[test]
    fn the_newest_step_waits_for_a_late_manager_but_not_for_a_stuck_one() {
        let merged = |theirs: usize| {
            let other = history(1000, &vec![[0, 0]; theirs]);
            numbers(&history(1000, &[[0, 0]; 3]).merge(vec![other]))
        };
        assert_eq!(merged(4), [1000, 1001, 1002]);
        assert_eq!(merged(2), [1000, 1001]);
        assert_eq!(merged(0), [1000, 1001]);
    }

    #[test]
    fn the_ring_has_a_fixed_size_and_survives_a_clock_that_is_set_back() {
        let mut history = history(1000, &[[0, 0]; 500]);
        assert_eq!(
            numbers(&history.clone().merge(vec![])),
            Vec::from_iter(1320..1500)
        );
        assert_eq!(history.steps.len() as u64, STEPS);
        history.finish(Step::default(), 1322);
        history.finish(Step::default(), 1323);
        assert_eq!(numbers(&history.merge(vec![])), [1320, 1321, 1322]);
    }

    #[test]
    fn steps_are_exported_by_the_clock_of_the_manager_that_asks() {
        let (history, ours) = (history(1000, &[[0, 0]; 3]), start_of(1003));
        let exported = |first, theirs| numbers(&history.export(first, theirs, ours).merge(vec![]));
        assert_eq!(exported(1001, ours.before(Duration::from_secs(2))), [1001, 1002]);
        assert_eq!(exported(0, start_of(503)), [500, 501, 502]);
        assert_eq!(exported(2002, start_of(2003)), [2002]);
    }
}
