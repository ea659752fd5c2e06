//! Partial output, which a handler sends to the caller of a request before the reply. It is never stored.

use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::{HubError, HubErrorKind, MAX_BATCH, MAX_INLINE_BYTES};

/// Consecutive chunks of one attempt's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialOutput {
    /// The number of the request.
    pub request: u64,
    /// The attempt that produced the chunks.
    pub attempt: u32,
    /// The position of the first chunk in the attempt's output, from 0.
    pub index: u32,
    /// JSON values, each on one line.
    pub chunks: Vec<String>,
}

impl PartialOutput {
    pub(super) fn check(&self) -> Result<(), HubError> {
        let is_line_of_json = |chunk: &String| {
            !chunk.contains(['\n', '\r']) && serde_json::from_str::<IgnoredAny>(chunk).is_ok()
        };
        if self.chunks.iter().map(String::len).sum::<usize>() > MAX_INLINE_BYTES {
            return Err(HubErrorKind::TooLarge.because(format!(
                "the chunks of one call are limited to {MAX_INLINE_BYTES} bytes: send them in several calls"
            )));
        }
        if !(1..=MAX_BATCH).contains(&self.chunks.len()) || !self.chunks.iter().all(is_line_of_json) {
            return Err(HubErrorKind::Invalid.because("`chunks` must have 1 to 1000 JSON values"));
        }
        Ok(())
    }
}
