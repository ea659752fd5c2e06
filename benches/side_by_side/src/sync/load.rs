//! Callers in a closed loop or at a fixed rate, and the turns of the sides that a row compares.

use std::{cell::RefCell, convert::Infallible, time::Duration};

use anyhow::{Context, Result};
use futures::future::{join_all, try_join_all};
use hyper::Method;
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout};

use crate::{caller::Site, scale::Times};

/// The longest wait for a small response. The gateway gives up on a save earlier.
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// The most writes that [`write_steadily`] has in flight.
const STEADY_CALLERS: u32 = 16;

/// The result of a closed loop.
pub struct Load {
    pub times: Times,
    pub per_second: f64,
}

/// Makes one call, and returns its duration.
pub async fn timed_call(caller: &mut Site, method: Method, path: &str) -> Result<Duration> {
    let began = Instant::now();
    let response = timeout(CALL_LIMIT, caller.call(method, path)).await;
    response.with_context(|| format!("{path} did not respond within {CALL_LIMIT:?}"))??;
    Ok(began.elapsed())
}

/// Has each caller make one call after the other, at least once. Fails if any call does.
pub async fn closed_loop(
    callers: &mut [Site],
    method: Method,
    path: &str,
    duration: Duration,
) -> Result<Load> {
    let began = Instant::now();
    let repeat = async |caller: &mut Site| {
        let mut times = Vec::new();
        while times.is_empty() || began.elapsed() < duration {
            times.push(timed_call(caller, method.clone(), path).await?);
        }
        anyhow::Ok(times)
    };
    let times = try_join_all(callers.iter_mut().map(repeat)).await?;
    let elapsed = began.elapsed();
    let times = Times::of(times.concat()).context("there are no callers")?;
    Ok(Load {
        per_second: times.count as f64 / elapsed.as_secs_f64(),
        times,
    })
}

/// The outcomes of steady writes.
#[derive(Default)]
pub struct Tally {
    /// The duration of each acknowledged write.
    pub times: Vec<Duration>,
    pub failed: usize,
    pub last_error: Option<anyhow::Error>,
}

/// Writes `rate` rows a second until it is dropped. Writes that slow responses leave no caller for are skipped, not made up.
pub async fn write_steadily(site: &Site, rate: u32, tally: &RefCell<Tally>) -> Infallible {
    let began = Instant::now();
    let gap = Duration::from_secs(1) / rate;
    let write = async |number: u32| -> Infallible {
        let mut caller = site.another();
        let mut ticks = interval_at(began + gap * number, gap * STEADY_CALLERS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            let outcome = timed_call(&mut caller, Method::POST, "/rows").await;
            let mut tally = tally.borrow_mut();
            match outcome {
                Ok(time) => tally.times.push(time),
                Err(error) => {
                    tally.failed += 1;
                    tally.last_error = Some(error);
                }
            }
        }
    };
    join_all((0..STEADY_CALLERS).map(write)).await[0]
}
