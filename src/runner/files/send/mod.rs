//! Sends the changes of a directory to the managers.
//!
//! [`schedule`] decides when to save, [`sender`] makes one attempt, and [`saver`] keeps the progress between attempts.

mod clock;
mod pending;
mod retry;
pub(crate) mod saver;
pub(crate) mod schedule;
pub(crate) mod sender;
mod upload;

use crate::model::CallResponse;

/// Why a save failed.
pub(crate) struct SaveError {
    pub reason: String,
    is_temporary: bool,
}

impl SaveError {
    fn temporary(reason: String) -> Self {
        Self {
            reason,
            is_temporary: true,
        }
    }

    fn permanent(reason: String) -> Self {
        Self {
            reason,
            is_temporary: false,
        }
    }
}

impl From<CallResponse> for SaveError {
    fn from(response: CallResponse) -> Self {
        match response {
            CallResponse::Fenced(why) | CallResponse::Quota(why) => Self::permanent(why),
            CallResponse::Failed(why) => Self::temporary(why),
            CallResponse::NeedsArchive => Self::temporary(
                "the cluster version is below 4: upgrade the managers, or run `quorate cluster finalize`"
                    .into(),
            ),
            _ => Self::temporary("unexpected response from the manager".into()),
        }
    }
}
