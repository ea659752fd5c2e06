//! The checkers of `availability`, on histories with one call to each agent and one status read in every second.

use jepsen::checker::{Verdict, availability};
use jepsen::service::AGENTS;

use crate::script::{breaks, history, holds};

/// Judges 60 s with `fault` from second 10 to 40. `answer` gives an agent's response in a second, or `None` for a failure.
fn judge(
    fault: &str,
    answer: impl Fn(&str, u64) -> Option<String>,
    is_running: impl Fn(&str, u64) -> bool,
) -> Vec<Verdict> {
    let mut ops = Vec::new();
    for second in 0..60 {
        let mut text = match second {
            10 => format!("nemesis info start-{fault} - null\n"),
            40 => format!("nemesis info stop-{fault} - null\n"),
            _ => String::new(),
        };
        for agent in AGENTS {
            let end = answer(agent, second).map_or(format!("fail {agent} {agent} null"), |body| {
                format!("ok {agent} {agent} \"{body}\"")
            });
            text += &format!("0 invoke {agent} {agent} null\n0 {end}\n");
            text += &format!(
                "1 invoke status {agent} null\n1 ok status {agent} {}\n",
                is_running(agent, second)
            );
        }
        for mut op in history("availability", &text).ops {
            (op.index, op.time) = (ops.len() as u64, second * 1_000_000_000 + op.time);
            ops.push(op);
        }
    }
    availability::check(&jepsen::history::History { ops }, "availability")
}

/// A run in which `down` fails every call in these seconds, and is reported accordingly.
fn with_outage(fault: &str, down: &str, seconds: std::ops::Range<u64>) -> Vec<Verdict> {
    let is_up = |agent: &str, second| agent != down || !seconds.contains(&second);
    judge(
        fault,
        |agent, second| is_up(agent, second).then(|| second.to_string()),
        is_up,
    )
}

#[test]
fn service_must_return_during_the_faults_that_it_can_survive() {
    with_outage("outage-machine", "counter", 10..25)
        .iter()
        .for_each(holds);
    breaks(
        &with_outage("outage-machine", "counter", 10..42)[0],
        "while outage-machine lasted",
    );
    with_outage("outage-quorum", "counter", 10..42)
        .iter()
        .for_each(holds);
    breaks(
        &with_outage("outage-quorum", "site", 10..42)[0],
        "while outage-quorum lasted",
    );
    breaks(
        &with_outage("outage-database", "site", 10..60)[0],
        "after outage-database",
    );
}

#[test]
fn a_broken_version_that_still_answers_is_no_service() {
    let answer = |agent: &str, second: u64| {
        Some(if agent == "site" && second > 10 {
            "broken".into()
        } else {
            second.to_string()
        })
    };
    breaks(
        &judge("outage-deploy", answer, |_, _| true)[0],
        "`site` was not served",
    );
}

#[test]
fn one_failed_call_fails_a_planned_change() {
    with_outage("planned-restart", "stream", 2..3)
        .iter()
        .for_each(holds);
    breaks(
        &with_outage("planned-restart", "stream", 20..21)[3],
        "during planned-restart",
    );
}

#[test]
fn status_must_agree_with_the_calls() {
    let answer = |agent: &str, second: u64| {
        (agent != "counter" || !(10..30).contains(&second)).then(|| second.to_string())
    };
    breaks(
        &judge("outage-machine", answer, |_, _| true)[1],
        "while it answered nobody",
    );
    breaks(
        &judge("outage-machine", answer, |_, second| second < 10)[1],
        "at the end",
    );
}

#[test]
fn parts_of_a_stream_show_that_its_agent_answers() {
    // One stream runs from second 0 until it breaks in second 11, and the next from 11 to 15.
    let status = |broken_received_ms, next_received_ms| {
        let mut ops = history(
            "availability",
            "0 invoke stream stream null\n1 invoke status stream null\n1 ok status stream true\n0 fail stream stream null\n\
             0 invoke stream stream null\n0 ok stream stream \"..\"\n0 invoke stream stream null\n",
        )
        .ops;
        for (op, second) in ops.iter_mut().zip([0, 7, 7, 11, 11, 15, 20]) {
            op.time = second * 1_000_000_000;
        }
        ops[3].notes.received_ms = broken_received_ms;
        ops[5].notes.received_ms = next_received_ms;
        availability::check(&jepsen::history::History { ops }, "availability").remove(1)
    };
    holds(&status(Some([300, 2000]), None));
    holds(&status(None, Some([1000, 4000])));
    // The first stream stalled at once, and the gateway held the next one.
    breaks(
        &status(Some([300, 600]), Some([3000, 4000])),
        "while it answered nobody",
    );
}

#[test]
fn a_count_must_not_repeat() {
    let answer = |_: &str, second: u64| Some(if second == 20 { 19 } else { second }.to_string());
    breaks(&judge("outage-machine", answer, |_, _| true)[2], "did not grow");
}
