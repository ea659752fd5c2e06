//! Changes that were acknowledged and never reached a replica prove nothing about replicas.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Process, Story};
use crate::checker::{Validity, Verdict};
use crate::history::{History, windows};
use crate::nemesis::RESPAWN;

/// Whether the replicas themselves saw each thing happen that the other checkers are about.
pub fn exercised(history: &History, workload: &str) -> Verdict {
    let story = Story::of(history, workload);
    let processes = story.processes();
    let count = |saw: &dyn Fn(&Process<'_>) -> bool| processes.iter().filter(|one| saw(one)).count();
    let deployed = |one: &Process<'_>| story.changes_of(one.agent).first().map(|(_, change)| *change);
    let updated = |one: &Process<'_>| {
        !story.is_broken(one) && deployed(one).is_some_and(|first| first.edition < Some(one.holdings.edition))
    };
    let scaled = |one: &Process<'_>| {
        let mut changes = story.changes_of(one.agent).into_iter();
        changes
            .any(|(call, _)| call.f() == "scale" && call.is_ok() && lived_at(&story, one, call.invoke.time))
    };
    let later: Vec<_> = story.puts().iter().skip(1).map(|(_, version)| *version).collect();
    let mut counts = BTreeMap::from([
        ("ran an updated spec", count(&updated)),
        ("ran a broken spec", count(&|one| story.is_broken(one))),
        ("ran while its agent was scaled", count(&scaled)),
        (
            "got a new secret as a file",
            count(&|one| later.contains(&one.holdings.file)),
        ),
        (
            "got a new secret as a variable",
            count(&|one| later.contains(&one.holdings.variable)),
        ),
    ]);
    let mut kills = windows(history);
    kills.retain(|window| window.fault == RESPAWN);
    if !kills.is_empty() {
        let struck = |one: &Process<'_>| kills.iter().any(|kill| lived_at(&story, one, kill.from));
        counts.insert("ran while runners were killed", count(&struck));
    }
    let (validity, detail) = match counts.iter().find(|(_, count)| **count == 0) {
        Some((what, _)) => (
            Validity::Unknown,
            format!("no replica {what}: the run proves nothing"),
        ),
        None => (
            Validity::Valid,
            format!("{} processes saw every kind of change", processes.len()),
        ),
    };
    Verdict {
        checker: format!("{workload}: enough reached the replicas"),
        validity,
        detail,
        data: json!(counts),
    }
}

fn lived_at(story: &Story<'_>, process: &Process<'_>, time: u64) -> bool {
    (story.time(process.life.first)..=story.time(process.life.last)).contains(&time)
}
