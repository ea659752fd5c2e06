//! Agents that are moved: by their own evidence never two live copies and no count lost; every migration ends.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Value, json};

use super::{Findings, Validity, Verdict};
use crate::history::{Call, History, calls};

/// The last answer to an operation.
fn told<'a>(calls: &[Call<'a>], f: &str) -> Option<&'a Value> {
    calls
        .iter()
        .rev()
        .filter(|call| call.f() == f)
        .find_map(Call::answered)
}

/// `REPLICA EPOCH WHAT COUNT`.
fn parts(line: &str) -> Option<(&str, u64, &str, u64)> {
    let mut words = line.split(' ');
    Some((
        words.next()?,
        words.next()?.parse().ok()?,
        words.next()?,
        words.next()?.parse().ok()?,
    ))
}

/// In the order of the file, a replica's epochs never go back, and no process begins below the count that was last saved.
pub fn evidence(history: &History, workload: &str) -> [Verdict; 2] {
    let mut copies = Findings::new(workload, "one live copy at a time");
    let mut counts = Findings::new(workload, "no count is lost");
    let text = told(&calls(history, workload), "evidence").and_then(Value::as_str);
    let mut replicas: HashMap<&str, (u64, u64)> = HashMap::new();
    for (at, line) in (1_u64..).zip(text.unwrap_or_default().lines()) {
        copies.looked();
        let Some((replica, epoch, what, count)) = parts(line) else {
            copies.wrong(format!("line {at} is none of an agent: `{line}`"), &[]);
            continue;
        };
        let (latest, saved) = replicas.entry(replica).or_default();
        if epoch < *latest {
            copies.wrong(
                format!("two copies of {replica}: line {at}, `{line}`, comes after epoch {latest}"),
                &[],
            );
        }
        *latest = epoch.max(*latest);
        if what == "saved" {
            *saved = count;
        } else if what == "began" {
            counts.looked();
            if count < *saved {
                counts.wrong(
                    format!("count {saved} was saved, and is lost: line {at} is `{line}`"),
                    &[],
                );
            }
        }
    }
    [copies.verdict("lines"), counts.verdict("starts")]
}

/// Every migration has ended, and some were done. Tells how they ended, and the downtimes of each kind of agent.
pub fn migrations(history: &History, workload: &str) -> Verdict {
    let calls = calls(history, workload);
    let mut findings = Findings::new(workload, "migrations end");
    let all = told(&calls, "migrations").and_then(Value::as_array);
    let refused = calls
        .iter()
        .rfind(|call| call.f() == "migrations" && call.end.is_some());
    if let (None, Some(last)) = (all, refused) {
        let why = last.end.and_then(|end| end.error.as_deref()).unwrap_or_default();
        findings.wrong(format!("they are not known to have ended: {why}"), &[last]);
    }
    let mut downtimes: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for one in all.into_iter().flatten() {
        findings.looked();
        if let (Some((kind, _)), Some(millis)) = (
            one[0].as_str().and_then(|name| name.split_once('-')),
            one[2].as_u64(),
        ) {
            downtimes.entry(kind).or_default().push(millis);
        }
    }
    let mut verdict = findings.verdict("migrations");
    for step in ["done", "undone", "failed"] {
        let count = all.into_iter().flatten().filter(|one| one[1] == step).count();
        verdict.detail.push_str(&format!(", {count} {step}"));
        verdict.data[step] = json!(count);
    }
    if verdict.passes() && verdict.data["done"] == 0 {
        verdict.validity = Validity::Unknown;
    }
    for (kind, mut times) in downtimes {
        times.sort_unstable();
        let [p50, p99] = [50, 99].map(|percent: usize| times[(times.len() * percent).div_ceil(100) - 1]);
        verdict
            .detail
            .push_str(&format!("; downtime {kind}: p50 {p50} ms, p99 {p99} ms"));
        verdict.data["downtime_millis"][kind] = json!({"moves": times.len(), "p50": p50, "p99": p99});
    }
    verdict
}
