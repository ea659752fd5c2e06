//! The calls of an agent, over HTTP/1.1 on the Unix socket that its runner has given it.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Request, StatusCode,
    client::conn::http1,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};

use super::{
    LOOK, PATIENCE,
    flow::{Flow, Sink, Source},
};
use crate::{
    connect::Http1,
    quorate::{excerpt, read},
};

/// The name of the agent that receives.
pub const RECEIVER: &str = "bench-receiver";

/// The most that one call receives or acknowledges.
const MOST: usize = 1000;

/// The way to the local API of a running agent.
#[derive(Clone)]
pub struct Agent {
    /// The time that the process read as its first action.
    pub started: SystemTime,
    socket: PathBuf,
    authorization: HeaderValue,
}

impl Agent {
    /// Parses the lines that the agent has written: its start time in nanoseconds, its socket and its token.
    pub fn parse(lines: &str) -> Result<Self> {
        let [started, socket, token] = lines.lines().collect::<Vec<_>>()[..] else {
            bail!("an agent's file does not have three lines");
        };
        let started = started.parse().context("`date +%s%N` did not print a number")?;
        Ok(Self {
            started: UNIX_EPOCH + Duration::from_nanos(started),
            socket: socket.into(),
            authorization: format!("Bearer {token}")
                .try_into()
                .context("its token is no header value")?,
        })
    }

    pub async fn connect(&self) -> Result<Connection> {
        let stream = UnixStream::connect(&self.socket).await;
        let stream = stream.with_context(|| format!("{} takes no connection", self.socket.display()))?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // It ends with its sender. What went wrong is told to the request under way.
        tokio::spawn(connection);
        Ok(Connection {
            sender,
            agent: self.clone(),
        })
    }
}

/// One connection, with one call under way at a time.
pub struct Connection {
    sender: Http1,
    agent: Agent,
}

/// What is read of a message.
#[derive(Deserialize)]
pub struct Message {
    pub number: u64,
    pub text: String,
    pub transient: bool,
}

/// What is read of the answer to `receive`.
#[derive(Deserialize)]
pub struct Received {
    pub messages: Vec<Message>,
    pub cursor: u64,
    unknown: Vec<u64>,
}

impl Connection {
    /// Makes a call below `/v1/hub/`.
    pub async fn call<T: DeserializeOwned>(
        &mut self,
        verb: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<T> {
        let (status, body) = self
            .post(&format!("/v1/hub/{verb}"), serde_json::to_vec(body)?.into())
            .await?;
        ensure!(
            status == StatusCode::OK,
            "`{verb}` was answered {status}: {}",
            excerpt(&body)
        );
        serde_json::from_slice(&body).with_context(|| format!("the answer to `{verb}` has another shape"))
    }

    async fn post(&mut self, path: &str, body: Bytes) -> Result<(StatusCode, Bytes)> {
        let request = Request::post(path)
            .header(HOST, HeaderValue::from_static("localhost"))
            .header(AUTHORIZATION, self.agent.authorization.clone())
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(Full::new(body))?;
        // The runner closes idle connections.
        if self.sender.ready().await.is_err() {
            *self = self.agent.connect().await?;
            self.sender
                .ready()
                .await
                .context("the runner has closed the connection")?;
        }
        read(self.sender.send_request(request).await).await
    }

    /// Makes a commit. It gets an id like the runner's own, so that it can be retried after an overload or a closed connection.
    pub async fn commit(&mut self, mut commit: Value) -> Result<()> {
        commit["id"] = format!("{:016x}", rand::random::<u64>()).into();
        let (body, deadline) = (
            Bytes::from(serde_json::to_vec(&commit)?),
            Instant::now() + PATIENCE,
        );
        loop {
            let error = match self.post("/v1/commit", body.clone()).await {
                Ok((StatusCode::OK, _)) => return Ok(()),
                Ok((status, response)) => {
                    let error = anyhow!("a commit failed with {status}: {}", excerpt(&response));
                    ensure!(matches!(status.as_u16(), 503 | 504), error);
                    error
                }
                Err(error) => error,
            };
            ensure!(Instant::now() < deadline, error);
            sleep(LOOK).await;
        }
    }

    /// Sends `text` to each address, with the id at the same position. Several messages go in one batch.
    pub async fn send_all(
        &mut self,
        addresses: &[impl AsRef<str> + Sync],
        ids: &[String],
        text: &str,
        transient: bool,
    ) -> Result<()> {
        #[derive(Serialize)]
        struct New<'a> {
            to: &'a str,
            id: &'a str,
            text: &'a str,
            transient: bool,
        }
        #[derive(Serialize)]
        struct Batch<'a> {
            messages: Vec<New<'a>>,
        }
        #[derive(Deserialize)]
        struct Accepted {
            refusal: Option<Value>,
        }
        let messages: Vec<_> = std::iter::zip(addresses, ids)
            .map(|(to, id)| New {
                to: to.as_ref(),
                id,
                text,
                transient,
            })
            .collect();
        if let [one] = &messages[..] {
            return self.call::<IgnoredAny>("send", one).await.map(drop);
        }
        let accepted: Accepted = self.call("batch", &Batch { messages }).await?;
        match accepted.refusal {
            Some(refusal) => bail!("a message of a batch was refused: {refusal}"),
            None => Ok(()),
        }
    }

    /// Acknowledges these messages and takes more. It waits only if it has nothing to acknowledge, for the answer is also the
    /// confirmation.
    pub async fn receive(&mut self, ack: &[u64]) -> Result<Vec<Message>> {
        let wait_seconds = if ack.is_empty() { 30 } else { 0 };
        let asked = json!({ "ack": ack, "max": MOST, "wait_seconds": wait_seconds });
        let received: Received = self.call("receive", &asked).await?;
        ensure!(
            received.unknown.is_empty(),
            "the hub does not know messages that it has handed out"
        );
        Ok(received.messages)
    }
}

/// One of the senders to [`RECEIVER`].
pub struct Sender {
    pub connection: Connection,
    pub transient: bool,
}

impl Source for Sender {
    async fn send(&mut self, ids: Vec<String>, text: String) -> Result<()> {
        let addresses = vec![RECEIVER; ids.len()];
        self.connection
            .send_all(&addresses, &ids, &text, self.transient)
            .await
    }
}

impl Sink for Connection {
    async fn drain(mut self, flow: Arc<Flow>) -> Result<()> {
        let mut held = Vec::new();
        while !flow.is_over() {
            let messages = self.receive(&held).await?;
            flow.received(messages.iter().map(|message| message.text.as_bytes()))?;
            let acknowledged = held.len();
            held = messages
                .iter()
                .filter(|one| !one.transient)
                .map(|one| one.number)
                .collect();
            flow.count(acknowledged + messages.len() - held.len());
        }
        Ok(())
    }
}
