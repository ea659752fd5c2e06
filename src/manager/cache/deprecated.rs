//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model::ObjectKind;

/// The former name of [`ObjectKind`].
#[deprecated(note = "use `model::ObjectKind`")]
pub type Kind = ObjectKind;

impl super::Miss {
    /// The former name of [`Self::as_str`].
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl super::Phase {
    /// The former name of [`Self::as_str`].
    #[deprecated(note = "use `as_str`")]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
