//! Runs a property test until its random cases have reached the outcomes that it is meant to check.

use std::cell::Cell;

use proptest::{prelude::*, test_runner::TestRunner};

/// Each has a quarter of the cases of the first round.
const EXTRA_ROUNDS: u32 = 8;

/// Runs `cases` cases, and more while `coverage` returns an error, up to three times as many in total.
///
/// The count of a rare outcome varies between runs, so a fixed number of cases sometimes falls short by chance. A failing case
/// always fails the test.
pub(in crate::tests) fn run_until_covered<S: Strategy>(
    cases: u32,
    strategy: &S,
    test: impl Fn(S::Value) -> Result<(), TestCaseError>,
    coverage: impl Fn() -> Result<(), String>,
) {
    let config = |cases| ProptestConfig {
        cases,
        max_shrink_iters: 5_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new(config(cases));
    for round in 0..=EXTRA_ROUNDS {
        if let Err(failure) = runner.run(strategy, &test) {
            panic!("{failure}");
        }
        let Err(reached) = coverage() else { return };
        assert!(round < EXTRA_ROUNDS, "these runs prove too little: {reached}");
        runner = TestRunner::new_with_rng(config(cases / 4), runner.new_rng());
    }
}

/// Returns the number of cases that ran, where coverage takes `needed` cases and those from `failing` on fail.
fn cases_run(needed: u32, failing: u32) -> u32 {
    let count = Cell::new(0);
    let test = |()| {
        count.set(count.get() + 1);
        prop_assert!(count.get() < failing, "a case failed");
        Ok(())
    };
    let coverage = || (count.get() >= needed).then_some(()).ok_or("too few".into());
    run_until_covered(8, &Just(()), test, coverage);
    count.get()
}

#[test]
fn cases_are_added_only_while_coverage_is_missing() {
    assert_eq!([1, 9, 24].map(|needed| cases_run(needed, u32::MAX)), [8, 10, 24]);
}

#[test]
#[should_panic(expected = "prove too little")]
fn coverage_that_stays_missing_fails() {
    cases_run(25, u32::MAX);
}

#[test]
#[should_panic(expected = "a case failed")]
fn an_added_case_can_fail() {
    cases_run(24, 9);
}
