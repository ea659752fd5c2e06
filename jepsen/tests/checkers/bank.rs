//! The checkers of the workload `bank`.

use jepsen::checker::{Validity, Verdict, bank};

use crate::script::{history, holds};

const OPERATIONS: &str = r#"
    1 invoke order a "o1" node=1
    1 ok order a "o1" node=1
    1 invoke order a "o2" node=1
    1 fail order a "o2" node=1
    1 invoke audit - null node=1 last=true
    1 ok audit - {"accounts":{"a":A,"b":B,"c":null}} node=1 last=true
"#;

const A: &str = r#"{"balance":-5,"orders":["o1"],"debits":[{"id":1,"to":"b","amount":5}]}"#;
const B: &str = r#"{"balance":5,"credits":[{"id":1,"to":"b","amount":5}],"timers":[["t",{"cluster":10,"machine":20}]],"firings":[["t",{"cluster":11,"machine":21}]]}"#;

fn judged(old: &str, new: &str) -> [Verdict; 4] {
    let text = OPERATIONS
        .replace(":A", &format!(":{A}"))
        .replace(":B", &format!(":{B}"));
    assert!(text.contains(old), "{old}");
    bank::check(&history("bank", &text.replace(old, new)), "bank")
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
        judged("ok audit", "fail audit")
            .iter()
            .all(|verdict| verdict.validity == Validity::Unknown)
    );
}
