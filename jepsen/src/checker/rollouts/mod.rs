//! Agents that are updated and scaled, and a secret that changes: what clients asked for, held against what replicas say of
//! themselves.
//!
//! An **edition** is the number that a client gives a spec; it grows with each update of an agent. A change whose outcome is
//! not known may take effect at any later time, or never. That no two copies of a replica act at once is judged as for single
//! agents, by [`super::containers::one_at_a_time`].

mod converged;
mod exercised;
mod restarts;
mod secret;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::converged::converged;
pub use self::exercised::exercised;
pub use self::restarts::no_needless_restart;
pub use self::secret::{canary_nowhere, secret_delivered};
use super::containers::{FRESH, ReportedLives, told};
use crate::beat::{Holdings, Life};
use crate::history::{Call, History, OpKind, calls};
use crate::replica;

/// How an agent is given the secret.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Injected {
    /// Its spec does not name it.
    #[default]
    Not,
    /// As a file, which a new version replaces.
    File,
    /// As a variable. A new version replaces the replicas.
    Variable,
}

/// The value of a `deploy`, an `update`, a `break` (a broken update) or a `scale`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// None where only the number of replicas changes.
    pub edition: Option<u64>,
    pub replicas: u32,
    #[serde(default)]
    pub secret: Injected,
}

/// What a manager says of an agent: the answer to a `look`, and to `rests` at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct View {
    pub edition: u64,
    /// How many replicas the spec asks for.
    pub replicas: u32,
    /// The epoch of each replica, in order.
    pub epochs: Vec<u64>,
    /// Whether all replicas run the spec, there are no others, and no roll-out is under way.
    pub rests: bool,
    /// Whether it waits for an operator: its roll-out is paused, or its spec is broken and it has no roll-out.
    pub halted: bool,
    /// The manager's reasons.
    pub why: String,
}

/// One process of a replica.
struct Process<'a> {
    agent: &'a str,
    ordinal: u32,
    life: &'a Life,
    holdings: Holdings,
    /// The next process of the same replica.
    next: Option<&'a Life>,
}

impl std::fmt::Display for Process<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Life { pid, epoch, .. }, Self { agent, ordinal, .. }) = (self.life, self);
        write!(f, "process {pid} of {agent}/{ordinal}, epoch {epoch},")
    }
}

/// A history, as these checkers read it.
struct Story<'a> {
    calls: Vec<Call<'a>>,
    /// The changes of agents that may have taken effect.
    changes: Vec<(Call<'a>, Change)>,
    /// The looks that found an agent at rest.
    rests: Vec<(Call<'a>, View)>,
    /// The last look at the replicas' own words.
    told: Option<(ReportedLives, Call<'a>)>,
}

impl<'a> Story<'a> {
    fn of(history: &'a History, workload: &str) -> Self {
        let calls = calls(history, workload);
        let changes = calls
            .iter()
            .filter(|call| ["deploy", "update", "break", "scale"].contains(&call.f()))
            .filter(|call| call.kind() != OpKind::Fail)
            .filter_map(|call| Some((*call, Change::deserialize(call.asked()).ok()?)))
            .collect();
        let looks = calls.iter().filter(|call| call.f() == "look");
        let rests = looks
            .filter_map(|call| Some((*call, view(call)?)))
            .filter(|(_, view)| view.rests)
            .collect();
        Self {
            told: told(&calls),
            calls,
            changes,
            rests,
        }
    }

    /// The agents that may have been deployed.
    fn agents(&self) -> BTreeSet<&'a str> {
        self.changes.iter().map(|(call, _)| call.key()).collect()
    }

    fn changes_of(&self, agent: &str) -> Vec<(Call<'a>, Change)> {
        let of_agent = self.changes.iter().filter(|(call, _)| call.key() == agent);
        of_agent.copied().collect()
    }

    /// The versions of the secret that may have been put, by their fingerprints.
    fn puts(&self) -> Vec<(Call<'a>, u64)> {
        let puts = self.calls.iter().filter(|call| call.f() == "put");
        puts.filter(|call| call.kind() != OpKind::Fail)
            .filter_map(|call| Some((*call, call.asked().as_u64()?)))
            .collect()
    }

    /// The last view that showed an agent at rest before a change of it began.
    fn rest_before(&self, change: &Call<'_>) -> Option<&View> {
        let before = |look: &Call<'_>| look.key() == change.key() && look.ends() < change.begins();
        let last = self.rests.iter().rfind(|(look, _)| before(look));
        last.map(|(_, view)| view)
    }

    /// Whether a process has a spec that makes it crash.
    fn is_broken(&self, process: &Process<'_>) -> bool {
        self.changes.iter().any(|(call, change)| {
            call.f() == "break"
                && call.key() == process.agent
                && change.edition == Some(process.holdings.edition)
        })
    }

    fn processes(&self) -> Vec<Process<'_>> {
        let mut processes = Vec::new();
        for (name, lives) in self.told.iter().flat_map(|(told, _)| &told.lives) {
            let Some((agent, ordinal)) = replica::parts(name) else {
                continue;
            };
            processes.extend(lives.iter().enumerate().map(|(place, life)| Process {
                agent,
                ordinal,
                life,
                holdings: life.holdings.unwrap_or_default(),
                next: lives.get(place + 1),
            }));
        }
        processes
    }

    /// Whether a process is the last of its replica, and acted shortly before the lives were read.
    fn goes_on(&self, process: &Process<'_>) -> bool {
        let now = self.told.as_ref().map_or(0, |(told, _)| told.now);
        process.next.is_none() && process.life.last.saturating_add(FRESH) >= now
    }

    /// The time in the history of a moment of the replicas' clock. That clock was read just after the call began, so this
    /// may be a little early and is never late.
    fn time(&self, moment: u64) -> u64 {
        self.told.as_ref().map_or(0, |(told, call)| {
            call.invoke.time.saturating_add(moment).saturating_sub(told.now)
        })
    }

    /// What each manager said last of an agent, after the faults.
    fn last_words(&self, agent: &str) -> Vec<Call<'a>> {
        let mut managers = BTreeSet::new();
        let asked = self.calls.iter().rev().filter(|call| call.end.is_some());
        let asked = asked.filter(|call| call.f() == "rests" && call.key() == agent);
        asked
            .filter(|call| managers.insert(call.notes().node))
            .copied()
            .collect()
    }
}

fn view(call: &Call<'_>) -> Option<View> {
    View::deserialize(call.answered()?).ok()
}

/// Those of some writes that may have been the last to take effect.
fn standing<'a, T: Copy>(writes: &[(Call<'a>, T)]) -> Vec<(Call<'a>, T)> {
    let superseded = |write: &Call<'_>| {
        // Once an agent is there, a deploy of it can't take effect any more.
        let ends = if write.f() == "deploy" {
            write.begins()
        } else {
            write.ends()
        };
        writes
            .iter()
            .any(|(later, _)| later.is_ok() && ends < later.begins())
    };
    let standing = writes.iter().filter(|(write, _)| !superseded(write));
    standing.copied().collect()
}
