//! The calls to the managers that sending and restoring have in common.

pub(crate) mod save;
pub(crate) mod transfer;

use std::time::Duration;

use crate::backoff::Backoff;

/// The pauses between attempts.
pub(crate) const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
