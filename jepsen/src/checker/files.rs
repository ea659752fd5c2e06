//! An SQLite application in a state directory: its files are intact, it loses only its last rows, and each loss is reported truly.
//!
//! Each agent has one client, so its operations are replayed in order. The size of a loss is measured but not judged, because it
//! depends on the speed of the machine.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_model::{Timestamp, WentBack};
use serde::{Deserialize, Serialize};

use super::{Findings, Validity, Verdict};
use crate::history::{Call, History, Window, calls, windows};
use crate::nemesis::{LOSSLESS, REBOOT_IN_PLACE, RESTORE, SAVE_SEEN};

const MILLISECOND: u64 = 1_000_000;

/// Allows for rounding, and for drift between the wall clock and the history's. A delay in transit only makes a save's date earlier.
const CLOCK_ERROR: u64 = 50 * MILLISECOND;

/// The value of an `add` operation.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Add {
    /// Unique for the agent, and never 0.
    pub row: u64,
    /// The row that must be the last one, or 0 for an empty table.
    pub after: u64,
}

/// The result of an `audit` operation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Audit {
    pub process: String,
    /// The container's id and the path of the directory. The path is the same in every container.
    pub directory: String,
    /// The result of `PRAGMA integrity_check`. For a JSON file it is `ok`, or the error of the parser.
    pub integrity: String,
    pub rows: Vec<u64>,
    /// The rows whose upload is missing or has the wrong hash.
    pub bad_uploads: Vec<u64>,
}

/// The result of a `status` operation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    /// The client's wall clock, which no fault changes.
    pub now: Timestamp,
    pub container: Option<String>,
    /// Only for readers of the history.
    #[serde(default)]
    pub reason: String,
    pub went_back: Option<WentBack>,
}

struct Write<'a> {
    call: Call<'a>,
    after: u64,
    directory: String,
    is_lost: bool,
}

/// The replayed state of one agent.
#[derive(Default)]
struct Agent<'a> {
    writes: HashMap<u64, Write<'a>>,
    /// The rows that were sent as messages. They have no order, and [`super::sync`] judges their loss.
    sent: BTreeSet<u64>,
    /// The last audit, with the rows that were acknowledged since.
    known: Audit,
    status: Option<Status>,
    /// The new reports since the known process was first audited, and the containers that the replica was placed in.
    reports: Vec<WentBack>,
    containers: BTreeSet<String>,
    /// The directory in which the final move began.
    moved_from: Option<String>,
}

struct Checker {
    faults: Vec<Window>,
    /// The Unix time of the history's start, in nanoseconds.
    origin: u64,
    intact: Findings,
    prefix: Findings,
    reported: Findings,
    in_place: Findings,
    moved: Findings,
    /// The number of acknowledged rows in each loss.
    losses: Vec<usize>,
}

/// The verdicts on integrity, order, reports, restarts in place and planned moves, in this order.
pub fn check(history: &History, workload: &str) -> [Verdict; 5] {
    let mut checker = Checker {
        faults: windows(history),
        origin: 0,
        intact: Findings::new(workload, "databases and uploads are intact"),
        prefix: Findings::new(workload, "rows are a prefix of the written ones"),
        reported: Findings::new(workload, "the status says how far a replica went back"),
        in_place: Findings::new(workload, "a restart or reboot in place loses nothing"),
        moved: Findings::new(workload, "a planned move or restart loses nothing"),
        losses: Vec::new(),
    };
    let mut agents: BTreeMap<&str, Agent<'_>> = BTreeMap::new();
    for call in calls(history, workload) {
        let agent = agents.entry(call.key()).or_default();
        match call.f() {
            "add" => agent.add(call),
            "send" => agent.sent.extend(call.asked().as_u64()),
            "status" => checker.status(agent, &call),
            "audit" => checker.audit(agent, &call),
            "move" if agent.moved_from.is_none() => agent.moved_from = Some(agent.known.directory.clone()),
            _ => {}
        }
    }
    for (name, agent) in agents {
        checker.moved.looked();
        if agent.moved_from.is_none_or(|from| from == agent.known.directory) {
            checker.moved.wrong(
                format!("{name} did not serve from another container at the end"),
                &[],
            );
        }
    }
    checker.verdicts()
}

pub(super) fn ended(call: &Call<'_>) -> u64 {
    call.end.unwrap_or(call.invoke).time
}

impl<'a> Agent<'a> {
    fn add(&mut self, call: Call<'a>) {
        let Ok(Add { row, after }) = Add::deserialize(call.asked()) else {
            return;
        };
        let directory = self.known.directory.clone();
        self.writes.insert(
            row,
            Write {
                call,
                after,
                directory,
                is_lost: false,
            },
        );
        if call.is_ok() {
            self.known.rows.push(row);
        }
    }

    /// Marks the known rows that an audit lacks as lost, and returns the writes of the acknowledged ones, oldest first.
    fn take_lost(&mut self, found: &Audit) -> Vec<Call<'a>> {
        let (present, mut lost) = (BTreeSet::from_iter(&found.rows), Vec::new());
        for row in self.known.rows.iter().chain(&found.rows) {
            let Some(write) = self.writes.get_mut(row) else {
                continue;
            };
            write.is_lost = !present.contains(row);
            if write.is_lost && write.call.is_ok() {
                lost.push(write.call);
            }
        }
        lost
    }

    /// Why the application cannot have had these rows.
    fn disorder(&self, found: &Audit) -> Option<String> {
        let previous = [0].into_iter().chain(found.rows.iter().copied());
        found
            .rows
            .iter()
            .zip(previous)
            .find_map(|(row, previous)| match self.writes.get(row) {
                None if self.sent.contains(row) => None,
                None => Some(format!("row {row}, which was never written")),
                Some(Write { after, .. }) if *after != previous => {
                    Some(format!("row {row} after {previous} instead of {after}"))
                }
                // A replica that has saved nowhere else may return to its old directory. But no save may bring a lost row back.
                Some(write) if write.is_lost && write.directory != found.directory => {
                    Some(format!("row {row} again, which was lost before"))
                }
                Some(_) => None,
            })
    }
}

impl Checker {
    fn status(&mut self, agent: &mut Agent<'_>, call: &Call<'_>) {
        let Some(Ok(status)) = call.answered().map(Status::deserialize) else {
            return;
        };
        // The clock is read before the operation is recorded, so the latest estimate is the best.
        self.origin = self
            .origin
            .max((status.now.0 * MILLISECOND).saturating_sub(ended(call)));
        if status.went_back != agent.status.as_ref().and_then(|old| old.went_back) {
            agent.reports.extend(status.went_back);
        }
        agent.containers.extend(status.container.clone());
        agent.status = Some(status);
    }

    fn audit(&mut self, agent: &mut Agent<'_>, call: &Call<'_>) {
        let Some(Ok(found)) = call.answered().map(Audit::deserialize) else {
            return;
        };
        let name = call.key();
        self.intact.looked();
        if found.integrity != "ok" {
            return self.intact.wrong(
                format!("the database of {name} is damaged: {}", found.integrity),
                &[call],
            );
        }
        if let Some(row) = found.bad_uploads.first() {
            self.intact.wrong(
                format!("the upload of row {row} of {name} is missing or damaged"),
                &[call],
            );
        }
        self.prefix.looked();
        if let Some(why) = agent.disorder(&found) {
            self.prefix.wrong(format!("{name} has {why}"), &[call]);
        }
        self.judge_loss(agent, &found, call);
        if found.process != agent.known.process {
            agent.reports.clear();
            agent.containers.clear();
        }
        agent.known = found;
    }

    fn judge_loss(&mut self, agent: &mut Agent<'_>, found: &Audit, audit: &Call<'_>) {
        let has_stayed = found.directory == agent.known.directory && agent.containers.len() <= 1;
        if has_stayed && found.process != agent.known.process {
            self.in_place.looked();
        }
        self.reported.looked();
        let lost = agent.take_lost(found);
        let Some(oldest) = lost.first() else { return };
        self.losses.push(lost.len());
        let (loss, calls) = (
            format!("{} lost {} acknowledged rows", audit.key(), lost.len()),
            [oldest, audit],
        );
        // A restore of the cluster asks for the files of its backup, which is taken when the fault begins.
        let is_restored = self
            .faults
            .iter()
            .any(|one| one.fault == RESTORE && one.from < ended(audit) && oldest.invoke.time < one.to);
        if has_stayed && !is_restored {
            self.in_place
                .wrong(format!("{loss}, although it ran nowhere else"), &calls);
        }
        if agent.moved_from.is_some() || self.is_in_lossless_fault(audit) {
            self.moved.wrong(format!("{loss} in a move or a restart"), &calls);
        }
        let is_in = |save: Option<Timestamp>| {
            save.is_some_and(|at| ended(oldest) < self.earliest_cut(at, ended(audit)))
        };
        // If it went back several times between two audits, the earliest save counts.
        let why = match agent.reports.iter().map(|report| report.saved_at).min() {
            None => "and its status has no new report",
            Some(saved_at) if is_in(saved_at) => "including one from before the reported save",
            Some(_) if is_in(self.listed_save(audit)) => "including one from before a listed save",
            Some(_) => return,
        };
        self.reported.wrong(format!("{loss}, {why}"), &calls);
    }

    /// Whether an audit followed a step of a fault that must lose nothing. Such a fault lasts until its last audit.
    fn is_in_lossless_fault(&self, audit: &Call<'_>) -> bool {
        self.faults
            .iter()
            .any(|one| LOSSLESS.contains(&one.fault.as_str()) && (one.from..one.to).contains(&ended(audit)))
    }

    /// The date of the latest save that a fault saw before this audit.
    fn listed_save(&self, audit: &Call<'_>) -> Option<Timestamp> {
        let seen = self
            .faults
            .iter()
            .filter(|one| one.fault == SAVE_SEEN && one.from < audit.invoke.time);
        seen.filter_map(|one| one.value[audit.key()].as_u64())
            .max()
            .map(Timestamp)
    }

    /// The earliest time in the history at which a save with this date can have been taken, given the faults before `now`.
    fn earliest_cut(&self, date: Timestamp, now: u64) -> u64 {
        let cut = (date.0 * MILLISECOND).saturating_sub(self.origin + CLOCK_ERROR);
        // Dates never decrease, so a clock that was ahead also affects the saves after the fault.
        let jump = self
            .faults
            .iter()
            .find(|one| one.from < now && one.fault.starts_with("clock"));
        // A wrong date says nothing about the age of a save.
        if jump.is_some_and(|one| one.from <= cut) {
            0
        } else {
            cut
        }
    }

    fn verdicts(self) -> [Verdict; 5] {
        let mut reported = self.reported.verdict("audits");
        let most = self.losses.iter().max().unwrap_or(&0);
        reported.detail += &format!("; {} losses of at most {most} rows", self.losses.len());
        reported.data["losses"] = self.losses.into();
        let mut in_place = self.in_place.verdict("restarts in place");
        // After any other fault, the cluster is free to move the replica.
        if in_place.validity == Validity::Unknown
            && !self.faults.iter().any(|one| one.fault == REBOOT_IN_PLACE)
        {
            in_place.validity = Validity::Valid;
        }
        [
            self.intact.verdict("audits"),
            self.prefix.verdict("audits"),
            reported,
            in_place,
            self.moved.verdict("agents"),
        ]
    }
}
