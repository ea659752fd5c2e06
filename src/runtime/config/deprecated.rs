//! Names of earlier releases, kept so that programs which use them still compile.

/// The former name of [`SecretString`](super::SecretString).
#[deprecated(note = "use `config::SecretString`")]
pub use super::SecretString as Hidden;
