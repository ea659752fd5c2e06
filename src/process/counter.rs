//! `quorate example-agent --count`: an agent with a state. It counts, saves its count as its checkpoint, and tells what it did.
//!
//! Each line is `REPLICA EPOCH began|saved|ended COUNT`. It says `saved` only of what was acknowledged. So where the lines of all its
//! processes stand in one file, they show whether a count was lost, and whether two copies acted side by side.

use std::{
    env,
    fs::File,
    io::{self, Write},
    path::Path,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    time::sleep,
};
use tokio_util::sync::CancellationToken;

/// Before the local API is called again, which is away while a runner restarts.
const AGAIN: Duration = Duration::from_millis(50);

/// Counts once in `every` until `shutdown`. Its checkpoints are filled up to `bytes`. Its lines go to `evidence`, too.
pub(super) async fn count(
    every: Duration,
    bytes: usize,
    evidence: Option<&Path>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let Some(epoch) = shutdown.run_until_cancelled(active()).await else {
        return Ok(());
    };
    let mut count: u64 = match std::fs::read_to_string(variable("QUORATE_CHECKPOINT")?) {
        Ok(text) => text
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .parse()
            .map_err(io::Error::other)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
        Err(error) => return Err(error),
    };
    let name = format!("{}/{}", variable("QUORATE_AGENT")?, variable("QUORATE_REPLICA")?);
    let mut evidence = evidence
        .map(|path| File::options().append(true).open(path))
        .transpose()?;
    let mut tell = |what: &str, count: u64| {
        let line = format!("{name} {epoch} {what} {count}\n");
        print!("{line}");
        evidence
            .as_mut()
            .map_or(Ok(()), |file| file.write_all(line.as_bytes()))
    };
    tell("began", count)?;
    while !shutdown.is_cancelled() {
        count += 1;
        let mut checkpoint = format!("{count} {name}").into_bytes();
        checkpoint.resize(checkpoint.len().max(bytes), b' ');
        if let Ok((200, _)) = call("PUT /v1/checkpoint", &checkpoint).await {
            tell("saved", count)?;
        }
        shutdown.run_until_cancelled(sleep(every)).await;
    }
    tell("ended", count)
}

fn variable(name: &str) -> io::Result<String> {
    env::var(name).map_err(|_| io::Error::other(format!("{name} is not set: this is to be run as an agent")))
}

/// Waits until this process is the replica, and gives its epoch.
async fn active() -> u64 {
    loop {
        if let Ok((200, body)) = call("GET /v1/active", &[]).await
            && let Ok(about) = serde_json::from_str::<serde_json::Value>(&body)
            && let Some(epoch) = about["epoch"].as_u64()
        {
            return epoch;
        }
        sleep(AGAIN).await;
    }
}

/// The status and the body of an answer of the local API.
async fn call(request: &str, body: &[u8]) -> io::Result<(u16, String)> {
    let mut stream = UnixStream::connect(variable("QUORATE_API_SOCKET")?).await?;
    let (token, length) = (variable("QUORATE_API_TOKEN")?, body.len());
    let head = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    status
        .zip(body)
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
