//! The checkers of the `files` workload.

use jepsen::checker::{Validity, Verdict, files};

use crate::script::{breaks, history, holds};

const INTACT: usize = 0;
const PREFIX: usize = 1;
const REPORTED: usize = 2;
const IN_PLACE: usize = 3;
const MOVED: usize = 4;

/// Rows 1 to 3 are acknowledged at 30, 40 and 60 s. The machine dies, and the replica goes back to a save of 50 s. Then it
/// reboots in place, and is moved. Each line is the second at which it happens, and an operation's end.
const RUN: &str = r#"
    10 ok status {"container":"a","went_back":null}
    20 ok audit {"process":"p1","directory":"a","rows":[],INTACT}
    30 ok add {"row":1,"after":0}
    40 ok add {"row":2,"after":1}
    60 ok add {"row":3,"after":2}
    70 info add {"row":4,"after":3}
    80 ok status {"container":"b","went_back":{"at":75000,"saved_at":50000}}
    90 ok audit {"process":"p2","directory":"b","rows":[1,2],INTACT}
    100 ok add {"row":5,"after":2}
    110 info add {"row":6,"after":5}
    111 nemesis start-host-reboot {}
    112 nemesis stop-host-reboot {}
    120 ok status {"container":"b","went_back":{"at":75000,"saved_at":50000}}
    130 ok audit {"process":"p3","directory":"b","rows":[1,2,5,6],INTACT}
    140 ok move null
    150 ok audit {"process":"p4","directory":"c","rows":[1,2,5,6],INTACT}
"#;

/// Checks the run with some text replaced, and some lines added.
fn check(changes: &[(&str, &str)], more: &str) -> [Verdict; 5] {
    let mut text = format!("{RUN}{more}");
    for (from, to) in changes {
        assert!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }
    let text = text.replace("INTACT", r#""integrity":"ok","bad_uploads":[]"#);
    let mut run = history("files", "");
    for line in text.lines() {
        let [second, kind, f, value] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            continue;
        };
        let value = value.replace(r#""container""#, &format!(r#""now":{second}000,"container""#));
        let script = match kind {
            "nemesis" => format!("nemesis info {f} - {value}"),
            _ => format!("0 invoke {f} db {value}\n0 {kind} {f} db {value}"),
        };
        for mut op in history("files", &script).ops {
            op.time = second.parse::<u64>().unwrap() * 1_000_000_000;
            run.ops.push(op);
        }
    }
    run.ops.sort_by_key(|op| op.time);
    files::check(&run, "files")
}

fn with(from: &str, to: &str) -> [Verdict; 5] {
    check(&[(from, to)], "")
}

#[test]
fn a_reported_loss_of_the_last_rows_passes() {
    check(&[], "").iter().for_each(holds);
    // An uncertain write may be missing, a date may be slightly off, and there may have been no save.
    for (from, to) in [("5,6]", "5]"), ("50000", "60020"), ("50000", "null")] {
        with(from, to).iter().for_each(holds);
    }
}

#[test]
fn damaged_databases_and_uploads_are_found() {
    let found = |result: &str| with("[1,2],INTACT", &format!("[1,2],{result}"));
    breaks(
        &found(r#""integrity":"malformed","bad_uploads":[]"#)[INTACT],
        "malformed",
    );
    breaks(
        &found(r#""integrity":"ok","bad_uploads":[2]"#)[INTACT],
        "upload of row 2",
    );
}

#[test]
fn gaps_invented_rows_and_revived_rows_are_found() {
    breaks(&with("[1,2]", "[1,3]")[PREFIX], "row 3 after 1 instead of 2");
    breaks(&with("[1,2]", "[2]")[PREFIX], "row 2 after 0");
    breaks(&with("[1,2]", "[1,2,9]")[PREFIX], "never written");
    let revived = ("[1,2,5,6]", "[1,2,3]");
    breaks(&check(&[revived], "")[PREFIX], "lost before");
    let returned = (r#""p3","directory":"b""#, r#""p3","directory":"a""#);
    holds(&check(&[revived, returned], "")[PREFIX]);
}

#[test]
fn each_loss_needs_its_own_report() {
    breaks(
        &with(r#"{"at":75000,"saved_at":50000}"#, "null")[REPORTED],
        "no new report",
    );
    breaks(&with("[1,2,5,6]", "[1,2]")[REPORTED], "no new report");
}

#[test]
fn a_save_has_every_row_from_before_its_date() {
    breaks(&with("50000", "65000")[REPORTED], "before the reported save");
    breaks(
        &check(&[], r#"66 nemesis save-seen {"db":65000}"#)[REPORTED],
        "before a listed save",
    );
    let earlier = r#"74 ok status {"container":"c","went_back":{"at":73000,"saved_at":45000}}"#;
    holds(&check(&[("50000", "74000")], earlier)[REPORTED]);
}

#[test]
fn only_wrong_clocks_excuse_a_late_date() {
    for (fault, from, to, is_excused) in [
        ("pause-one", 55, 64, false),
        ("host-death", 55, 64, false),
        ("clock-one", 21, 25, true),
        ("clock-one", 95, 96, false),
    ] {
        let lines = format!("{from} nemesis start-{fault} 0\n{to} nemesis stop-{fault} 0");
        let verdicts = check(&[("50000", "65000")], &lines);
        assert_eq!(verdicts[REPORTED].passes(), is_excused, "{fault} at {from}");
    }
}

#[test]
fn no_report_excuses_a_loss_in_place() {
    let report = r#"125 ok status {"container":"b","went_back":{"at":115000,"saved_at":95000}}"#;
    let verdicts = check(&[("[1,2,5,6]", "[1,2]")], report);
    holds(&verdicts[REPORTED]);
    breaks(&verdicts[IN_PLACE], "ran nowhere else");
}

#[test]
fn a_reboot_proves_nothing_if_the_replica_was_elsewhere() {
    let verdicts = check(&[], r#"115 ok status {"container":"c","went_back":null}"#);
    assert_eq!(verdicts[IN_PLACE].validity, Validity::Unknown);
}

#[test]
fn the_final_move_must_happen_and_lose_nothing() {
    breaks(&with("150 ok", "150 fail")[MOVED], "did not serve");
    breaks(
        &with(r#""c","rows":[1,2,5,6]"#, r#""c","rows":[1,2]"#)[MOVED],
        "in a move",
    );
}

#[test]
fn no_report_excuses_a_loss_in_a_planned_return() {
    let during = |fault: &str| {
        check(
            &[],
            &format!("65 nemesis start-{fault} 0\n95 nemesis stop-{fault} 0"),
        )
    };
    breaks(&during("return-moves")[MOVED], "in a move");
    breaks(&during("return-reboot")[MOVED], "in a move");
    during("return-death").iter().for_each(holds);
}

#[test]
fn a_restore_of_the_cluster_may_lose_rows_in_place_but_must_report_them() {
    let lost = ("[1,2,5,6]", "[1,2]");
    let verdicts = check(&[lost, ("host-reboot", "restore")], "");
    holds(&verdicts[IN_PLACE]);
    breaks(&verdicts[REPORTED], "no new report");
    let earlier = "5 nemesis start-restore {}\n6 nemesis stop-restore {}";
    breaks(&check(&[lost], earlier)[IN_PLACE], "ran nowhere else");
}
