//! After the faults, each agent has the spec and the number of replicas that were asked for last.

use std::collections::BTreeSet;

use super::{Story, View, standing, view};
use crate::checker::containers::Causes;
use crate::checker::{Findings, Verdict};
use crate::history::{Call, History, OpKind};

/// Every agent comes to rest with the last acknowledged spec and number of replicas, or with those of a change whose outcome
/// is not known. After a broken update it has the spec from before. Every manager says so, and so do the replicas.
pub fn converged(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "agents converge");
    let story = Story::of(history, workload);
    // A fault that ends agents can make a good roll-out fail, and the way back from it too.
    let harmed = Causes::of(history).any();
    for agent in story.agents() {
        let acknowledged = story.changes_of(agent).iter().any(|(call, _)| call.is_ok());
        for word in story.last_words(agent) {
            findings.looked();
            let wrong = match (view(&word), word.end.and_then(|end| end.error.as_deref())) {
                (Some(view), _) if view.halted => {
                    (!harmed).then(|| format!("waits for an operator: {}", view.why))
                }
                (Some(view), _) => {
                    unasked(&story, agent, &view, harmed).or_else(|| untrue(&story, &word, &view))
                }
                (None, Some(why)) => Some(format!("does not come to rest: {why}")),
                (None, None) => acknowledged.then(|| "is not there".to_owned()),
            };
            if let Some(wrong) = wrong {
                findings.wrong(format!("{agent} {wrong}"), &[&word]);
            }
        }
    }
    findings.verdict("agents at managers")
}

/// What of a view was not asked for last.
fn unasked(story: &Story<'_>, agent: &str, view: &View, harmed: bool) -> Option<String> {
    let last = standing(&story.changes_of(agent));
    let numbers: BTreeSet<_> = last.iter().map(|(_, change)| change.replicas).collect();
    if !numbers.contains(&view.replicas) {
        return Some(format!(
            "has {} replicas, and not one of {numbers:?}",
            view.replicas
        ));
    }
    let editions = editions(story, agent, harmed);
    (!editions.contains(&view.edition)).then(|| {
        format!(
            "has edition {}, and not one of {editions:?}: {}",
            view.edition, view.why
        )
    })
}

/// The editions that an agent may have in the end.
fn editions(story: &Story<'_>, agent: &str, harmed: bool) -> BTreeSet<u64> {
    let specs: Vec<_> = story
        .changes_of(agent)
        .into_iter()
        .filter_map(|(call, change)| Some((call, change.edition?)))
        .collect();
    let mut editions = BTreeSet::new();
    for (last, edition) in standing(&specs) {
        if last.f() != "break" && !harmed {
            editions.insert(edition);
            continue;
        }
        // A revert goes to the last spec that all replicas ran: the one that was seen at rest, or a later one.
        let seen = story.rest_before(&last).map_or(0, |view| view.edition);
        let good = specs.iter().filter(|(call, _)| call.f() != "break");
        let late = |call: &Call<'_>| call.kind() == OpKind::Info && call.f() != "deploy";
        let possible = good.filter(|(call, edition)| *edition >= seen || late(call));
        editions.extend(possible.map(|(_, edition)| *edition));
    }
    editions
}

/// Where the replicas say something else than a view.
fn untrue(story: &Story<'_>, word: &Call<'_>, view: &View) -> Option<String> {
    let mut processes = story.processes();
    processes.retain(|process| process.agent == word.key());
    for ordinal in 1..=view.replicas {
        let acting = processes
            .iter()
            .find(|one| one.ordinal == ordinal && story.goes_on(one));
        let Some(process) = acting else {
            return Some(format!("is said to run, and replica {ordinal} does not act"));
        };
        let edition = process.holdings.edition;
        if edition != view.edition {
            return Some(format!(
                "is said to run edition {}, and {process} runs {edition}",
                view.edition
            ));
        }
    }
    let said = word.end?.time;
    let surplus = processes
        .iter()
        .find(|one| one.ordinal > view.replicas && story.time(one.life.last) > said)?;
    Some(format!(
        "is said to have {} replicas, and {surplus} still acts",
        view.replicas
    ))
}
