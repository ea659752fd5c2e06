//! The fields that accompany a reason (the text that explains a status to a person).
//!
//! Code decides from these fields, never from the text, so a message can be reworded freely. Releases up to 0.4.0 had only the
//! text: [`sentences`] converts between the two forms when data is decoded, or is written for such a release.

pub mod sentences;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::{encoding::named::named, text::sanitize};

/// The characters of a reason that the managers keep. All texts of its [`StatusDetails`] together have the same limit.
pub const MAX_REPLICA_REASON: usize = 512;

/// The most notes about files that the managers keep for one placement.
const MAX_FILES_NOTES: usize = 8;

/// What the reason of a placement says, as fields. Whoever replaces the reason also replaces these.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct StatusDetails {
    /// Why the saves of the running process fail or lag.
    #[serde(default)]
    pub save_failure: Option<String>,
    /// Why the save after the last process failed. The container then has the only copy of the newest files.
    #[serde(default)]
    pub last_save_failure: Option<String>,
    /// The exit code of the process that the runner is about to start again. In the states `stopping` and `failed`, a 0 says that a
    /// job has done its work, and that its files are not saved.
    #[serde(default)]
    pub last_exit: Option<u8>,
    /// Whether the process has started, but does not accept connections yet.
    #[serde(default)]
    pub not_listening: bool,
    /// Whether the running process has failed its latest health check, but not often enough to be restarted.
    #[serde(default)]
    pub check_failing: bool,
    /// What the user should know about the kept files, such as those that a deploy has replaced.
    #[serde(default)]
    pub files_notes: Vec<String>,
    /// Whether the direct connections to the running process wait for saves. It is `None` if its spec does not ask for that.
    #[serde(default)]
    pub is_relayed: Option<bool>,
    /// Whether the placement is stopping only because its emergency stop was resumed before its process had exited.
    #[serde(default)]
    pub resumed_while_stopping: bool,
    /// Whether [`sentences::read`] has taken these fields from the reason. They are then not encoded.
    #[serde(default)]
    pub from_text: bool,
}

named!(
    StatusDetails,
    omit & [
        "save_failure",
        "last_save_failure",
        "last_exit",
        "not_listening",
        "check_failing",
        "files_notes",
        "is_relayed",
        "resumed_while_stopping",
        "from_text"
    ]
);

impl StatusDetails {
    /// Returns the fields that a runner may set, with plain texts of limited length. A failure survives even if its text does not.
    #[must_use]
    pub fn bounded(&self) -> Self {
        let mut left = MAX_REPLICA_REASON;
        let mut keep = |text: &String| {
            let kept = sanitize(text, left);
            left -= kept.chars().count();
            kept
        };
        let last_save_failure = self.last_save_failure.as_ref().map(&mut keep);
        let save_failure = self.save_failure.as_ref().map(&mut keep);
        let notes = self.files_notes.iter().take(MAX_FILES_NOTES).map(keep);
        Self {
            save_failure,
            last_save_failure,
            last_exit: self.last_exit,
            not_listening: self.not_listening,
            check_failing: self.check_failing,
            files_notes: notes.filter(|note| !note.is_empty()).collect(),
            is_relayed: self.is_relayed,
            resumed_while_stopping: false,
            from_text: false,
        }
    }

    /// Stands for the fields of a stored placement that has none, until its reason has been read. No other value equals it.
    pub(crate) fn absent() -> Self {
        Self {
            from_text: true,
            ..Self::default()
        }
    }
}
