//! Offers this machine's Docker Engine to the cluster, and connects managers to its socket.
//!
//! Only the socket in the runner's own configuration is ever opened.
//!
//! `quorate join` and `quorate setup` create the file `membership.json` in the data directory. While it exists, the runner writes
//! its name and the state of its engine there, which it learns from an offer without an engine.

use std::{path::PathBuf, sync::Arc, time::Duration};

use serde_json::json;
use tokio::{
    io::{AsyncWriteExt, copy_bidirectional_with_sizes},
    net::UnixStream,
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    agents::context::RunnerServices,
    backoff::Backoff,
    model::{CallResponse, EngineUrl, MAX_CALL_ANSWER_BYTES, RunnerCall},
    security::files::{self, Access},
    task::run_blocking,
    wire::{self, WireError, streams::Stream},
};

/// The pauses between offers that have failed.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The time limit for one offer.
const OFFER: Duration = Duration::from_secs(15);

/// The size of each direction's buffer.
const BUFFER: usize = 64 << 10;

/// How often, and for how long at most, the membership is reported. The command that reads it gives up earlier.
const REPORT_EVERY: Duration = Duration::from_millis(250);
const REPORT_FOR: Duration = Duration::from_secs(90);

/// The progress of an offer.
#[derive(Clone)]
enum Offer {
    Pending(String),
    Rejected(String),
    Added,
}

/// Offers the engine, if there is one, and reports the result in the data directory `dir` if that was requested.
pub(crate) async fn offer(facilities: Arc<RunnerServices>, dir: PathBuf) {
    let (progress, latest) = watch::channel(Offer::Pending("no manager has responded".into()));
    let reporting = timeout(
        REPORT_FOR,
        report(&facilities, dir.join("membership.json"), &latest),
    );
    let ((), _) = tokio::join!(add(&facilities, &progress), reporting);
}

/// Offers the engine until the managers have added it, or have rejected it permanently.
async fn add(facilities: &RunnerServices, progress: &watch::Sender<Offer>) {
    let Some(url) = &facilities.engine else { return };
    let (mut pauses, mut logged) = (PAUSES, String::new());
    loop {
        let problem = match timeout(OFFER, offer_once(facilities, Some(url))).await {
            Ok(Ok((CallResponse::Recorded, _))) => {
                progress.send_replace(Offer::Added);
                return tracing::info!(%url, "the cluster uses this machine's Docker Engine");
            }
            Ok(Ok((CallResponse::Fenced(reason), _))) => {
                progress.send_replace(Offer::Rejected(reason.clone()));
                return tracing::warn!(
                    "the Docker Engine was not added, but this runner still runs agents: {reason}"
                );
            }
            Ok(Ok((CallResponse::Failed(reason), _)) | Err(reason)) => reason,
            Ok(Ok(_)) | Err(_) => "the manager did not confirm it".to_owned(),
        };
        if problem != logged {
            tracing::warn!("cannot add the Docker Engine yet, and will retry: {problem}");
            progress.send_replace(Offer::Pending(problem.clone()));
            logged = problem;
        }
        sleep(pauses.pause()).await;
    }
}

/// Keeps `file` up to date until the engine is connected or rejected, or the file is removed.
async fn report(facilities: &RunnerServices, file: PathBuf, latest: &watch::Receiver<Offer>) {
    while tokio::fs::try_exists(&file).await.unwrap_or(false) {
        // It is read first, so that the manager's response is no older.
        let offer = latest.borrow().clone();
        if let Ok(Ok((_, Some((name, problem))))) = timeout(OFFER, offer_once(facilities, None)).await {
            let is_rejected = matches!(offer, Offer::Rejected(_));
            let problem = match offer {
                _ if facilities.engine.is_none() => None,
                Offer::Pending(why) | Offer::Rejected(why) => Some(format!("was not added: {why}")),
                Offer::Added => problem,
            };
            let is_final = is_rejected || problem.is_none();
            let text = json!({"name": name, "engine_problem": problem, "is_final": is_final}).to_string();
            let path = file.clone();
            let written = run_blocking(move || files::write(&path, text.as_bytes(), Access::Secret)).await;
            if is_final && matches!(written, Ok(Ok(()))) {
                return;
            }
        }
        sleep(REPORT_EVERY).await;
    }
}

/// The runner's name in the cluster, and why its engine cannot be used, if it cannot.
type Membership = (String, Option<String>);

/// Only the response to an empty offer has a [`Membership`].
async fn offer_once(
    facilities: &RunnerServices,
    url: Option<&EngineUrl>,
) -> Result<(CallResponse, Option<Membership>), String> {
    let (mut stream, _turn) = facilities.uplink.call(&RunnerCall::OfferEngine).await?;
    let exchange = async {
        wire::write_frame(&mut stream, &url, MAX_CALL_ANSWER_BYTES).await?;
        stream.shutdown().await?;
        let response = wire::read_frame::<CallResponse, _>(&mut stream, MAX_CALL_ANSWER_BYTES).await?;
        let mut membership = None;
        if url.is_none() {
            membership = wire::read_frame::<Membership, _>(&mut stream, MAX_CALL_ANSWER_BYTES).await?;
        }
        Ok::<_, WireError>(response.map(|response| (response, membership)))
    };
    let response = exchange.await.ok().flatten();
    response.ok_or_else(|| "the manager closed the call; it may be stopping".into())
}

/// Opens the engine's socket, or returns why that is not possible.
pub(super) async fn connect(facilities: &RunnerServices) -> Result<UnixStream, String> {
    let Some(EngineUrl::Unix(path)) = &facilities.engine else {
        return Err("the runner's `engine.socket` is not set".into());
    };
    UnixStream::connect(path).await.map_err(|error| {
        tracing::warn!(socket = %path.display(), %error, "cannot connect to the Docker Engine: start it, or correct `engine.socket`");
        format!("cannot connect to {}: {error}", path.display())
    })
}

/// Copies bytes in both directions until both have ended.
pub(super) async fn relay(mut stream: Stream, mut socket: UnixStream) -> Result<(), WireError> {
    stream.set_idle_limit(Duration::MAX);
    let abandoned = stream.abandoned();
    tokio::select! {
        copied = copy_bidirectional_with_sizes(&mut stream, &mut socket, BUFFER, BUFFER) => Ok(copied.map(drop)?),
        () = abandoned => Ok(()),
    }
}
