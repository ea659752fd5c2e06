//! With `sync`, nothing that an agent has confirmed is forgotten.
//!
//! A row is confirmed by the response to its `add`, by an `audit` that lists it, or by a `drain` after its message was accepted.
//! Every later audit must list it. The only exception is a row that was confirmed after the backup from which the cluster was restored.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::files::{Add, Audit, ended};
use super::{Findings, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::RESTORE;

#[derive(Default)]
struct Agent<'a> {
    /// The first operation that confirmed each row.
    confirmed: BTreeMap<u64, Call<'a>>,
    /// The `send` of each accepted message.
    accepted: BTreeMap<u64, Call<'a>>,
    has_drained: bool,
    /// Whether an audit has followed the last `drain`, and that has followed the last accepted message.
    is_settled: bool,
}

/// Whether a restore may have undone this operation. The backup is taken when the fault begins.
fn is_undone(restores: &[Window], call: &Call<'_>) -> bool {
    restores
        .iter()
        .any(|one| one.from < ended(call) && call.invoke.time < one.to)
}

impl<'a> Agent<'a> {
    fn send(&mut self, row: u64, call: Call<'a>) {
        self.accepted.insert(row, call);
        (self.has_drained, self.is_settled) = (false, false);
    }

    /// Confirms all accepted messages, not only the new ones: a restore puts those of its backup into the mailbox again.
    fn drain(&mut self, call: Call<'a>, restores: &[Window]) {
        self.accepted.retain(|_, send| !is_undone(restores, send));
        for row in self.accepted.keys() {
            self.confirmed.entry(*row).or_insert(call);
        }
        (self.has_drained, self.is_settled) = (true, false);
    }

    fn audit(&mut self, rows: &[u64], call: Call<'a>, restores: &[Window], findings: &mut Findings) {
        let (present, mut lost) = (BTreeSet::from_iter(rows), Vec::new());
        self.confirmed.retain(|row, proof| {
            if !present.contains(row) && !is_undone(restores, proof) {
                lost.push((*row, *proof));
                // Each loss is reported once.
                self.accepted.remove(row);
            }
            present.contains(row)
        });
        findings.looked();
        if let Some((row, proof)) = lost.first() {
            let what = format!(
                "{} forgot {} confirmed rows, from row {row} on",
                call.key(),
                lost.len()
            );
            findings.wrong(what, &[proof, &call]);
        }
        for row in rows {
            self.confirmed.entry(*row).or_insert(call);
        }
        self.is_settled = self.has_drained;
    }
}

/// The verdicts on responses and on messages, in this order. `consumer` is the agent that stores messages.
pub fn check(history: &History, workload: &str, consumer: &str) -> [Verdict; 2] {
    let mut restores = windows(history);
    restores.retain(|one| one.fault == RESTORE);
    let mut responses = Findings::new(workload, "every acknowledged row is there");
    let mut messages = Findings::new(workload, "every acknowledged message is there");
    let mut agents: BTreeMap<&str, Agent<'_>> = BTreeMap::new();
    for call in calls(history, workload) {
        let Some(answer) = call.answered() else { continue };
        let agent = agents.entry(call.key()).or_default();
        match call.f() {
            "add" => agent
                .confirmed
                .extend(Add::deserialize(call.asked()).map(|add| (add.row, call))),
            "send" => agent.send(call.asked().as_u64().unwrap_or_default(), call),
            "drain" => agent.drain(call, &restores),
            "audit" => {
                let findings = if call.key() == consumer {
                    &mut messages
                } else {
                    &mut responses
                };
                // A damaged database lists no rows, so it counts as a loss here too.
                let found = Audit::deserialize(answer).unwrap_or_default();
                agent.audit(&found.rows, call, &restores, findings);
            }
            _ => {}
        }
    }
    if agents.get(consumer).is_some_and(|agent| !agent.is_settled) {
        messages.wrong(
            format!("{consumer} was not audited with an empty mailbox at the end"),
            &[],
        );
    }
    [responses.verdict("audits"), messages.verdict("audits")]
}
