//! The checkers of `jobs`, on histories with one job that is read twice after a fault.

use jepsen::checker::{Validity, Verdict, jobs};
use serde_json::{Value, json};

use crate::script::{breaks, history, holds};

/// Each read lists its differences from a job that started once and succeeded.
fn judge(fault: &str, reads: &[Value]) -> Vec<Verdict> {
    let mut text = format!(
        "0 invoke deploy j 1\n0 ok deploy j 1\nnemesis info start-{fault} - null\nnemesis info stop-{fault} - null\n"
    );
    for changes in reads {
        let mut seen =
            json!({"runs": 1, "ended": 1, "successes": 1, "attempts": 1, "starts": 1, "finishes": 1});
        seen.as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        text += &format!("0 invoke status j null\n0 ok status j {seen} last=true\n");
    }
    jobs::check(&history("jobs", &text), "jobs")
}

fn twice(fault: &str, changes: Value) -> Vec<Verdict> {
    judge(fault, &[changes.clone(), changes])
}

#[test]
fn every_start_must_be_counted() {
    holds(&twice("runner-kill", json!({"starts": 2, "attempts": 3}))[0]);
    breaks(&twice("runner-kill", json!({"starts": 2}))[0], "more often");
    breaks(
        &judge("runner-kill", &[json!({"attempts": 0}), json!({})])[0],
        "more often",
    );
}

#[test]
fn an_at_most_once_job_must_not_start_twice_even_if_that_is_counted() {
    twice("runner-kill", json!({"kind": "at_most_once"}))
        .iter()
        .for_each(holds);
    let with_runs = |runs: u64| {
        twice(
            "runner-kill",
            json!({"kind": "at_most_once", "starts": 2, "attempts": 2, "runs": runs}),
        )
    };
    breaks(&with_runs(1)[1], "started twice");
    holds(&with_runs(2)[1]);
    assert_eq!(twice("runner-kill", json!({}))[1].validity, Validity::Unknown);
}

#[test]
fn a_success_must_be_real_and_final() {
    breaks(&twice("runner-kill", json!({"finishes": 0}))[2], "did not finish");
    for later in [json!({"successes": 0}), json!({"attempts": 2})] {
        breaks(&judge("runner-kill", &[json!({}), later])[3], "after its success");
    }
}

#[test]
fn jobs_must_end_and_schedules_must_continue() {
    holds(&twice("runner-kill", json!({"successes": 0}))[4]);
    breaks(&twice("runner-kill", json!({"ended": 0}))[4], "completed no run");
    breaks(&judge("runner-kill", &[])[4], "could not be read");
    let schedule = |successes: u64| json!({"scheduled": true, "successes": successes});
    holds(&judge("runner-kill", &[schedule(1), schedule(2)])[4]);
    breaks(&twice("runner-kill", schedule(1))[4], "completed no run");
}

#[test]
fn only_an_accident_may_interrupt_a_job() {
    for changes in [json!({"starts": 2, "attempts": 2}), json!({"successes": 0})] {
        breaks(
            &twice("machine-drain", changes.clone())[5],
            "interrupted or repeated",
        );
        assert_eq!(twice("machine-reboot", changes).len(), 5);
    }
    holds(&twice("planned-restart", json!({"kind": "retried", "starts": 2}))[5]);
    holds(&twice("planned-restart", json!({"kind": "failing", "successes": 0}))[5]);
}
