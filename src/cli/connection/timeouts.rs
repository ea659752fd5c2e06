//! The timeouts of the command line's requests to managers.
//!
//! A single request ends within `--timeout`. A command that waits for an operation keeps waiting beyond that, because the
//! operation continues regardless.

use std::time::Duration;

use tokio::time::sleep;

use crate::{client::ClientError, model::text::escaped, terminal::units::lifetime};

/// The longest `--timeout`, in seconds.
const LONGEST: u64 = 24 * 3600;

/// Before managers that did not answer are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// Reads `--timeout`.
pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    match lifetime(text)? {
        seconds @ ..=LONGEST => Ok(Duration::from_secs(seconds)),
        _ => Err("the timeout must be at most 24h".into()),
    }
}

/// Reads something, for as long as it takes the managers to answer. It says once that it waits.
pub(crate) async fn patiently<T>(read: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let mut told = false;
    loop {
        match read().await {
            Err(error) if error.is_passing() => {
                if !std::mem::replace(&mut told, true) {
                    eprintln!("-- waiting for the managers: {}", escaped(&error.to_string()));
                }
                sleep(PAUSE).await;
            }
            done => return done,
        }
    }
}
