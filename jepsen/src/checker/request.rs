//! Requests and their replies: a reply belongs to its request, and an id has one answer however often it is asked.
//!
//! A responder words each of its replies otherwise, as `REQUEST#NUMBER`, so a second effect shows. A reply is kept for 30 seconds
//! only. So a request may stay without an answer, but one that was accepted must reach the responder.

use std::collections::BTreeMap;

use super::mailbox::{Answer, Got, read};
use super::{Findings, Verdict};
use crate::history::{Call, History, OpKind, calls};

fn text<'a>(call: &Call<'a>) -> &'a str {
    call.asked().as_str().unwrap_or_default()
}

fn request_of(reply: &str) -> &str {
    reply.split_once('#').map_or("", |(request, _)| request)
}

/// Judges the requests of a workload.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let calls = calls(history, workload);
    let findings = |what| Findings::new(workload, what);
    vec![
        belongs(&calls, findings("each reply belongs to its request")),
        one_answer(&calls, findings("an id has one answer")),
        arrives(&calls, findings("an accepted request arrives as one")),
    ]
}

fn belongs(calls: &[Call<'_>], mut findings: Findings) -> Verdict {
    let replies = calls
        .iter()
        .filter(|call| call.f() == "reply" && call.kind() != OpKind::Fail);
    let replies: BTreeMap<_, _> = replies.map(|call| (text(call), call.begins())).collect();
    for call in calls.iter().filter(|call| call.f() == "request") {
        let Some(reply) = call.answered() else { continue };
        findings.looked();
        let (id, reply) = (text(call), reply.as_str().unwrap_or_default());
        if request_of(reply) != id {
            findings.wrong(
                format!("{id} got `{reply}`, which answers another request"),
                &[call],
            );
        } else if replies.get(reply).is_none_or(|begins| *begins > call.ends()) {
            findings.wrong(format!("{id} got `{reply}`, which comes from nowhere"), &[call]);
        }
    }
    findings.verdict("replies")
}

/// The first reply acknowledges its request. So a responder is told of no second one that it was accepted.
fn one_answer(calls: &[Call<'_>], mut findings: Findings) -> Verdict {
    let mut answers = BTreeMap::new();
    for call in calls {
        let (id, answer) = match (call.f(), call.answered()) {
            ("request", Some(reply)) => (text(call), reply.as_str().unwrap_or_default()),
            ("reply", Some(_)) => (request_of(text(call)), text(call)),
            _ => continue,
        };
        findings.looked();
        let (first, by) = *answers.entry(id).or_insert((answer, call));
        if first != answer {
            findings.wrong(
                format!("{id} has two answers: `{first}` and `{answer}`"),
                &[by, call],
            );
        }
    }
    findings.verdict("answers")
}

fn arrives(calls: &[Call<'_>], mut findings: Findings) -> Verdict {
    let mut arrived = BTreeMap::new();
    for call in calls.iter().filter(|call| call.f() == "receive") {
        let answer: Answer = call.answered().map(read).unwrap_or_default();
        for Got(id, number, _) in answer.messages {
            let (first, by) = *arrived.entry(id.clone()).or_insert((number, call));
            if first != number {
                findings.wrong(format!("{id} comes under two numbers"), &[by, call]);
            }
        }
    }
    let emptied = calls.iter().filter(|call| call.f() == "read" && call.is_ok());
    let emptied: BTreeMap<_, _> = emptied.map(|call| (call.key(), call)).collect();
    for call in calls.iter().filter(|call| call.f() == "request") {
        // A manager waits for the reply only once the request is accepted.
        let was_accepted = call.is_ok() || call.end.and_then(|end| end.error.as_deref()) == Some("no_reply");
        if let Some(read) = emptied.get(call.key()).filter(|_| was_accepted) {
            findings.looked();
            if !arrived.contains_key(text(call)) {
                findings.wrong(
                    format!("{} is lost: it never reached its responder", text(call)),
                    &[call, read],
                );
            }
        }
    }
    findings.verdict("accepted requests")
}
