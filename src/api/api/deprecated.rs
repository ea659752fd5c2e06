//! Names of earlier releases, kept so that programs which use them still compile.

use crate::http;

/// The former path of [`http::Code`].
#[deprecated(note = "use `http::Code`")]
pub type Code = http::Code;
