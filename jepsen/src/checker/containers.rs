//! Agents in containers: at most one live copy of each at any moment; none ends, and no container is lost, unless
//! something happened to a runner or to most managers; all that were acknowledged run in the end.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;

use super::{Findings, Verdict};
use crate::beat::Life;
use crate::history::{Call, HARM, History, Window, calls, windows};
use crate::nemesis::RESPAWN;

/// Faults that leave most managers in peace, and take no runner away for long: nothing of an agent may end because of them.
/// What some of them do to single containers is told apart ([`HARM`]).
const HARMLESS: &[&str] = &[
    "kill-one",
    "kill-leader",
    "pause-one",
    "pause-leader",
    "partition-one",
    "partition-leader",
    "partition-clients",
    "transfer",
    "clock-one",
    "clock-all",
    "clock-strobe",
    "runner-copy",
    RESPAWN,
    "engine-replace",
    "engine-others",
    "container-recreate",
    "container-rename",
    "adoption-pause",
];

/// So long after another fault, in nanoseconds, an end may still be of its making: a lease, and the time to find a manager.
const AFTERMATH: u64 = 20_000_000_000;

/// A life may have ended so long after it last acted, in nanoseconds: a beat, and the time that processors gave to others.
pub(super) const BEAT: u64 = 500_000_000;

/// A life that acted so shortly before it was looked at goes on, in nanoseconds.
pub(super) const FRESH: u64 = 5_000_000_000;

/// What was read of the agents' own words.
#[derive(Debug, Deserialize)]
pub(super) struct ReportedLives {
    pub now: u64,
    pub lives: BTreeMap<String, Vec<Life>>,
}

/// The last look at all lives, and the call that gave it.
pub(super) fn told<'a>(calls: &[Call<'a>]) -> Option<(ReportedLives, Call<'a>)> {
    let last = calls
        .iter()
        .rev()
        .find(|call| call.f() == "lives" && call.is_ok())?;
    let told = serde_json::from_value(last.answered()?.clone()).ok()?;
    Some((told, *last))
}

/// At most one live copy of each agent at any moment, later ones under later epochs.
pub fn one_at_a_time(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "one live copy at a time");
    let calls = calls(history, workload);
    let (mut handed_over, mut closest) = (0_u64, u64::MAX);
    if let Some((told, _)) = told(&calls) {
        for (agent, mut lives) in told.lives {
            lives.sort_unstable();
            lives.iter().for_each(|_| findings.looked());
            // The life that went on longest so far: a short one may lie within a long one.
            let mut longest: Option<Life> = None;
            for life in lives {
                if let Some(before) = &longest {
                    if life.first <= before.last {
                        findings.wrong(overlap(&agent, before, &life), &[]);
                    } else if life.epoch < before.epoch {
                        let (epoch, older) = (before.epoch, life.epoch);
                        findings.wrong(format!("{agent} began under epoch {older} after {epoch}"), &[]);
                    } else if life.epoch > before.epoch {
                        handed_over += 1;
                        closest = closest.min(life.first - before.last);
                    }
                }
                longest = longest.filter(|before| before.last > life.last).or(Some(life));
            }
        }
    }
    let mut verdict = findings.verdict("lives of agents");
    if handed_over > 0 && verdict.passes() {
        let gap = closest as f64 / 1e9;
        verdict.detail += &format!("; {handed_over} were handed over, the closest after {gap:.2} s");
    }
    verdict.data["handed_over"] = json!(handed_over);
    verdict.data["closest_ns"] = json!((handed_over > 0).then_some(closest));
    verdict
}

fn overlap(agent: &str, before: &Life, life: &Life) -> String {
    let both = (before.last.min(life.last) - life.first) as f64 / 1e6;
    format!(
        "two copies of {agent} acted for {both:.1} ms: process {} under epoch {} and {} under {}",
        before.pid, before.epoch, life.pid, life.epoch
    )
}

/// So much of an engine's id of a container is the name of the machine in there.
const HOST: usize = 12;

/// Why something may end.
pub(super) struct Causes(Vec<Window>);

impl Causes {
    pub fn of(history: &History) -> Self {
        let harmless = |fault: &str| HARMLESS.contains(&fault) || fault == "violation";
        let mut causes = windows(history);
        causes.retain(|window| !harmless(&window.fault));
        Self(causes)
    }

    /// Whether there is any in the whole run.
    pub fn any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether there is one for an end between two moments in this container: its engine's id, or a beginning of that.
    pub fn explain(&self, from: u64, to: u64, container: &str) -> bool {
        self.0.iter().any(|cause| {
            if cause.fault == HARM {
                let harmed = cause.value["container"].as_str().unwrap_or_default();
                return cause.from <= to && container.len() >= HOST && harmed.starts_with(container);
            }
            cause.from <= to && from <= cause.to.saturating_add(AFTERMATH)
        })
    }
}

/// No agent ends and no container is lost or stopped while nothing but harmless faults are about.
pub fn not_without_a_cause(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "nothing ends without a cause");
    let calls = calls(history, workload);
    let causes = Causes::of(history);
    for call in calls.iter().filter(|call| call.f() == "containers") {
        let Some(end) = call.end else { continue };
        for one in call
            .answered()
            .and_then(|all| all.as_array())
            .into_iter()
            .flatten()
        {
            findings.looked();
            // Nobody stops a runner in order here: one that does so was refused for good.
            let gone = ["lost", "stopped"].into_iter().find(|state| one[1] == *state);
            let container = one[2].as_str().unwrap_or_default();
            if let Some(state) = gone.filter(|_| !causes.explain(end.time, end.time, container)) {
                findings.wrong(format!("{} is {state}", one[0]), &[call]);
            }
        }
    }
    if let Some((told, call)) = told(&calls) {
        // Both clocks are the same but for where they begin.
        let at = |moment: u64| {
            let ago = told.now.saturating_sub(moment);
            call.end.map_or(0, |end| end.time).saturating_sub(ago)
        };
        for (agent, lives) in &told.lives {
            for life in lives {
                findings.looked();
                let last = at(life.last);
                let ended = life.last.saturating_add(FRESH) < told.now;
                if ended && !causes.explain(last, last.saturating_add(BEAT), &life.host) {
                    let (pid, epoch) = (life.pid, life.epoch);
                    findings.wrong(format!("process {pid} of {agent}, epoch {epoch}, ended"), &[]);
                }
            }
        }
    }
    findings.verdict("containers and lives that were looked at")
}

/// Every agent that was acknowledged runs in the end, by the word of each manager, and acts.
pub fn run_at_the_end(history: &History, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "acknowledged agents run");
    let calls = calls(history, workload);
    let lives = told(&calls).map(|(told, _)| told);
    let last = || calls.iter().filter(|call| call.f() == "runs");
    let managers: BTreeSet<_> = last().filter_map(|call| call.notes().node).collect();
    for deployed in calls.iter().filter(|call| call.f() == "deploy" && call.is_ok()) {
        let agent = deployed.key();
        for manager in &managers {
            findings.looked();
            let of = |call: &&Call<'_>| call.key() == agent && call.notes().node == Some(*manager);
            let runs = |call: &Call<'_>| call.answered().is_some_and(|state| !state.is_null());
            if !last().filter(of).any(runs) {
                let why = match last().rfind(of) {
                    Some(call) => call
                        .end
                        .and_then(|end| end.error.as_deref())
                        .unwrap_or("there is none"),
                    None => "it was not asked",
                };
                findings.wrong(
                    format!("{agent} does not run at manager {manager}: {why}"),
                    &[deployed],
                );
            }
        }
        if let Some(told) = &lives {
            let mut all = told.lives.get(agent).into_iter().flatten();
            if !all.any(|life| life.last.saturating_add(FRESH) >= told.now) {
                findings.wrong(format!("{agent} is said to run, and does not act"), &[deployed]);
            }
        }
    }
    findings.verdict("agents at managers")
}
