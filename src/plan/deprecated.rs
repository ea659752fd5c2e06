//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model;

/// The former path of [`model::Mass`].
#[deprecated(note = "use `model::Mass`")]
pub type Mass = model::Mass;

/// The former path of [`model::Windows`].
#[deprecated(note = "use `model::Windows`")]
pub type Windows = model::Windows;
