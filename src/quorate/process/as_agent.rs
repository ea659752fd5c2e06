//! What the example agents share: their local API, and the lines in which they tell what they did.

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

/// Before the local API is called again, which is away while a runner restarts.
pub(super) const AGAIN: Duration = Duration::from_millis(50);

/// Lines of the form `REPLICA EPOCH WHAT COUNT`, on standard output and in a file that all processes may share.
pub(super) struct Evidence {
    /// Such as `x/1`.
    pub replica: String,
    epoch: u64,
    file: Option<File>,
}

impl Evidence {
    pub(super) fn open(path: Option<&Path>, epoch: u64) -> io::Result<Self> {
        Ok(Self {
            replica: format!("{}/{}", variable("QUORATE_AGENT")?, variable("QUORATE_REPLICA")?),
            epoch,
            file: path
                .map(|path| File::options().append(true).open(path))
                .transpose()?,
        })
    }

    /// Writes them at once, so that no line of another process comes between their parts.
    pub(super) fn tell<'a>(&mut self, all: impl IntoIterator<Item = (&'a str, u64)>) -> io::Result<()> {
        let (replica, epoch) = (&self.replica, self.epoch);
        let lines = all
            .into_iter()
            .map(|(what, count)| format!("{replica} {epoch} {what} {count}\n"));
        let lines = lines.collect::<Vec<_>>().concat();
        print!("{lines}");
        self.file
            .as_mut()
            .map_or(Ok(()), |file| file.write_all(lines.as_bytes()))
    }
}

pub(super) fn variable(name: &str) -> io::Result<String> {
    env::var(name)
        .map_err(|_| io::Error::other(format!("{name} is not set: this command must run as an agent")))
}

/// Waits until this process is the replica, and gives its epoch.
pub(super) async fn active() -> u64 {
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
pub(super) async fn call(request: &str, body: &[u8]) -> io::Result<(u16, String)> {
    let mut stream = UnixStream::connect(variable("QUORATE_API_SOCKET")?).await?;
    let (token, length) = (variable("QUORATE_API_TOKEN")?, body.len());
    let head = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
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
