//! The checkers for restores and lost blobs excuse what the fault destroyed, and nothing else.

use jepsen::checker::{Validity, backlog, checkpoints};

use crate::script::{breaks, history, holds};

/// The payload of `b` is destroyed. The restore loses `c`, and brings `a` back.
const BACKLOG: &str = r#"
    0 invoke send m "a"
    0 ok send m 1
    0 invoke send m "b"
    0 ok send m 2
    nemesis info start-blob-all - {}
    nemesis info stop-blob-all - {"heads":[[98,32]]}
    nemesis info start-restore - {}
    0 invoke send m "c"
    0 ok send m 3
    0 invoke receive m []
    0 ok receive m {"messages":[["a",1,false]]}
    0 invoke ack m ["a"]
    0 ok ack m {}
    0 invoke epoch - "x"
    0 ok epoch - 50
    nemesis info stop-restore - {}
    0 invoke send m "d"
    0 ok send m 9
    0 invoke receive m []
    0 ok receive m {"messages":[["a",1,true],["d",9,false]]}
    0 invoke epoch - "x"
    0 ok epoch - 60
    0 invoke read m null
    0 ok read m {"dead":[["b","attempts",0]]}
"#;

#[test]
fn a_backlog_loses_only_what_was_destroyed() {
    let judged = |text: &str| backlog::check(&history("backlog", text), "backlog");
    judged(BACKLOG).iter().for_each(holds);
    for (old, new, checker, why) in [
        ("blob-all", "blob-one", 0, "b is dead"),
        (r#"["b","attempts",0]"#, "", 0, "b was accepted"),
        (r#",["d",9,false]"#, "", 0, "d was accepted"),
        ("-restore", "-kill-all", 0, "c was accepted"),
        ("true", "false", 1, "not marked"),
        (r#""d",9"#, r#""d",1"#, 1, "the number of a"),
        ("60", "40", 2, "epoch 40 after 50"),
    ] {
        breaks(&judged(&BACKLOG.replace(old, new))[checker], why);
    }
    let no_repeat = judged(&BACKLOG.replace(r#"["a",1,true],"#, ""));
    assert_eq!(no_repeat[1].validity, Validity::Unknown);
}

#[test]
fn only_a_checkpoint_that_was_destroyed_everywhere_may_be_missing() {
    let judged = |fault: &str, number: u8, found: &str| {
        let text = format!(
            r#"0 invoke put k 7
            0 ok put k 7 version=5
            nemesis info start-{fault} - null
            nemesis info stop-{fault} - {{"heads":[[{number},0,0,0,0,0,0,0]]}}
            0 invoke read k null
            0 ok read k null"#
        );
        let mut history = history("checkpoints", &text);
        history.ops[5].value = serde_json::json!([[5, found]]);
        checkpoints::check(&history, "checkpoints")
    };
    holds(&judged("blob-all", 7, checkpoints::MISSING));
    breaks(&judged("blob-all", 7, checkpoints::DAMAGED), "is lost");
    breaks(&judged("blob-all", 8, checkpoints::MISSING), "is lost");
    breaks(&judged("blob-one", 7, checkpoints::MISSING), "is lost");
}
