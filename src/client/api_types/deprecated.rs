//! Names of earlier releases, kept so that programs which use them still compile.

use crate::model;

/// The former path of [`model::nearest`].
#[deprecated(note = "use `model::nearest`")]
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    model::nearest(word, known)
}

/// The former name of [`PlacementExplanation`](super::PlacementExplanation).
#[deprecated(note = "use `api_types::PlacementExplanation`")]
pub type Explained = super::PlacementExplanation;

/// The former name of [`StartMigrationResponse`](super::StartMigrationResponse).
#[deprecated(note = "use `api_types::StartMigrationResponse`")]
pub type MigrationBegun = super::StartMigrationResponse;

/// The former name of [`StartScanResponse`](super::StartScanResponse).
#[deprecated(note = "use `api_types::StartScanResponse`")]
pub type ScanAsked = super::StartScanResponse;
