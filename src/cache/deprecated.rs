//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model::ObjectKind;

/// The former name of [`ObjectKind`].
#[deprecated(note = "use `model::ObjectKind`")]
pub type Kind = ObjectKind;
