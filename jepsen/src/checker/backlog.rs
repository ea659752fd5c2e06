//! Messages and epochs under faults that lose data: only what the fault destroyed is missing, every repeat is marked, and
//! epochs grow.
//!
//! Each message is sent once. Each inbox and each agent has one client, which makes one call at a time.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::mailbox::{Answer, Got, Remains, read};
use super::{Findings, Validity, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::{BLOB_ALL, RESTORE};

/// The first bytes of the blobs that were destroyed on all managers.
pub(super) fn destroyed_blobs(history: &History) -> Vec<Vec<u8>> {
    let strikes = windows(history).into_iter().filter(|one| one.fault == BLOB_ALL);
    strikes
        .flat_map(|one| read::<Vec<Vec<u8>>>(&one.undone["heads"]))
        .collect()
}

/// The restores, each from before its backup until its end.
pub(super) fn restores(history: &History) -> Vec<Window> {
    let mut restores = windows(history);
    restores.retain(|one| one.fault == RESTORE);
    restores
}

/// Whether a restore may have undone the call.
pub(super) fn overlaps(call: &Call<'_>, restores: &[Window]) -> bool {
    let overlaps =
        |one: &Window| call.invoke.time <= one.to && call.end.is_some_and(|end| end.time >= one.from);
    restores.iter().any(overlaps)
}

/// Judges the calls that were answered.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let mut calls = calls(history, workload);
    calls.retain(Call::is_ok);
    let restores = restores(history);
    vec![
        losses(workload, &calls, &restores, &destroyed_blobs(history)),
        repeats(workload, &calls, !restores.is_empty()),
        epochs(workload, &calls),
    ]
}

fn received(call: &Call<'_>) -> Vec<Got> {
    let answer = call.answered().filter(|_| call.f() == "receive");
    answer.map(read::<Answer>).unwrap_or_default().messages
}

/// A fault that has hit nothing proves nothing.
pub(super) fn unproven_if(has_missed: bool, why: &str, mut verdict: Verdict) -> Verdict {
    if has_missed && verdict.passes() {
        (verdict.validity, verdict.detail) = (Validity::Unknown, why.to_owned());
    }
    verdict
}

fn losses(workload: &str, calls: &[Call<'_>], restores: &[Window], destroyed: &[Vec<u8>]) -> Verdict {
    let mut findings = Findings::new(workload, "only destroyed messages are missing");
    let got: BTreeSet<_> = calls.iter().flat_map(received).map(|Got(id, ..)| id).collect();
    let mut dead = BTreeSet::new();
    for call in calls.iter().filter(|call| call.f() == "read") {
        for (words, ..) in call.answered().map(read::<Remains>).unwrap_or_default().dead {
            // A remark follows the id, because lists leave large payloads out.
            let id = words.split(' ').next().unwrap_or_default();
            let head = format!("{id} ");
            if dead.insert(id.to_owned()) && !destroyed.iter().any(|one| one.starts_with(head.as_bytes())) {
                findings.wrong(
                    format!("{id} is dead, but its payload was not destroyed"),
                    &[call],
                );
            }
        }
    }
    for send in calls.iter().filter(|call| call.f() == "send") {
        if overlaps(send, restores) {
            continue;
        }
        findings.looked();
        let id = send.asked().as_str().unwrap_or_default();
        if !got.contains(id) && !dead.contains(id) {
            findings.wrong(
                format!("{id} was accepted, and is neither delivered intact nor dead"),
                &[send],
            );
        }
    }
    let has_missed = !destroyed.is_empty() && dead.is_empty();
    unproven_if(
        has_missed,
        "no waiting message lost its payload",
        findings.verdict("accepted messages"),
    )
}

fn repeats(workload: &str, calls: &[Call<'_>], was_restored: bool) -> Verdict {
    let mut findings = Findings::new(workload, "repeats are marked");
    let (mut seen, mut ids, mut acknowledged) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    let mut came_back = false;
    for call in calls.iter().filter(|call| matches!(call.f(), "receive" | "ack")) {
        acknowledged.extend(read::<Vec<String>>(call.asked()));
        for Got(id, number, is_marked) in received(call) {
            findings.looked();
            came_back |= acknowledged.contains(&id);
            if let Some(earlier) = seen.insert(id.clone(), call).filter(|_| !is_marked) {
                findings.wrong(format!("{id} came again, and was not marked"), &[earlier, call]);
            }
            if let Some(other) = ids.insert(number, id.clone()).filter(|other| *other != id) {
                findings.wrong(format!("{id} has the number of {other}"), &[call]);
            }
        }
    }
    let why = "no restore brought an acknowledged message back";
    unproven_if(was_restored && !came_back, why, findings.verdict("deliveries"))
}

fn epochs(workload: &str, calls: &[Call<'_>]) -> Verdict {
    let mut findings = Findings::new(workload, "epochs never decrease");
    let mut latest = BTreeMap::new();
    for call in calls.iter().filter(|call| call.f() == "epoch") {
        let Some((agent, epoch)) = call.asked().as_str().zip(call.answered().and_then(Value::as_u64)) else {
            continue;
        };
        findings.looked();
        if let Some((before, earlier)) = latest.insert(agent, (epoch, call))
            && epoch < before
        {
            findings.wrong(
                format!("{agent} runs under epoch {epoch} after {before}"),
                &[earlier, call],
            );
        }
    }
    findings.verdict("epochs of running agents")
}
