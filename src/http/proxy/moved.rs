//! A time limit that counts from the last bytes of a transfer.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

/// When bytes last passed. Recording that wakes nothing: a task that wakes itself makes Tokio wake another thread too.
pub(super) struct Moved(Mutex<Instant>);

impl Moved {
    pub fn now() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Waits for `limit`, and then until no bytes have passed for that long.
    pub async fn until_silent(&self, limit: Duration) {
        let mut left = limit;
        while !left.is_zero() {
            sleep(left).await;
            left = limit.saturating_sub(self.0.lock().unwrap_or_else(PoisonError::into_inner).elapsed());
        }
    }
}
