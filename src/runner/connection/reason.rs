//! The reason of a report: a text for people, and the fields from which the managers decide.

use crate::model::StatusDetails;

/// Explains the state of a placement.
#[derive(Debug, Default)]
pub(crate) struct Reason {
    pub text: String,
    pub details: StatusDetails,
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        let details = StatusDetails::default();
        Self { text, details }
    }
}

impl Reason {
    /// Appends a clause that no field describes.
    pub(crate) fn add(&mut self, clause: impl AsRef<str>) {
        self.text.push_str("; ");
        self.text.push_str(clause.as_ref());
    }

    /// Adds why the saves of the running process fail.
    pub(crate) fn add_save_failure(&mut self, why: String) {
        self.add(not_saved(&why));
        self.details.save_failure = Some(why);
    }

    /// Adds why the save after the last process has failed.
    pub(crate) fn add_last_save_failure(&mut self, why: String) {
        self.add(not_saved(&why));
        self.details.last_save_failure = Some(why);
    }

    /// Adds a note about the kept files.
    pub(crate) fn add_files_note(&mut self, note: &str) {
        self.add(format!("files: {note}"));
        self.details.files_notes.push(note.to_owned());
    }
}

/// The message for a save that has failed.
pub(crate) fn not_saved(why: &str) -> String {
    format!("its state directory was not saved: {why}")
}
