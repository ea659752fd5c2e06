//! The checkers of slow handlers and failing saves, on a correct history with one fault planted at a time.

use jepsen::checker::{Validity, Verdict, slow};
use jepsen::service::chat::CHUNKS;
use serde_json::json;

use crate::script::{breaks, history, holds};

/// One write to each replica of both agents.
fn writes(file: u64, process: u32, oversized: bool) -> String {
    let write = |(agent, replica)| {
        let body = json!(format!(
            r#"{{"replica":{replica},"file":{file},"process":{process},"oversized":{oversized}}}"#
        ));
        format!("1 invoke {agent} {agent} null\n1 ok {agent} {agent} {body}\n")
    };
    [("notes", 1), ("notes", 2), ("drafts", 1), ("drafts", 2)]
        .map(write)
        .concat()
}

/// Judges a correct history after these replacements in its text. Each line takes a second.
fn judge(replacements: &[(&str, &str)]) -> Vec<Verdict> {
    let chunks = json!(Vec::from_iter(0..CHUNKS));
    let mut text = format!(
        r#"{}
        nemesis info start-slow-update - null
        0 invoke chat chat "a"
        nemesis info change-begins - "a"
        {}{}
        0 ok chat chat {{"chunks":{chunks},"reply":"a"}}
        nemesis info stop-slow-update - null
        {}
        0 invoke starts - null
        0 ok starts - ["a"]"#,
        writes(1, 70, false),
        writes(2, 70, true),
        writes(3, 71, true),
        writes(4, 71, false),
    );
    for (old, new) in replacements {
        assert!(text.contains(old), "{old}");
        text = text.replace(old, new);
    }
    let mut history = history("availability", &text);
    for op in &mut history.ops {
        op.time = op.index * 1_000_000_000;
    }
    slow::check(&history, "availability")
}

#[test]
fn a_correct_history_passes_and_other_faults_are_not_judged() {
    assert_eq!(judge(&[]).len(), 4);
    judge(&[]).iter().for_each(holds);
    judge(&[("slow-update", "slow-restart"), (":71", ":70")])
        .iter()
        .for_each(holds);
    assert!(judge(&[("slow-update", "planned-update")]).is_empty());
}

#[test]
fn an_answer_needs_each_chunk_once_and_its_own_reply() {
    for fault in [
        ("0 ok chat", "0 info chat"),
        ("[0,1,2,", "[0,2,"),
        ("[0,1,2,", "[0,1,0,1,2,"),
        (r#""reply":"a""#, r#""reply":"b""#),
        (r#""reply":"a""#, r#""error":{}"#),
    ] {
        breaks(&judge(&[fault])[0], "an answer of `chat` broke");
    }
    breaks(
        &judge(&[("1 ok notes", "1 fail notes")])[0],
        "an answer of `notes` broke",
    );
}

#[test]
fn a_handler_starts_exactly_once() {
    breaks(&judge(&[(r#"["a"]"#, r#"["a","a"]"#)])[1], "started 2 times");
    breaks(&judge(&[(r#"["a"]"#, "[]")])[1], "started 0 times");
    assert_eq!(
        judge(&[("ok starts", "fail starts")])[1].validity,
        Validity::Unknown
    );
}

#[test]
fn a_repeated_number_is_a_lost_file() {
    breaks(
        &judge(&[(r#"2,\"file\":3"#, r#"2,\"file\":2"#)])[2],
        "replica 2 of `notes` lost file 2",
    );
    breaks(
        &judge(&[(r#"1,\"file\":4"#, r#"1,\"file\":1"#)])[2],
        "replica 1 of `drafts` lost file 1",
    );
}

#[test]
fn a_run_that_misses_a_situation_is_inconclusive() {
    let (during, after) = (writes(2, 70, true), writes(4, 71, false));
    for (fault, doubt) in [
        ((during.as_str(), ""), "no handler outlasted"),
        (("change-begins", "other"), "no handler outlasted"),
        (("true", "false"), "wrote no file while its saves failed"),
        ((":71", ":70"), "kept its process"),
        ((after.as_str(), ""), "was not read back"),
    ] {
        let verdict = &judge(&[fault])[3];
        assert_eq!(verdict.validity, Validity::Unknown, "{doubt}");
        assert!(verdict.detail.contains(doubt), "{verdict:#?}");
    }
}
