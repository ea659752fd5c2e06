//! A keyed agent whose handlers stream an answer for longer than the default stop grace.
//!
//! It exits on SIGTERM immediately, so only the cluster's draining can protect a handler. Each handler records its start in a file
//! outside the cluster.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use quorate_model::hub::MessageView;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::beat;
use crate::local_api::LocalApi;

/// An answer has this many chunks, a second apart. Each chunk is its own index.
pub const CHUNKS: u64 = 15;

/// The concurrent handlers of a replica. There are more clients, so both replicas get work.
pub(crate) const HANDLERS: usize = 4;

const RETRIES: usize = 100;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The start of a handler.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The request's payload, which is unique.
    pub request: String,
    pub replica: u32,
    pub process: u32,
}

fn log(lives: &Path) -> PathBuf {
    lives.join("handlers")
}

/// Creates the file of starts. Each replica may have a user of its own.
pub(crate) fn create_log(lives: &Path) -> Result<()> {
    Ok(File::create(log(lives))?.set_permissions(Permissions::from_mode(0o666))?)
}

/// All starts so far, in order.
pub(crate) fn starts(lives: &Path) -> Result<Vec<Start>> {
    let text = fs::read_to_string(log(lives)).context("cannot read the handlers' starts")?;
    let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    Ok(complete.map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Makes an idempotent call, and repeats it after the statuses for which the API advises that.
async fn post_with_retries(api: &LocalApi, path: &str, body: &Value) -> Result<()> {
    for _ in 0..RETRIES {
        let response = api.send(path, body).await?;
        let (status, text) = (response.status(), response.text().await?);
        if !matches!(status.as_u16(), 503 | 504) {
            ensure!(status.is_success(), "{path}: {text}");
            return Ok(());
        }
        sleep(RETRY_AFTER).await;
    }
    api.post(path, body).await.map(drop)
}

async fn handle(api: &LocalApi, lives: &Path, message: &MessageView) -> Result<()> {
    let start = Start {
        request: message.text.clone().context("the request has no text")?,
        replica: beat::own("QUORATE_REPLICA")?.parse()?,
        process: process::id(),
    };
    // One write, so that the lines of two processes do not mix.
    let line = format!("{}\n", json!(start));
    File::options()
        .append(true)
        .open(log(lives))?
        .write_all(line.as_bytes())?;
    let (number, attempt) = (message.number, message.attempt);
    for index in 0..CHUNKS {
        sleep(Duration::from_secs(1)).await;
        let output = json!({"number": number, "attempt": attempt, "index": index, "chunks": [index]});
        post_with_retries(api, "hub/output", &output).await?;
    }
    let reply = json!({"to": format!("reply:{number}"), "text": start.request, "headers": {"quorate-chunks": CHUNKS.to_string()}});
    let commit = json!({
        "id": format!("{number}-{attempt}"), "key": message.key, "if_version": message.version, "state": start.request,
        "send": [reply],
    });
    post_with_retries(api, "commit", &commit).await
}

async fn serve_next(api: &LocalApi, lives: &Path) -> Result<()> {
    match api.receive(1).await?.first() {
        Some(message) => handle(api, lives, message).await,
        None => Ok(()),
    }
}

async fn serve(api: &LocalApi, lives: &Path) {
    loop {
        if let Err(error) = serve_next(api, lives).await {
            eprintln!("{error:#}");
            sleep(RETRY_AFTER).await;
        }
    }
}

pub(super) fn act(lives: &Path) -> Result<()> {
    LocalApi::run(async |api| {
        join_all((0..HANDLERS).map(|_| serve(api, lives))).await;
        Ok(())
    })
}
