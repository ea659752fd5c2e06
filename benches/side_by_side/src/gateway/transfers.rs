//! Large bodies in each direction, one at a time.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;

use super::origin::MB;
use crate::{caller::Site, scale::Times};

/// The median time of a download in milliseconds.
pub async fn download(mut site: Site, mb: usize, duration: Duration) -> Result<f64> {
    median(duration, async || {
        let mut received = 0;
        let count = |part: &[u8]| received += part.len();
        site.exchange(Method::GET, &format!("/mb/{mb}"), Bytes::new(), count)
            .await?;
        ensure!(received == mb * MB, "a download of {mb} MB had {received} bytes");
        Ok(())
    })
    .await
}

/// The median time of an upload in milliseconds.
pub async fn upload(mut site: Site, body: &Bytes, duration: Duration) -> Result<f64> {
    median(duration, async || {
        let mut response = Vec::new();
        let keep = |part: &[u8]| response.extend_from_slice(part);
        site.exchange(Method::POST, "/", body.clone(), keep).await?;
        let received: usize = String::from_utf8(response)?.parse()?;
        ensure!(
            received == body.len(),
            "{received} of {} bytes arrived",
            body.len()
        );
        Ok(())
    })
    .await
}

/// Repeats a transfer for `duration`, and at least once.
async fn median(duration: Duration, mut transfer: impl AsyncFnMut() -> Result<()>) -> Result<f64> {
    let mut times = Vec::new();
    let end = Instant::now() + duration;
    while times.is_empty() || Instant::now() < end {
        let began = Instant::now();
        transfer().await?;
        times.push(began.elapsed());
    }
    Ok(Times::of(times).context("nothing was transferred")?.p50_ms)
}
