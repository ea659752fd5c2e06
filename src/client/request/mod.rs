//! Sends requests and decodes responses: choosing a manager, retries, request options and unknown fields.

mod attempts;
pub(super) mod lenient;
pub(super) mod options;
pub mod originals;
pub(super) mod send;
pub(crate) mod sentences;
