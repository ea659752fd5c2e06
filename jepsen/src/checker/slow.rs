//! Checks slow handlers and failing saves under planned changes: no answer breaks, no handler runs twice, and no file is lost.
//!
//! A run is inconclusive unless each change met a running handler and files that could not be saved.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::availability::{SECOND, ended};
use super::{Findings, Validity, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::{CHANGE_BEGINS, Fault, SLOW, Slow};
use crate::service::chat::CHUNKS;
use crate::service::files::Written;
use crate::service::{CHAT, DRAFTS, FILE_AGENTS, NOTES, SLOW_AGENTS, SLOW_REPLICAS};

/// The last read. It lists a request once for each start of its handler.
pub(crate) const STARTS: &str = "starts";

/// The default of `stop_grace_seconds`.
const STOP_GRACE: u64 = 10 * SECOND;

/// Judges a history. It has no verdicts without a fault of the `slow` family.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let (calls, windows) = (calls(history, workload), windows(history));
    let Some(first) = windows.iter().find(|window| window.fault.starts_with(SLOW)) else {
        return Vec::new();
    };
    vec![
        answers(workload, &calls, first.from),
        handlers(workload, &calls),
        files(workload, &calls),
        reached(workload, &calls, &windows),
    ]
}

fn written(call: &Call<'_>) -> Option<Written> {
    serde_json::from_str(call.answered()?.as_str()?).ok()
}

/// The acknowledged writes of one replica, in order.
fn writes<'a>(calls: &[Call<'a>], agent: &str, replica: u32) -> Vec<(Call<'a>, Written)> {
    let own = calls.iter().filter(|call| call.f() == agent);
    own.filter_map(|call| Some((*call, written(call)?)))
        .filter(|(_, one)| one.replica == replica)
        .collect()
}

/// Calls that ended before `from` are not judged, because the agents were still starting.
fn answers(workload: &str, calls: &[Call<'_>], from: u64) -> Verdict {
    let mut found = Findings::new(workload, "no answer breaks");
    let chunks: Vec<_> = (0..CHUNKS).collect();
    for call in calls
        .iter()
        .filter(|call| SLOW_AGENTS.contains(&call.f()) && ended(call) >= from)
    {
        let is_complete = match call.f() {
            CHAT => call.answered() == Some(&json!({"chunks": chunks, "reply": call.asked()})),
            _ => written(call).is_some(),
        };
        found.looked();
        if !is_complete {
            found.wrong(format!("an answer of `{}` broke", call.f()), &[call]);
        }
    }
    found.verdict("calls")
}

fn handlers(workload: &str, calls: &[Call<'_>]) -> Verdict {
    let mut found = Findings::new(workload, "no handler runs twice");
    let read = calls.iter().find(|call| call.f() == STARTS);
    let Some(starts) = read.and_then(Call::answered).and_then(Value::as_array) else {
        return found.verdict("recorded starts");
    };
    let mut counts = BTreeMap::<_, u32>::new();
    for request in starts {
        *counts.entry(request.as_str()).or_default() += 1;
    }
    for call in calls.iter().filter(|call| call.f() == CHAT) {
        let count = counts.get(&call.asked().as_str()).copied().unwrap_or_default();
        let has_reply = call
            .answered()
            .is_some_and(|answer| answer.get("reply").is_some());
        found.looked();
        if count > 1 || has_reply && count == 0 {
            found.wrong(
                format!("the handler of {} started {count} times", call.asked()),
                &[call],
            );
        }
    }
    found.verdict("requests")
}

fn files(workload: &str, calls: &[Call<'_>]) -> Verdict {
    let mut found = Findings::new(workload, "no file is lost");
    for agent in FILE_AGENTS {
        for replica in 1..=SLOW_REPLICAS {
            for pair in writes(calls, agent, replica).windows(2) {
                let ((earlier, before), (later, after)) = (&pair[0], &pair[1]);
                found.looked();
                if after.file <= before.file {
                    found.wrong(
                        format!("replica {replica} of `{agent}` lost file {}", after.file),
                        &[earlier, later],
                    );
                }
            }
        }
    }
    found.verdict("writes")
}

/// Why a fault proves nothing about an agent's files. Every change affects the last replica.
fn doubt_about_files(calls: &[Call<'_>], fault: &Window, agent: &str) -> Option<&'static str> {
    let is_read_back = |replica| {
        writes(calls, agent, replica)
            .last()
            .is_some_and(|(call, _)| call.invoke.time > fault.to)
    };
    if !(1..=SLOW_REPLICAS).all(is_read_back) {
        return Some("was not read back from each replica");
    }
    let writes = writes(calls, agent, SLOW_REPLICAS);
    let mut during = writes
        .iter()
        .filter(|(call, _)| (fault.from..fault.to).contains(&ended(call)));
    if !during.any(|(_, one)| one.oversized) {
        return Some("wrote no file while its saves failed");
    }
    let process_after = |time| {
        writes
            .iter()
            .find(|(call, _)| call.invoke.time > time)
            .map(|(_, one)| one.process)
    };
    let before = writes.iter().rfind(|(call, _)| ended(call) < fault.from);
    let is_replaced = before.is_some_and(|(_, one)| Some(one.process) != process_after(fault.to));
    (!is_replaced && fault.fault != Slow::Restart.name()).then_some("kept its process")
}

fn reached(workload: &str, calls: &[Call<'_>], windows: &[Window]) -> Verdict {
    let mut found = Findings::new(workload, "changes met slow handlers and failing saves");
    for fault in windows.iter().filter(|window| window.fault.starts_with(SLOW)) {
        let name = &fault.fault;
        let is_outlasted = |change: &Window| {
            calls.iter().any(|call| {
                call.f() == CHAT && *call.asked() == change.value && ended(call) > change.from + STOP_GRACE
            })
        };
        let change = windows
            .iter()
            .find(|one| one.fault == CHANGE_BEGINS && (fault.from..fault.to).contains(&one.from));
        found.looked();
        if !change.is_some_and(is_outlasted) {
            found.wrong(format!("{name}: no handler outlasted the stop grace"), &[]);
        }
        // The saves of `drafts` fail only after it was stopped, and a manager's restart stops no agent.
        let agents: &[&str] = if name == Slow::Restart.name() {
            &[NOTES]
        } else {
            &[NOTES, DRAFTS]
        };
        for agent in agents {
            if let Some(doubt) = doubt_about_files(calls, fault, agent) {
                found.wrong(format!("{name}: `{agent}` {doubt}"), &[]);
            }
        }
    }
    let mut verdict = found.verdict("changes");
    if let Some(doubt) = verdict.data["shown"][0]["what"].as_str() {
        verdict.detail = format!("the run proves nothing; {doubt}");
        verdict.validity = Validity::Unknown;
    }
    verdict
}
