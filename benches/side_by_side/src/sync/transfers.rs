//! Large bodies beside small requests: a download while another caller writes, and reads while another caller uploads.

use std::{
    cell::{Cell, RefCell},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use tokio::time::{sleep, timeout};

use super::{
    load::{Tally, timed_call, write_steadily},
    stage::{PATIENCE, Settings, Stage},
};
use crate::{
    caller::Site,
    figure::Figure,
    files::random_mib,
    scale::Times,
    turns::{ratio, take_turns},
};

const MB: u64 = 1_000_000;

/// The pause between two calls of the reader.
const PAUSE: Duration = Duration::from_millis(5);

pub async fn download(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let bytes = options.download_mb * MB;
    let size = format!("--file-bytes={bytes}");
    let proxied = stage.serve_behind_nginx("alone", &[&size]).await?;
    let sites = [
        stage.serve("default", Settings::Default, &[&size], bytes).await?,
        proxied.site.another(),
    ];
    let what = format!("download of {} MB beside a writer", options.download_mb);
    let mut sides = ["Quorate", "nginx"].map(|side| Figure::new(format!("{what}: {side}"), "ms", None));
    take_turns(options.rounds, &mut sides, async |side| {
        let tally = RefCell::new(Tally::default());
        let downloads = timeout(
            PATIENCE + options.turn(),
            download_for(&sites[side], bytes, options.turn()),
        );
        let median = tokio::select! {
            median = downloads => median.context("a download did not end")??,
            never = write_steadily(&sites[side], options.rate, &tally) => match never {},
        };
        match tally.into_inner().last_error {
            Some(error) => Err(error.context("the writer failed")),
            None => Ok(median),
        }
    })
    .await?;
    let [ours, nginx] = sides;
    let ratio = ratio(
        Figure::new(format!("{what}: to nginx's time"), "x", Some(3.0)),
        &ours,
        &nginx,
    );
    Ok(vec![ours, nginx, ratio])
}

/// Downloads the file at least once, and returns the median time in milliseconds.
async fn download_for(site: &Site, bytes: u64, duration: Duration) -> Result<f64> {
    let mut caller = site.another();
    let mut times = Vec::new();
    let end = Instant::now() + duration;
    while times.is_empty() || Instant::now() < end {
        let began = Instant::now();
        let mut received = 0;
        let count = |part: &[u8]| received += part.len() as u64;
        caller.exchange(Method::GET, "/file", Bytes::new(), count).await?;
        times.push(began.elapsed());
        ensure!(
            received == bytes,
            "a download had {received} bytes instead of {bytes}"
        );
    }
    Ok(Times::of(times).context("nothing was downloaded")?.p50_ms)
}

pub async fn upload(stage: &Stage<'_>) -> Result<Vec<Figure>> {
    let options = stage.options;
    let site = stage.serve("default", Settings::Default, &[], 0).await?;
    let what = format!("upload of {} MB", options.upload_mb);
    let mut duration = Figure::new(format!("{what}: until its response"), "s", None);
    let mut waits = [Figure::new(
        format!("{what}: a reader's longest wait"),
        "s",
        Some(0.2),
    )];
    take_turns(options.rounds, &mut waits, async |_| {
        // Each upload has new content, so that the managers have none of its chunks.
        let body = random_bytes((options.upload_mb * MB) as usize);
        let is_done = Cell::new(false);
        let uploading = async {
            let began = Instant::now();
            let mut caller = site.another();
            let sent = timeout(PATIENCE, caller.exchange(Method::POST, "/uploads", body, |_| {})).await;
            is_done.set(true);
            sent.context("the upload did not end")?.map(|()| began.elapsed())
        };
        let (took, longest) = tokio::try_join!(uploading, longest_read(&site, &is_done))?;
        duration.values.push(took.as_secs_f64());
        Ok(longest.as_secs_f64())
    })
    .await?;
    let [wait] = waits;
    Ok(vec![duration, wait])
}

/// Reads until `is_done` is set. The last read runs to its end, because it may be the longest.
async fn longest_read(site: &Site, is_done: &Cell<bool>) -> Result<Duration> {
    let mut caller = site.another();
    let mut longest = Duration::ZERO;
    while !is_done.get() {
        longest = longest.max(timed_call(&mut caller, Method::GET, "/rows/last").await?);
        sleep(PAUSE).await;
    }
    Ok(longest)
}

fn random_bytes(length: usize) -> Bytes {
    let mut bytes = Vec::new();
    while bytes.len() < length {
        bytes.extend_from_slice(&random_mib());
    }
    bytes.truncate(length);
    bytes.into()
}
