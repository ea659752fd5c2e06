//! Checks availability from outside: service returns unaided, planned changes fail no call, and status is true.

use super::{Findings, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::{is_planned, must_serve_during};
use crate::service::{AGENTS, BROKEN, COUNTER};

pub(super) const SECOND: u64 = 1_000_000_000;

/// Service has returned by some time if all calls that ended in this period before it succeeded.
const LAST: u64 = 4 * SECOND;

/// An agent is down at some time if no call to it was answered within this period before or after.
const AROUND: u64 = 6 * SECOND;

pub(super) fn ended(call: &Call<'_>) -> u64 {
    call.end.map_or(u64::MAX, |end| end.time)
}

/// The times at which a call shows that its agent answered.
///
/// The ends of calls are not enough: when one fault stalls every stream, no call ends until they break and new streams have finished.
fn answer_times(call: &Call<'_>) -> Vec<u64> {
    let parts = call.notes().received_ms.into_iter().flatten();
    let parts = parts.map(|ms| call.invoke.time + ms * (SECOND / 1000));
    parts.chain(call.is_ok().then(|| ended(call))).collect()
}

fn succeeded(call: &Call<'_>) -> bool {
    call.answered().is_some_and(|body| body != BROKEN)
}

/// Judges a history.
pub fn check(history: &History, workload: &str) -> Vec<Verdict> {
    let (reads, calls): (Vec<_>, Vec<_>) = calls(history, workload)
        .into_iter()
        .filter(|call| AGENTS.contains(&call.key()))
        .partition(|call| call.f() == "status");
    let end = calls
        .iter()
        .map(|call| call.invoke.time)
        .max()
        .unwrap_or_default();
    let faults: Vec<_> = windows(history)
        .into_iter()
        .filter(|one| one.from < one.to)
        .collect();
    // A fault's aftermath lasts until the next fault begins.
    let untils = faults.iter().skip(1).map(|next| next.from).chain([end]);
    let faults: Vec<_> = faults.iter().zip(untils).collect();
    let mut verdicts = vec![
        returns(workload, &calls, &faults, end),
        status(workload, &calls, &reads, end),
        counts(workload, &calls),
    ];
    if faults.iter().any(|(fault, _)| is_planned(&fault.fault)) {
        verdicts.push(planned(workload, &calls, &faults));
    }
    verdicts
}

fn returns(workload: &str, calls: &[Call<'_>], faults: &[(&Window, u64)], end: u64) -> Verdict {
    let mut found = Findings::new(workload, "service returns unaided");
    let mut require = |agents: &[&str], at: u64, when: String| {
        for agent in agents {
            let is_last = |call: &&Call<'_>| {
                call.key() == *agent && (at.saturating_sub(LAST)..=at).contains(&ended(call))
            };
            let last: Vec<_> = calls.iter().filter(is_last).collect();
            let failed: Vec<_> = last
                .iter()
                .copied()
                .filter(|call| !succeeded(call))
                .take(3)
                .collect();
            found.looked();
            if last.is_empty() || !failed.is_empty() {
                found.wrong(format!("`{agent}` was not served {when}"), &failed);
            }
        }
    };
    for (window, until) in faults {
        let name = &window.fault;
        require(must_serve_during(name), window.to, format!("while {name} lasted"));
        require(&AGENTS, *until, format!("after {name}"));
    }
    if faults.is_empty() {
        require(&AGENTS, end, "at the end".into());
    }
    found.verdict("periods")
}

fn planned(workload: &str, calls: &[Call<'_>], faults: &[(&Window, u64)]) -> Verdict {
    let mut found = Findings::new(workload, "planned changes fail no call");
    for (window, until) in faults.iter().filter(|(window, _)| is_planned(&window.fault)) {
        for call in calls
            .iter()
            .filter(|call| (window.from..*until).contains(&ended(call)))
        {
            found.looked();
            if !succeeded(call) {
                found.wrong(format!("a call failed during {}", window.fault), &[call]);
            }
        }
    }
    found.verdict("calls")
}

fn status(workload: &str, calls: &[Call<'_>], reads: &[Call<'_>], end: u64) -> Verdict {
    let mut found = Findings::new(workload, "status agrees with the clients");
    for agent in AGENTS {
        let own = calls.iter().filter(|call| call.key() == agent);
        let mut answered: Vec<_> = own.flat_map(answer_times).collect();
        answered.sort_unstable();
        let reads: Vec<_> = reads
            .iter()
            .filter(|read| read.key() == agent && read.is_ok())
            .collect();
        let is_running = |read: &Call<'_>| read.answered().is_some_and(|running| running == true);
        for read in reads
            .iter()
            .filter(|read| is_running(read) && ended(read).saturating_add(AROUND) < end)
        {
            let next = answered.partition_point(|at| at + AROUND < ended(read));
            found.looked();
            if answered.get(next).is_none_or(|at| *at > ended(read) + AROUND) {
                found.wrong(
                    format!("`{agent}` was reported as running while it answered nobody"),
                    &[read],
                );
            }
        }
        if let Some(last) = reads.last().filter(|last| !is_running(last)) {
            found.wrong(
                format!("`{agent}` was not reported as running at the end"),
                &[last],
            );
        }
    }
    found.verdict("reads")
}

fn counts(workload: &str, calls: &[Call<'_>]) -> Verdict {
    let mut found = Findings::new(workload, "no acknowledged count is lost");
    let counted: Vec<_> = calls
        .iter()
        .filter(|call| call.key() == COUNTER && call.is_ok())
        .collect();
    let count = |call: &Call<'_>| call.answered()?.as_str()?.parse::<u64>().ok();
    for pair in counted.windows(2) {
        found.looked();
        if count(pair[1]) <= count(pair[0]) {
            found.wrong("the counter did not grow", pair);
        }
    }
    found.verdict("counts")
}
