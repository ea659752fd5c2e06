//! A replica's process ends only where a change asks for that. Scaling and the kill of a runner restart nobody.

use std::collections::BTreeMap;

use super::{Process, Story};
use crate::checker::containers::{BEAT, Causes};
use crate::checker::{Findings, Verdict};
use crate::history::{Call, History};

/// No process ends but for another spec, a new secret in its environment, a number of replicas below its ordinal, or a fault
/// that may end agents. A broken update of an agent at rest ends one process at most.
pub fn no_needless_restart(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "nobody is restarted without a cause");
    let (story, faults) = (Story::of(history, workload), Causes::of(history));
    // How many healthy processes each broken update has ended, by its place in the history.
    let mut victims: BTreeMap<u64, u32> = BTreeMap::new();
    for process in story.processes() {
        findings.looked();
        let last = story.time(process.life.last);
        let harmed = faults.explain(last, last.saturating_add(BEAT), &process.life.host);
        if harmed || story.goes_on(&process) || story.is_broken(&process) {
            continue;
        }
        // A change ends the placement with the process, so the next one has another epoch.
        if process.next.is_some_and(|next| next.epoch == process.life.epoch) {
            findings.wrong(format!("{process} was started again in its place"), &[]);
            continue;
        }
        match reasons(&story, &process, last).as_slice() {
            [] => findings.wrong(format!("{process} ended, and nothing asked for that"), &[]),
            [only] if only.f() == "break" && was_healthy(&story, &process, only) => {
                let count = victims.entry(only.begins()).or_default();
                *count += 1;
                if *count > 1 {
                    findings.wrong(
                        format!("{process} is not the only one that a broken update ended"),
                        &[only],
                    );
                }
            }
            _ => {}
        }
    }
    findings.verdict("lives of replicas")
}

/// The writes that may have ended a process, which acted for the last time at `last`.
fn reasons<'a>(story: &Story<'a>, process: &Process<'_>, last: u64) -> Vec<Call<'a>> {
    let changes = story
        .changes_of(process.agent)
        .into_iter()
        .filter(|(call, change)| {
            let other_spec = change
                .edition
                .is_some_and(|edition| edition != process.holdings.edition);
            call.f() != "deploy" && (other_spec || change.replicas < process.ordinal)
        });
    let puts = story
        .puts()
        .into_iter()
        .filter(|_| process.holdings.variable != 0);
    // An epoch is a revision. So a write with a smaller one came before the placement, and can't have been about it.
    let came_after = |write: &Call<'_>| {
        write
            .notes()
            .version
            .is_none_or(|version| version > process.life.epoch)
    };
    // A write has done all that it does once the agent is at rest again.
    let spent = |write: &Call<'_>| {
        story.rests.iter().any(|(look, _)| {
            let survived = look.end.is_some_and(|end| end.time < last);
            look.key() == process.agent && write.ends() < look.begins() && survived
        })
    };
    changes
        .map(|(call, _)| call)
        .chain(puts.map(|(call, _)| call))
        .filter(|write| write.invoke.time <= last.saturating_add(BEAT) && came_after(write) && !spent(write))
        .collect()
}

/// Whether a process was seen running before an update. A roll-out may replace at once those that do not run yet.
fn was_healthy(story: &Story<'_>, process: &Process<'_>, update: &Call<'_>) -> bool {
    let this = (process.ordinal, &process.life.epoch);
    let before = story.rest_before(update);
    before.is_some_and(|view| (1..).zip(&view.epochs).any(|replica| replica == this))
}
