//! The checkers that `files-sync` adds to those of `files`.

use jepsen::checker::{Validity, Verdict, files, sync};
use jepsen::history::History;

use crate::script::{breaks, history, holds};

const ROWS: usize = 0;
const MESSAGES: usize = 1;

/// A history in which each operation ends before the next one begins. `db` takes requests, and `queue` takes messages.
fn run(steps: &str) -> History {
    let lines = steps.split(';').map(|step| {
        let (kind, step) = step
            .trim()
            .strip_prefix("uncertain ")
            .map_or(("ok", step), |rest| ("info", rest));
        let audit = |rows: &str| {
            format!(r#"{{"process":"p","directory":"d","integrity":"ok","bad_uploads":[],"rows":{rows}}}"#)
        };
        let (f, key, value) = match step.split_whitespace().collect::<Vec<_>>()[..] {
            ["add", row] => ("add", "db", format!(r#"{{"row":{row},"after":0}}"#)),
            ["send", row] => ("send", "queue", row.to_owned()),
            ["drain"] => ("drain", "queue", "null".to_owned()),
            [key, rows] => ("audit", key, audit(rows)),
            [fault] => return format!("nemesis info {fault} - 0\n"),
            _ => panic!("{step}"),
        };
        format!("0 invoke {f} {key} {value}\n0 {kind} {f} {key} {value}\n")
    });
    history("files-sync", &lines.collect::<String>())
}

fn check(steps: &str) -> [Verdict; 2] {
    sync::check(&run(steps), "files-sync", "queue")
}

#[test]
fn no_fault_excuses_a_missing_row() {
    for fault in [
        "host-death",
        "host-power-all",
        "quota-death",
        "clock-all",
        "blob-all",
    ] {
        let steps = format!("add 1; start-{fault}; add 2; stop-{fault}; db");
        holds(&check(&format!("{steps} [1,2]"))[ROWS]);
        breaks(
            &check(&format!("{steps} [1]"))[ROWS],
            "forgot 1 confirmed rows, from row 2",
        );
    }
}

#[test]
fn an_uncertain_row_may_be_missing_until_a_response_has_listed_it() {
    holds(&check("add 1; uncertain add 2; db [1]")[ROWS]);
    holds(&check("add 1; uncertain add 2; uncertain db [1,2]; db [1]")[ROWS]);
    breaks(&check("add 1; uncertain add 2; db [1,2]; db [1]")[ROWS], "row 2");
}

#[test]
fn a_message_may_be_missing_until_the_mailbox_is_empty() {
    let steps = "send 1; drain; send 2; uncertain drain; queue [1]; uncertain send 3; drain; queue";
    holds(&check(&format!("{steps} [2,1]"))[MESSAGES]);
    breaks(&check(&format!("{steps} [1,3]"))[MESSAGES], "row 2");
}

#[test]
fn the_last_messages_must_be_consumed_and_audited() {
    for end in [
        "send 2; queue [1,2]",
        "send 2; queue [1,2]; drain",
        "send 2; uncertain drain; queue [1]",
    ] {
        breaks(
            &check(&format!("send 1; drain; {end}"))[MESSAGES],
            "empty mailbox",
        );
    }
    assert_eq!(check("add 1; db [1]")[MESSAGES].validity, Validity::Unknown);
}

#[test]
fn a_restore_excuses_only_the_rows_after_its_backup() {
    let steps = "add 1; start-restore; add 2; stop-restore; add 3; db";
    holds(&check(&format!("{steps} [1,3]"))[ROWS]);
    breaks(&check(&format!("{steps} [2,3]"))[ROWS], "row 1");
    breaks(&check(&format!("{steps} [1,2]"))[ROWS], "row 3");
}

#[test]
fn a_message_in_the_backup_is_stored_again_after_a_restore() {
    let steps = "send 1; start-restore; send 2; drain; stop-restore; queue []; drain; queue";
    holds(&check(&format!("{steps} [1]"))[MESSAGES]);
    breaks(&check(&format!("{steps} []"))[MESSAGES], "row 1");
}

#[test]
fn stored_messages_have_any_order_but_must_have_been_sent() {
    let prefix = |rows: &str| {
        let [_, prefix, ..] = files::check(
            &run(&format!("send 1; uncertain send 2; queue {rows}")),
            "files-sync",
        );
        prefix
    };
    holds(&prefix("[2,1]"));
    breaks(&prefix("[1,9]"), "never written");
}
