//! Quotas, as `0d13ebb` applied them.

use super::State;
use crate::command::Rejection;
pub const MAX_AGENTS: usize = 2_000_000;
pub const MAX_CONTAINERS: usize = 100_000;
pub const MAX_ENGINES: usize = 1_000;
pub const MAX_TOKENS: usize = 10_000;
pub const MAX_CONFIG_TOTAL_BYTES: u64 = 1 << 30;
pub(super) fn room(count: usize, limit: usize, what: &str) -> Result<(), Rejection> {
    if count < limit {
        return Ok(());
    }
    Err(Rejection::Quota(format!(
        "the cluster holds {count} {what}, its bound: remove some first"
    )))
}
const MAX_TEXT: usize = 512;
pub(super) fn bounded(text: &str) -> String {
    text.chars().take(MAX_TEXT).collect()
}

impl State {
    pub(super) fn config_bytes_after(&self, old: u64, new: u64) -> Result<u64, Rejection> {
        let total = self.config_bytes - old + new;
        if total <= MAX_CONFIG_TOTAL_BYTES {
            return Ok(total);
        }
        Err(Rejection::Quota(format!(
            "all configs together would hold {total} bytes, over the bound of {MAX_CONFIG_TOTAL_BYTES}: delete some first"
        )))
    }
}
