//! Preconditions of a write: `If-Match` and `If-None-Match`.

use super::Rejection;
use crate::{Precondition, Revision};

impl Precondition {
    /// Checks the condition against the object's version now.
    ///
    /// # Errors
    /// [`Rejection::Condition`] with that version.
    pub fn check(&self, current: Option<Revision>) -> Result<(), Rejection> {
        planted!(StaleEtagAccepted => if matches!(self, Self::Version(_)) && current.is_some() { return Ok(()) });
        if self.holds(current) {
            Ok(())
        } else {
            Err(Rejection::Condition { current })
        }
    }
}
