//! The checkers of messages: what unknown outcomes explain holds, and each single fault is found.

use jepsen::checker::{Validity, Verdict, mailbox, request};

use crate::script::{breaks, history, holds};

const LOST: usize = 0;
const ORDER: usize = 1;
const MARKS: usize = 2;
const ORIGIN: usize = 3;
const COUNTS: usize = 4;

/// Judges calls that are made one after the other. A line is `END WHAT KEY ASKED [ANSWERED]`.
fn judged(workload: &str, calls: &str) -> Vec<Verdict> {
    let mut text = String::new();
    for (process, line) in calls.lines().filter(|line| !line.trim().is_empty()).enumerate() {
        let words: Vec<_> = line.split_whitespace().collect();
        let (end, f, key, asked) = (words[0], words[1], words[2], words[3]);
        let answered = if end == "ok" {
            words[4..].join(" ")
        } else {
            words[3..].join(" ")
        };
        text += &format!("{process} invoke {f} {key} {asked}\n{process} {end} {f} {key} {answered}\n");
    }
    match workload {
        "request" => request::check(&history(workload, &text), workload),
        _ => mailbox::check(&history(workload, &text), workload, 3),
    }
}

/// Judges a good history in which one thing is replaced.
fn changed(workload: &str, calls: &str, old: &str, new: &str) -> Vec<Verdict> {
    assert_eq!(calls.matches(old).count(), 1, "{old}");
    judged(workload, &calls.replace(old, new))
}

/// `a.0` is acknowledged by a call without an answer, `a.1` dies, and `a.2` is first handed out in an answer that is lost.
const MAILBOX: &str = r#"
    ok send m "a.0" 1
    info send m "a.1"
    ok send m "a.1" 2
    fail send m "b.0"
    ok receive m [] {"messages":[["a.0",1,false],["a.1",2,false]]}
    ok send m "a.2" 3
    ok send m "a.0" 1
    ok nack m {"id":"a.1"} null
    ok receive m [] {"messages":[["a.0",1,true]]}
    info receive m ["a.0"]
    ok receive m ["a.0"] {"messages":[["a.1",2,true]],"unknown":["a.0"]}
    info receive m []
    ok receive m [] {"messages":[["a.2",3,true]]}
    ok ack m ["a.2"] {}
    ok read m null {"counts":{"accepted":3,"acknowledged":2,"dead_lettered":1},"dead":[["a.1","attempts",3]]}
"#;

fn mailbox_with(old: &str, new: &str) -> Vec<Verdict> {
    changed("mailbox", MAILBOX, old, new)
}

#[test]
fn what_unknown_outcomes_explain_holds() {
    judged("mailbox", MAILBOX).iter().for_each(holds);
    mailbox_with(r#"ok ack m ["a.2"] {}"#, r#"info ack m ["a.2"]"#)
        .iter()
        .for_each(holds);
    // Its send has no answer, and it has arrived all the same.
    mailbox_with(r#"ok send m "a.2" 3"#, r#"info send m "a.2""#)
        .iter()
        .for_each(holds);
}

#[test]
fn a_message_that_is_neither_acknowledged_nor_dead_is_lost() {
    breaks(
        &mailbox_with(r#"[["a.1","attempts",3]]"#, "[]")[LOST],
        "a.1 is lost",
    );
    breaks(
        &mailbox_with(r#"fail send m "b.0""#, r#"ok send m "b.0" 9"#)[LOST],
        "b.0 is lost",
    );
    breaks(&mailbox_with(r#"ok ack m ["a.2"] {}"#, "")[LOST], "a.2 is lost");
}

#[test]
fn an_inbox_that_was_not_read_at_the_end_proves_nothing() {
    let verdicts = mailbox_with("ok read", "ok look");
    assert_eq!(verdicts[LOST].validity, Validity::Unknown);
    holds(&verdicts[ORDER]);
}

#[test]
fn a_broken_order_is_found() {
    let swapped = mailbox_with(
        r#"["a.0",1,false],["a.1",2,false]"#,
        r#"["a.1",2,false],["a.0",1,false]"#,
    );
    breaks(&swapped[ORDER], "a.1 overtakes a.0");
    // That `a.1` dies in the end does not excuse it.
    let early = mailbox_with(r#"[["a.0",1,true]]"#, r#"[["a.0",1,true],["a.2",3,false]]"#);
    breaks(&early[ORDER], "a.1 comes after a later message");
}

#[test]
fn a_duplicate_needs_its_mark_and_an_acknowledgement_ends_them() {
    breaks(
        &mailbox_with(r#"["a.1",2,true]"#, r#"["a.1",2,false]"#)[MARKS],
        "without a mark",
    );
    let again = mailbox_with(r#"["a.1",2,true]"#, r#"["a.0",1,true]"#);
    breaks(&again[MARKS], "after it was acknowledged");
}

#[test]
fn a_message_from_nowhere_is_found() {
    for (got, why) in [
        (r#"["c.0",3,true]"#, "c.0 comes from nowhere"),
        (r#"["b.0",3,true]"#, "b.0 comes from nowhere"),
        (r#"["a.2",4,true]"#, "another number"),
    ] {
        breaks(&mailbox_with(r#"["a.2",3,true]"#, got)[ORIGIN], why);
    }
    breaks(
        &mailbox_with(r#"info send m "a.1""#, r#"ok send m "a.1" 7"#)[ORIGIN],
        "two numbers",
    );
}

#[test]
fn dead_letters_add_up_to_the_last_one() {
    for (dead, why) in [
        (r#"["a.1","attempts",2]"#, "without a cause"),
        (r#"["a.1","rejected",1]"#, "without a cause"),
        (r#"["a.1","expired",0]"#, "without a cause"),
        (r#"["a.1","attempts",3],["a.1","attempts",3]"#, "dead twice"),
        (r#"["a.2","attempts",3]"#, "was acknowledged"),
        (r#"["b.0","attempts",3]"#, "never sent"),
    ] {
        breaks(&mailbox_with(r#"["a.1","attempts",3]"#, dead)[COUNTS], why);
    }
    for counts in [r#"4,"acknowledged":3"#, r#"3,"acknowledged":1"#] {
        breaks(
            &mailbox_with(r#"3,"acknowledged":2"#, counts)[COUNTS],
            "the hub has",
        );
    }
}

#[test]
fn each_subscriber_gets_what_a_topic_has_accepted() {
    let calls = r#"
        ok send - "a.0" 1
        ok receive t [] {"messages":[["a.0",1,false]]}
        ok receive u [] {"messages":[["a.0",1,false]]}
        ok ack t ["a.0"] {}
        ok ack u ["a.0"] {}
        ok read t null {"counts":{"accepted":1,"acknowledged":1}}
        ok read u null {"counts":{"accepted":1,"acknowledged":1}}
    "#;
    judged("topic", calls).iter().for_each(holds);
    breaks(
        &changed("topic", calls, r#"ok ack u ["a.0"] {}"#, "")[LOST],
        "a.0 is lost",
    );
}

#[test]
fn a_request_has_one_reply_which_is_its_own() {
    let calls = r#"
        info request q "a.0" # no_reply
        info request q "b.0"
        ok receive q [] {"messages":[["a.0",1,false]]}
        fail reply q "a.0#1"
        info reply q "a.0#2"
        ok receive q [] {"messages":[["a.0",1,true]]}
        info reply q "a.0#3"
        ok request q "a.0" "a.0#2"
        ok read q null {}
    "#;
    judged("request", calls).iter().for_each(holds);
    let (answer, unknown) = (r#""a.0" "a.0#2""#, r#"info reply q "a.0#3""#);
    for (old, new, checker, why) in [
        (answer, r#""b.0" "a.0#2""#, 0, "another request"),
        (answer, r#""a.0" "a.0#1""#, 0, "from nowhere"),
        (unknown, r#"ok reply q "a.0#3" null"#, 1, "two answers"),
        (
            "ok read q null {}",
            r#"ok request q "a.0" "a.0#3""#,
            1,
            "two answers",
        ),
        (r#"["a.0",1,true]"#, r#"["a.0",2,false]"#, 2, "two numbers"),
        (r#""b.0""#, r#""b.0" # no_reply"#, 2, "b.0 is lost"),
    ] {
        breaks(&changed("request", calls, old, new)[checker], why);
    }
}
