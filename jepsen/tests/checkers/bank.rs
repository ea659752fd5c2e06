//! The checkers of the workload `bank`.

use jepsen::checker::{Validity, Verdict, bank};
use serde_json::json;

use crate::script::{breaks, history, holds};

const OPERATIONS: &str = r#"
    1 invoke order a "o1" node=1
    1 ok order a "o1" node=1
    1 invoke order a "o2" node=1
    1 fail order a "o2" node=1
    2 invoke migrate - null node=1
    2 ok migrate - null node=1
    2 invoke scale - null node=1
    2 ok scale - null node=1
    2 invoke sleep - null node=1
    2 ok sleep - null node=1
    2 invoke wake - null node=1
    2 ok wake - null node=1
    1 invoke audit - null node=1 last=true
    1 ok audit - {"accounts":{"a":A,"b":B,"c":null}} node=1 last=true
"#;

const A: &str = r#"{"balance":-5,"orders":["o1"],"debits":[{"id":1,"from":"a","to":"b","amount":5}]}"#;
const B: &str = r#"{"balance":5,"credits":[{"id":1,"from":"a","to":"b","amount":5}],"timers":[["t",{"cluster":10,"machine":20}]],"firings":[["t",{"cluster":11,"machine":21}]]}"#;

fn judged_after(edits: &[(&str, &str)]) -> [Verdict; 5] {
    let mut text = OPERATIONS
        .replace(":A", &format!(":{A}"))
        .replace(":B", &format!(":{B}"));
    for (old, new) in edits {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, new);
    }
    bank::check(&history("bank", &text), "bank")
}

fn judged(old: &str, new: &str) -> [Verdict; 5] {
    judged_after(&[(old, new)])
}

/// Judges an edited history in which `blob-all` has destroyed a blob with these first bytes.
fn judged_without_blob(head: &str, edit: (&str, &str)) -> [Verdict; 5] {
    let heads = json!({"heads": [head.as_bytes()]});
    let fault =
        format!("nemesis info start-blob-all - null\nnemesis info stop-blob-all - {heads}\n1 invoke audit");
    judged_after(&[("1 invoke audit", fault.as_str()), edit])
}

#[test]
fn each_error_is_rejected_by_its_checker() {
    judged("o1", "o1").iter().for_each(holds);
    for (old, new, checker, why) in [
        (r#""balance":5"#, r#""balance":6"#, 0, "add up to 1"),
        (r#"["o1"]"#, "[]", 1, "handled 0 times"),
        (r#"["o1"]"#, r#"["o1","o1"]"#, 1, "handled 2 times"),
        (r#"["o1"]"#, r#"["o1","o2"]"#, 1, "handled 1 times"),
        (
            r#""credits":[{"id":1"#,
            r#""credits":[{"id":2"#,
            2,
            "credited 0 times",
        ),
        (r#""cluster":11"#, r#""cluster":9"#, 3, "early"),
        (r#""machine":21"#, r#""machine":9"#, 3, "early"),
        (r#""firings":[["t""#, r#""firings":[["u""#, 3, "fired 0 times"),
    ] {
        let verdict = &judged(old, new)[checker];
        assert!(
            verdict.validity == Validity::Invalid && verdict.detail.contains(why),
            "{verdict:?}"
        );
    }
    assert!(
        judged("ok audit", "fail audit")[..4]
            .iter()
            .all(|verdict| verdict.validity == Validity::Unknown)
    );
}

#[test]
fn a_run_without_one_of_the_changes_proves_nothing() {
    for change in ["migrate", "scale", "sleep", "wake"] {
        let [.., verdict] = judged(&format!("ok {change}"), &format!("info {change}"));
        assert_eq!(verdict.validity, Validity::Unknown, "{change}");
    }
}

#[test]
fn a_restore_excuses_only_the_orders_that_overlap_it() {
    let lost = (r#"["o1"]"#, "[]");
    let stop = ("2 ok wake", "nemesis info stop-restore - null\n2 ok wake");
    let early = ("1 ok order", "nemesis info start-restore - null\n1 ok order");
    let late = ("1 fail order", "nemesis info start-restore - null\n1 fail order");
    judged_after(&[early, stop, lost]).iter().for_each(holds);
    breaks(&judged_after(&[late, stop, lost])[1], "handled 0 times");
    breaks(&judged_after(&[early, stop, (B, "null")])[0], "add up to -5");
}

#[test]
fn a_destroyed_blob_excuses_only_its_own_transfer_or_account() {
    let (credit, state) = (r#"{"id":1,"from":"#, r#"{"archive":"a xx"#);
    let (no_credit, no_state) = ((B, "null"), (A, r#"{"was_lost":true}"#));
    judged_without_blob(credit, no_credit)[..3].iter().for_each(holds);
    judged_without_blob(state, no_state).iter().for_each(holds);

    let [total, _, transfers, ..] = judged_without_blob(state, no_credit);
    breaks(&total, "add up to -5, not 0");
    breaks(&transfers, "credited 0 times");
    breaks(&judged_without_blob(credit, no_state)[0], "no fault destroyed it");
    let miscounted = (B, r#"{"balance":1}"#);
    breaks(
        &judged_without_blob(credit, miscounted)[0],
        "add up to -4, not -5",
    );
    assert_eq!(judged_without_blob(credit, (B, B))[0].validity, Validity::Unknown);
}
