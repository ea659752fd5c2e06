//! The checkers of health and alerts, on histories of 400 s with a fault from second 10 to 300.

use std::ops::Range;

use jepsen::checker::{Validity, Verdict, alarms};
use jepsen::history::History;
use serde_json::json;

use crate::script::{breaks, history, holds};

/// The seconds in which an operation has no success, in which health fails, and in which an alert fires.
fn judge(down: (&str, Range<u64>), unhealthy: Range<u64>, alert: (&str, Range<u64>)) -> Vec<Verdict> {
    let mut ops = Vec::new();
    for second in (0..=400).step_by(5) {
        let mut text = match second {
            10 => "nemesis info start-lasting-unready - null\n".to_owned(),
            300 => "nemesis info stop-lasting-unready - null\n".to_owned(),
            400 => {
                let (name, seconds) = (alert.0, Vec::from_iter(alert.1.clone()));
                let remaining = Vec::from_iter(seconds.contains(&400).then_some(name));
                let alerts = json!({"firing": {name: seconds}, "remaining": remaining});
                format!("0 invoke alerts - null\n0 ok alerts - {alerts}\n")
            }
            _ => String::new(),
        };
        for f in ["site", "stream", "counter", "runs"] {
            if f != down.0 || !down.1.contains(&second) {
                text += &format!("0 invoke {f} {f} null\n0 ok {f} {f} 1\n");
            }
        }
        let health = json!({"healthy": !unhealthy.contains(&second)});
        text += &format!("0 invoke health - null\n0 ok health - {health}\n");
        for mut op in history("availability", &text).ops {
            (op.index, op.time) = (ops.len() as u64, second * 1_000_000_000 + op.time);
            ops.push(op);
        }
    }
    alarms::check(&History { ops }, "availability")
}

#[test]
fn a_lasting_failure_needs_failing_health_and_an_alert_throughout() {
    for f in ["site", "runs"] {
        judge((f, 10..300), 50..320, ("Down", 110..330))
            .iter()
            .for_each(holds);
        for wrong in [0..0, 250..320, 50..250] {
            let verdicts = judge((f, 10..300), wrong.clone(), ("Down", wrong));
            breaks(&verdicts[2], "health passed");
            breaks(&verdicts[3], "no alert fired");
        }
    }
}

#[test]
fn the_disk_of_the_test_machine_counts_neither_way() {
    let verdicts = judge(("site", 10..300), 50..320, ("QuorateDiskFilling", 0..401));
    holds(&verdicts[1]);
    breaks(&verdicts[3], "no alert fired");
}

#[test]
fn health_alerts_and_the_schedule_must_recover() {
    let verdicts = judge(("runs", 10..401), 50..401, ("Down", 110..401));
    breaks(&verdicts[0], "health did not pass after");
    breaks(&verdicts[0], "finished no run after");
    breaks(&verdicts[1], "Down keeps firing");
}

#[test]
fn a_lasting_fault_with_a_short_failure_proves_nothing() {
    let verdicts = judge(("site", 10..40), 0..0, ("Down", 0..0));
    assert_eq!(
        [verdicts[2].validity, verdicts[3].validity],
        [Validity::Unknown; 2]
    );
}
