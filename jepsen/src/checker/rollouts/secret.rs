//! The secret reaches the agents that name it, and is nowhere else.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Injected, Story, standing, view};
use crate::beat::Holdings;
use crate::canary::{self, Searched, Source};
use crate::checker::{Findings, Validity, Verdict};
use crate::history::{History, calls};

/// Every process has a version that was put, in the way that its spec says and in no other. Those that run in the end have the
/// last acknowledged version, or one whose outcome is not known.
pub fn secret_delivered(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "agents get the secret");
    let story = Story::of(history, workload);
    let puts = story.puts();
    let last = standing(&puts);
    for process in story.processes() {
        let Some((_, change)) = story.changes_of(process.agent).pop() else {
            continue;
        };
        findings.looked();
        let Holdings { variable, file, .. } = process.holdings;
        let (named, unnamed) = match change.secret {
            Injected::Not => (None, variable | file),
            Injected::File => (Some(file), variable),
            Injected::Variable => (Some(variable), file),
        };
        if unnamed != 0 {
            findings.wrong(
                format!("{process} has the secret in a way that its spec does not name"),
                &[],
            );
        }
        let Some(held) = named else { continue };
        // Only the replicas that an agent at rest still wants must have the last version.
        let mut views = story
            .last_words(process.agent)
            .into_iter()
            .filter_map(|word| view(&word));
        let wanted = views.any(|view| view.rests && process.ordinal <= view.replicas);
        if held == 0 {
            findings.wrong(format!("{process} ran without the secret"), &[]);
        } else if !puts.iter().any(|(_, version)| *version == held) {
            findings.wrong(format!("{process} has a value that was never put"), &[]);
        } else if wanted && story.goes_on(&process) && !last.iter().any(|(_, version)| *version == held) {
            let last: Vec<_> = last.iter().map(|(put, _)| put).collect();
            findings.wrong(format!("{process} has an old version in the end"), &last);
        }
    }
    findings.verdict("lives of replicas")
}

/// No search found the canary, and no answer or error shows it. That proves something only if everything was searched at the
/// end, and the decoy was found wherever specs are kept.
pub fn canary_nowhere(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "the canary is nowhere");
    let mut unsearched = Source::ALL.to_vec();
    for call in calls(history, workload) {
        let Some(end) = call.end else { continue };
        findings.looked();
        if canary::is_in(&format!("{} {:?}", end.value, end.error)) {
            findings.wrong(
                format!("the answer to a `{}` shows the canary", call.f()),
                &[&call],
            );
        }
        let search = call.answered().filter(|_| call.f() == "search");
        let search = search.and_then(|search| BTreeMap::<Source, Searched>::deserialize(search).ok());
        for (source, searched) in search.unwrap_or_default() {
            for origin in &searched.found {
                findings.wrong(format!("the canary is in {origin}"), &[]);
            }
            if end.notes.last && searched.bytes > 0 && (searched.decoy || !source.holds_specs()) {
                unsearched.retain(|other| *other != source);
            }
        }
    }
    let mut verdict = findings.verdict("answers and searches");
    if verdict.passes() && !unsearched.is_empty() {
        verdict.validity = Validity::Unknown;
        verdict.detail =
            format!("the search at the end read nothing, or did not find the decoy, in {unsearched:?}");
    }
    verdict
}
