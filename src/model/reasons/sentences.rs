//! The sentences from which releases up to 0.4.0 made decisions. This is the only code that parses them.
//!
//! The phrases are frozen copies. Old logs and snapshots contain them, and runners and managers of 0.4.0 write and parse them.
//! Never edit one, or a rule that reads it: a log would replay to another state. The messages that people see are worded where
//! they arise, and need not match.
//!
//! [`StatusDetails`] are encoded only if they differ from what [`read`] returns. Old data is therefore written back byte for byte.

use super::{MAX_REPLICA_REASON, StatusDetails};
use crate::{AgentState, EventType, NoteKind, text::sanitize};

const RUNNING: &str = "running as process";
const NOT_SAVED: &str = "its state directory was not saved: ";
const CLEAN_EXIT: &str = "exited with status 0";
const NOT_LISTENING: &str = "it is not listening on";
const FILES_NOTE: &str = "files: ";

/// The reason of a placement with [`StatusDetails::resumed_while_stopping`]. Before cluster version 5, only this text is stored.
pub const RESUMED_WHILE_STOPPING: &str =
    "the emergency stop was resumed; the replica starts again once its old process has stopped";

/// The note before the output of each process. Log files have no room for a kind, so runners still store this text.
pub const PROCESS_STARTED: &str = "the process started";
/// The beginning of the note after the output of each process; see [`PROCESS_STARTED`].
pub const PROCESS_ENDED: &str = "the process ended";
const NOT_KEPT: &str = "lines are not kept any more";
const UNREADABLE: &str = "the rest of this log can't be read";

const NOT_RESTORED: &str = "was not restored, because its volumes have writes that are in no save";

/// Returns the fields that a reason of 0.4.0 or earlier implies.
pub fn read(state: AgentState, reason: &str) -> StatusDetails {
    let after = |phrase: &str| reason.split_once(phrase).map(|(_, rest)| rest.to_owned());
    let mut details = StatusDetails {
        resumed_while_stopping: reason == RESUMED_WHILE_STOPPING,
        ..StatusDetails::default()
    };
    // These reasons quote no output of the program.
    if reason.starts_with(RUNNING) {
        let clauses = || reason.split("; ");
        let notes = clauses().filter_map(|clause| clause.strip_prefix(FILES_NOTE));
        details.save_failure = after(NOT_SAVED);
        details.not_listening = clauses().any(|clause| clause.starts_with(NOT_LISTENING));
        details.files_notes = notes.map(str::to_owned).collect();
    }
    if state.is_terminal() {
        details.last_save_failure = after(&format!("; {NOT_SAVED}"));
    }
    if state == AgentState::Starting && is_clean_exit(reason) {
        details.last_exit = Some(0);
    }
    details.from_text = details != StatusDetails::default();
    details
}

fn is_clean_exit(reason: &str) -> bool {
    sanitize(reason, CLEAN_EXIT.len()) == CLEAN_EXIT
}

/// Returns a reason from which a manager of 0.4.0 makes the decisions that `details` call for. That is `reason` itself if possible.
pub fn write(state: AgentState, reason: &str, details: &StatusDetails) -> String {
    let decisions = |details: &StatusDetails| {
        (
            details.save_failure.is_some(),
            details.last_save_failure.is_some(),
            details.last_exit == Some(0),
        )
    };
    let kept: String = reason.chars().take(MAX_REPLICA_REASON).collect();
    // Some rules read the text as it is sent, and others as it is stored.
    let forms = [&kept, &sanitize(&kept, MAX_REPLICA_REASON)];
    if forms.map(|text| decisions(&read(state, text))) == [decisions(details); 2] {
        return kept;
    }
    // The phrases that the text happens to contain must lose their meaning.
    let text = sanitize(reason, usize::MAX).replace(NOT_SAVED, &NOT_SAVED.replace(':', ","));
    let text = text.trim();
    let is_misread = if state == AgentState::Starting {
        details.last_exit != Some(0) && is_clean_exit(text)
    } else {
        details.last_save_failure.is_some() && text.starts_with(RUNNING)
    };
    let head = if details.save_failure.is_some() && !text.starts_with(RUNNING) {
        format!("{RUNNING}; {text}")
    } else if details.last_exit == Some(0) && !is_clean_exit(text) {
        format!("{CLEAN_EXIT}; {text}")
    } else if is_misread {
        format!("status: {text}")
    } else {
        text.to_owned()
    };
    let failure = details
        .last_save_failure
        .as_ref()
        .or(details.save_failure.as_ref());
    let tail = failure.map_or_else(String::new, |why| {
        let why = sanitize(why, MAX_REPLICA_REASON / 2);
        // A manager trims the reason, and the phrase ends with a space.
        let why = Some(why.trim()).filter(|why| !why.is_empty());
        format!("; {NOT_SAVED}{}", why.unwrap_or("unknown cause"))
    });
    let room = MAX_REPLICA_REASON - tail.chars().count();
    head.chars().take(room).chain(tail.chars()).collect()
}

/// Returns the kind of a note in a runner's log file, or of one that a manager of 0.4.0 has sent.
pub fn read_note(text: &[u8]) -> NoteKind {
    if text == PROCESS_STARTED.as_bytes() {
        NoteKind::Started
    } else if text.starts_with(PROCESS_ENDED.as_bytes()) {
        NoteKind::Ended
    } else if text.starts_with(UNREADABLE.as_bytes()) {
        NoteKind::Unreadable
    } else if text.ends_with(NOT_KEPT.as_bytes()) {
        NoteKind::NotKept
    } else {
        NoteKind::Other
    }
}

/// The reason of the event that reports a cancelled restore. A stored event has no room for a code, so this text stands for one.
pub fn cancelled_restore(ordinal: u32) -> String {
    format!("replica {ordinal} {NOT_RESTORED}")
}

/// Whether a stored event, or one that a manager of 0.4.0 has sent, reports a cancelled restore.
pub fn is_cancelled_restore(what: EventType, reason: &str) -> bool {
    let ordinal = || reason.split(' ').nth(1)?.parse().ok();
    what == EventType::Failed && ordinal().is_some_and(|ordinal| reason == cancelled_restore(ordinal))
}
