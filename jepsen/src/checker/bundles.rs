//! Agents with bundles and state directories: each process has the code of its generation, and no state is lost.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use super::containers::Causes;
use super::{Findings, Verdict};
use crate::history::{Call, History, calls};
use crate::stateful::{Event, Line};

/// The number of deploys of each agent whose bundles are checked. Older generations leave the agent's history, and their
/// bundles may be collected.
pub const RECENT: usize = 8;

/// The result of a download that the manager answers with `not_found`.
pub const MISSING: &str = "missing";

/// The value of a `deploy` operation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Release {
    /// A number that is unique in the run. It is also in the spec's arguments.
    pub edition: u64,
    /// The fingerprints of the code and the dependencies.
    pub files: [String; 2],
    /// The ids of their bundles.
    pub bundles: [String; 2],
}

/// The value of the `evidence` operation.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Evidence {
    /// The machine's monotonic clock when the file was read, in nanoseconds.
    pub now: u64,
    /// The file's lines.
    pub lines: Vec<Line>,
}

/// The verdicts on code, downloads, consistency, freshness and clean stops, in this order.
pub fn check(history: &History, workload: &str) -> [Verdict; 5] {
    let calls = calls(history, workload);
    let read = calls.iter().rfind(|call| call.f() == "evidence" && call.is_ok());
    let end = read.and_then(|call| call.end);
    let evidence = end.and_then(|end| Evidence::deserialize(&end.value).ok());
    let evidence = evidence.unwrap_or_default();
    let in_history = |at: u64| {
        let ago = evidence.now.saturating_sub(at);
        end.map_or(0, |end| end.time).saturating_sub(ago)
    };
    let causes = Causes::of(history);
    let is_excused = |from, to| causes.explain(in_history(from), in_history(to), "");
    [
        code(workload, &calls, &evidence.lines),
        downloads(workload, &calls),
        consistency(workload, &evidence.lines),
        freshness(workload, &evidence.lines),
        clean_stops(workload, &evidence.lines, is_excused),
    ]
}

fn releases<'a>(calls: &'a [Call<'a>]) -> impl Iterator<Item = (&'a Call<'a>, Release)> {
    let deploys = calls.iter().filter(|call| call.f() == "deploy");
    deploys.filter_map(|call| Some((call, Release::deserialize(call.asked()).ok()?)))
}

/// A process has the files that were deployed with its spec, and that spec is the one that managers report for its epoch.
fn code(workload: &str, calls: &[Call<'_>], lines: &[Line]) -> Verdict {
    let mut findings = Findings::new(workload, "each process runs the code of its generation");
    let deployed: HashMap<_, _> = releases(calls)
        .map(|(call, release)| ((call.key(), release.edition), release.files))
        .collect();
    let mut reported: HashMap<(&str, u64), BTreeMap<u64, &Call<'_>>> = HashMap::new();
    for call in calls.iter().filter(|call| call.f() == "observe") {
        let number = |name: &str| call.answered()?[name].as_u64();
        if let (Some(epoch), Some(edition)) = (number("epoch"), number("edition")) {
            reported
                .entry((call.key(), epoch))
                .or_default()
                .insert(edition, call);
        }
    }
    for Line { agent, event, .. } in lines {
        let Event::Started {
            epoch,
            edition,
            files,
            ..
        } = event
        else {
            continue;
        };
        findings.looked();
        let process = format!("{agent} ran edition {edition} under epoch {epoch}");
        match deployed.get(&(agent.as_str(), *edition)) {
            None => findings.wrong(format!("{process}, which was never deployed"), &[]),
            Some(expected) if expected != files => {
                findings.wrong(
                    format!("{process} with the files {files:?} instead of {expected:?}"),
                    &[],
                );
            }
            Some(_) => {}
        }
        for (other, call) in reported.get(&(agent.as_str(), *epoch)).into_iter().flatten() {
            if other != edition {
                findings.wrong(
                    format!("{process}, whose generation has edition {other}"),
                    &[*call],
                );
            }
        }
    }
    findings.verdict("processes")
}

/// Clients download only the bundles of acknowledged deploys, so each response must be the bundle. At the end, every manager
/// must serve the recent ones.
fn downloads(workload: &str, calls: &[Call<'_>]) -> Verdict {
    let mut findings = Findings::new(workload, "deployed bundles stay downloadable");
    let mut served = BTreeSet::new();
    for call in calls.iter().filter(|call| call.f() == "download") {
        let Some(found) = call.answered() else { continue };
        findings.looked();
        if found != call.key() {
            findings.wrong(
                format!("the download of bundle {} gave {found}", call.key()),
                &[call],
            );
        }
        if call.notes().last {
            served.insert((call.key(), call.notes().node));
        }
    }
    let last = calls.iter().map(Call::notes).filter(|notes| notes.last);
    let managers: BTreeSet<u64> = last.filter_map(|notes| notes.node).collect();
    let mut by_agent: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (call, release) in releases(calls).filter(|(call, _)| call.is_ok()) {
        by_agent.entry(call.key()).or_default().push((call, release));
    }
    for (call, release) in by_agent.values().flat_map(|all| all.iter().rev().take(RECENT)) {
        for id in &release.bundles {
            for node in managers
                .iter()
                .filter(|node| !served.contains(&(id.as_str(), Some(**node))))
            {
                findings.wrong(
                    format!("manager {node} did not serve bundle {id} at the end"),
                    &[*call],
                );
            }
        }
    }
    findings.verdict("downloads")
}

fn consistency(workload: &str, lines: &[Line]) -> Verdict {
    let mut findings = Findings::new(workload, "state directories are consistent");
    for Line { agent, event, .. } in lines {
        let (what, count) = match event {
            Event::Started { count, .. } => ("a restored directory", count),
            Event::Checkpoint(count) => ("a checkpoint", count),
            Event::Stopped(_) => continue,
        };
        findings.looked();
        if let Err(why) = count {
            findings.wrong(format!("{what} of {agent} is inconsistent: {why}"), &[]);
        }
    }
    findings.verdict("directories and checkpoints")
}

/// No fault excuses a start below a checkpoint that a client has downloaded.
fn freshness(workload: &str, lines: &[Line]) -> Verdict {
    let mut findings = Findings::new(workload, "no start is older than a visible checkpoint");
    let mut visible: HashMap<&str, u64> = HashMap::new();
    for Line { agent, event, .. } in lines {
        match (event, visible.get(agent.as_str()).copied()) {
            (Event::Checkpoint(Ok(count)), saved) => {
                visible.insert(agent, saved.unwrap_or(0).max(*count));
            }
            (
                Event::Started {
                    epoch,
                    count: Ok(count),
                    ..
                },
                Some(saved),
            ) => {
                findings.looked();
                if *count < saved {
                    let process = format!("{agent} started at step {count} under epoch {epoch}");
                    findings.wrong(format!("{process}, after a checkpoint of step {saved}"), &[]);
                }
            }
            _ => {}
        }
    }
    findings.verdict("starts after a checkpoint")
}

/// The process after a clean stop continues at its last step, unless a fault may have prevented the save.
fn clean_stops(workload: &str, lines: &[Line], is_excused: impl Fn(u64, u64) -> bool) -> Verdict {
    let mut findings = Findings::new(workload, "a clean stop or move loses nothing");
    let mut stopped: HashMap<&str, (u64, u64)> = HashMap::new();
    let mut excused = 0_u64;
    for Line { agent, at, event } in lines {
        if let Event::Stopped(count) = event {
            stopped.insert(agent, (*count, *at));
        } else if let Event::Started { epoch, count, .. } = event
            && let Some((last, stopped_at)) = stopped.remove(agent.as_str())
            && let Ok(count) = count
        {
            findings.looked();
            if *count < last && is_excused(stopped_at, *at) {
                excused += 1;
            } else if *count != last {
                let next = format!("started at step {count} under epoch {epoch}");
                findings.wrong(format!("{agent} stopped at step {last}, and {next}"), &[]);
            }
        }
    }
    let mut verdict = findings.verdict("starts after a clean stop");
    verdict.detail += &format!("; faults excuse {excused} losses");
    verdict.data["excused"] = excused.into();
    verdict
}
