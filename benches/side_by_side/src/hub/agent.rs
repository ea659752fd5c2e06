//! The calls of an agent, over HTTP/1.1 on the Unix socket that its runner has given it.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context, Result, bail, ensure};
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
use tokio::net::UnixStream;

use super::flow::{Flow, Sink, Source};
use crate::{
    connect::Http1,
    quorate::{excerpt, read},
};

/// The name of the agent that receives.
pub const RECEIVER: &str = "bench-receiver";

/// The most that one call receives or acknowledges.
const MOST: usize = 1000;

/// The way to the local API of a running agent.
pub struct Agent {
    socket: PathBuf,
    authorization: HeaderValue,
}

impl Agent {
    /// Of the two lines that the agent has written: its socket and its token.
    pub fn parse(lines: &str) -> Result<Self> {
        let (socket, token) = lines
            .trim()
            .split_once('\n')
            .context("an agent has told no token")?;
        Ok(Self {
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
            authorization: self.authorization.clone(),
        })
    }
}

/// One connection, with one call under way at a time.
pub struct Connection {
    sender: Http1,
    authorization: HeaderValue,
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
        let request = Request::post(format!("/v1/hub/{verb}"))
            .header(HOST, HeaderValue::from_static("localhost"))
            .header(AUTHORIZATION, self.authorization.clone())
            .header(CONTENT_TYPE, HeaderValue::from_static("application/json"))
            .body(Full::new(Bytes::from(serde_json::to_vec(body)?)))?;
        self.sender
            .ready()
            .await
            .context("the runner has closed the connection")?;
        let (status, body) = read(self.sender.send_request(request).await).await?;
        ensure!(
            status == StatusCode::OK,
            "`{verb}` was answered {status}: {}",
            excerpt(&body)
        );
        serde_json::from_slice(&body).with_context(|| format!("the answer to `{verb}` has another shape"))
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
        let (to, text, transient) = (RECEIVER, text.as_str(), self.transient);
        let messages: Vec<_> = ids
            .iter()
            .map(|id| New {
                to,
                id,
                text,
                transient,
            })
            .collect();
        if let [one] = &messages[..] {
            return self.connection.call::<IgnoredAny>("send", one).await.map(drop);
        }
        let accepted: Accepted = self.connection.call("batch", &Batch { messages }).await?;
        match accepted.refusal {
            Some(refusal) => bail!("a message of a batch was refused: {refusal}"),
            None => Ok(()),
        }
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
