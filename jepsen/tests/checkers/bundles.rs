//! The checkers of the workload `bundles` accept a correct history, and reject each single error in it.

use jepsen::checker::{Validity, Verdict, bundles};

use crate::script::{breaks, history, holds};

const OPERATIONS: &str = r#"
    0 invoke deploy a {"edition":1,"files":["c1","d1"],"bundles":["C1","D1"]}
    0 ok deploy a null
    0 invoke observe a null
    0 ok observe a {"epoch":10,"edition":1}
    nemesis info start-kill-leader - {}
    0 invoke deploy a {"edition":2,"files":["c2","d1"],"bundles":["C2","D1"]}
    0 info deploy a null
    1 invoke download C1 null
    1 fail download C1 null
    nemesis info stop-kill-leader - {}
    1 invoke download C1 null node=1 last=true
    1 ok download C1 "C1" node=1 last=true
    1 invoke download D1 null node=1 last=true
    1 ok download D1 "D1" node=1 last=true
    1 invoke evidence - null node=1 last=true
    1 ok evidence - {"now":0,"lines":[LINES]} node=1 last=true
"#;

/// The second process runs a deploy whose outcome is unknown. It is killed, and the third starts from a checkpoint.
const EVENTS: [&str; 6] = [
    r#"{"started":{"epoch":10,"edition":1,"files":["c1","d1"],"count":{"Ok":0}}}"#,
    r#"{"stopped":40}"#,
    r#"{"started":{"epoch":20,"edition":2,"files":["c2","d1"],"count":{"Ok":40}}}"#,
    r#"{"checkpoint":{"Ok":70}}"#,
    r#"{"checkpoint":{"Ok":60}}"#,
    r#"{"started":{"epoch":30,"edition":1,"files":["c1","d1"],"count":{"Ok":75}}}"#,
];

fn judged(changes: &[(&str, &str)]) -> [Verdict; 5] {
    let lines = EVENTS.map(|event| format!(r#"{{"agent":"a","at":0,"event":{event}}}"#));
    let mut text = OPERATIONS.replace("LINES", &lines.join(","));
    for (old, new) in changes {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, new);
    }
    bundles::check(&history("bundles", &text), "bundles")
}

#[test]
fn each_error_is_rejected_by_its_checker() {
    judged(&[]).iter().for_each(holds);
    for (old, new, checker, why) in [
        (
            r#"["c2","d1"],"count""#,
            r#"["c1","d1"],"count""#,
            0,
            "with the files",
        ),
        (
            r#"["c2","d1"],"count""#,
            r#"["c2","d2"],"count""#,
            0,
            "with the files",
        ),
        (r#"20,"edition":2"#, r#"20,"edition":3"#, 0, "never deployed"),
        (
            r#"10,"edition":1}"#,
            r#"10,"edition":2}"#,
            0,
            "generation has edition 2",
        ),
        (r#"C1 "C1""#, r#"C1 "missing""#, 1, "bundle C1 gave"),
        (r#"C1 "C1""#, r#"C1 "C2""#, 1, "bundle C1 gave"),
        ("ok download D1", "fail download D1", 1, "did not serve bundle D1"),
        ("0 info deploy", "0 ok deploy", 1, "did not serve bundle C2"),
        (
            r#"{"Ok":75}"#,
            r#"{"Err":"torn"}"#,
            2,
            "a restored directory of a",
        ),
        (r#"{"Ok":60}"#, r#"{"Err":"torn"}"#, 2, "a checkpoint of a"),
        (r#"{"Ok":75}"#, r#"{"Ok":69}"#, 3, "after a checkpoint of step 70"),
        (r#"{"Ok":40}"#, r#"{"Ok":39}"#, 4, "stopped at step 40"),
    ] {
        breaks(&judged(&[(old, new)])[checker], why);
    }
}

#[test]
fn a_lost_runner_excuses_only_state_that_was_not_saved() {
    let fault = ("kill-leader", "runner-kill");
    let unsaved = judged(&[fault, (r#"{"Ok":40}"#, r#"{"Ok":0}"#)]);
    unsaved.iter().for_each(holds);
    assert_eq!(unsaved[4].data["excused"], 1);
    let saved = judged(&[fault, (r#"{"Ok":75}"#, r#"{"Ok":40}"#)]);
    breaks(&saved[3], "after a checkpoint of step 70");
    let before_the_fault = (r#""now":0"#, r#""now":14000000"#);
    let early = judged(&[fault, before_the_fault, (r#"{"Ok":40}"#, r#"{"Ok":0}"#)]);
    breaks(&early[4], "stopped at step 40");
}

#[test]
fn a_run_without_evidence_proves_nothing() {
    let verdicts = judged(&[("ok evidence", "fail evidence")]);
    for checker in [0, 2, 3, 4] {
        assert_eq!(verdicts[checker].validity, Validity::Unknown);
    }
}
