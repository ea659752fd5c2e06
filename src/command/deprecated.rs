//! Names of earlier releases, kept so that programs which use them still compile.

use super::Binding;
use crate::model::ObjectKind;

/// The former name of [`ObjectKind`].
#[deprecated(note = "use `model::ObjectKind`")]
pub type Kind = ObjectKind;

/// The former name of [`Binding`].
#[deprecated(note = "use `command::Binding`")]
pub type Placement = Binding;
