//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model;

/// The former path of [`model::nearest`].
#[deprecated(note = "use `model::nearest`")]
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    model::nearest(word, known)
}
