//! The managers' part in the incremental saves of state directories.
//!
//! ```text
//!  runners ──awaited ones──> inline: in the log and the state ───┐
//!     ├──────small deltas──> batch: one blob for many replicas ──┤
//!     └──────large deltas──> blobs of their own ─────────────────┴─> chain ──> fold (leader): blobs of one replica
//!                                                                      └─────> restores, and downloads as tar archives
//! ```
//!
//! The leader folds, and not the runner, so that the last deltas of a stopped replica or a dead machine are folded too.
//! `save_format` has the format, and `session` the runners' calls.

mod batch;
mod download;
mod files;
mod fold;
mod inline;
mod source;
mod upload;

pub(crate) use self::{
    batch::{Batcher, Committed},
    inline::InlineSaves,
    source::StoredSave,
};
pub use self::{
    download::Downloads,
    files::{Listing, OpenSave},
    fold::fold_forever,
    upload::Uploads,
};
