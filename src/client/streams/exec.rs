//! Commands in containers, over a WebSocket. One whose connection breaks is killed, and is not run again.

use std::time::Duration;

use futures::{
    SinkExt, StreamExt,
    stream::{SplitSink, SplitStream},
};
use reqwest::{
    StatusCode, Upgraded,
    header::{self, HeaderValue},
};
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::client::generate_key, protocol::Role},
};

use crate::{
    Client, ClientError,
    model::{ExecInput, ExecOutput, TerminalSize},
    request::send::{Outgoing, chain, refused},
    resources::at,
};

/// A manager pings every 15 s; after this silence the connection is given up.
const SILENCE: Duration = Duration::from_secs(40);

/// Where a command runs.
#[derive(Debug, Clone, Copy)]
pub enum ExecTarget<'a> {
    /// Beside the replica of an agent with this ordinal.
    Replica(&'a str, u32),
    /// In a container.
    Container(&'a str),
}

/// The way to a command.
#[derive(Debug)]
pub struct ExecSender(SplitSink<WebSocketStream<Upgraded>, Message>);

/// The way from a command.
#[derive(Debug)]
pub struct ExecReceiver(SplitStream<WebSocketStream<Upgraded>>);

impl Client {
    /// Runs a command. It is killed when both halves are dropped.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn exec(
        &self,
        target: ExecTarget<'_>,
        command: Vec<String>,
        terminal: Option<TerminalSize>,
    ) -> Result<(ExecSender, ExecReceiver), ClientError> {
        let (path, replica) = match target {
            ExecTarget::Replica(name, ordinal) => (at("agents", name), Some(ordinal)),
            ExecTarget::Container(name) => (at("containers", name), None),
        };
        let key =
            HeaderValue::try_from(generate_key()).map_err(|error| ClientError::Setup(error.to_string()))?;
        let request = Outgoing::read(format!("{path}/exec"))
            .query("replica", replica)
            .header(header::CONNECTION, HeaderValue::from_static("upgrade"))
            .header(header::UPGRADE, HeaderValue::from_static("websocket"))
            .header(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"))
            .header(header::SEC_WEBSOCKET_KEY, key);
        // Nothing runs before the first message, so several managers may be tried up to there.
        let response = self.send(&request).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(refused(response).await);
        }
        let connection = response
            .upgrade()
            .await
            .map_err(|error| ClientError::Unavailable(chain(&error)))?;
        let (sink, stream) = WebSocketStream::from_raw_socket(connection, Role::Client, None)
            .await
            .split();
        let mut sender = ExecSender(sink);
        sender.send(ExecInput::Start { command, terminal }).await?;
        Ok((sender, ExecReceiver(stream)))
    }
}

impl ExecSender {
    /// Sends input; at most 64 KiB at a time.
    ///
    /// # Errors
    /// [`ClientError::Unknown`] when the connection has ended.
    pub async fn send(&mut self, input: ExecInput) -> Result<(), ClientError> {
        let message = match input {
            ExecInput::Stdin(bytes) => Message::Binary(bytes),
            other => Message::text(serde_json::json!(other).to_string()),
        };
        self.0.send(message).await.map_err(|_| broke())
    }
}

impl ExecReceiver {
    /// The next output. `Exit` or `Error` is the last.
    ///
    /// # Errors
    /// [`ClientError::Unknown`] when the connection ends before that.
    pub async fn next(&mut self) -> Result<ExecOutput, ClientError> {
        while let Ok(Some(Ok(message))) = timeout(SILENCE, self.0.next()).await {
            return match message {
                Message::Binary(bytes) if bytes.starts_with(&[ExecOutput::STDOUT]) => {
                    Ok(ExecOutput::Stdout(bytes.slice(1..)))
                }
                Message::Binary(bytes) if bytes.starts_with(&[ExecOutput::STDERR]) => {
                    Ok(ExecOutput::Stderr(bytes.slice(1..)))
                }
                Message::Text(text) => match serde_json::from_str(&text) {
                    // A kind of message that only a newer manager has.
                    Err(error) if error.to_string().starts_with("unknown variant") => continue,
                    read => read.map_err(|error| ClientError::Answer(error.to_string())),
                },
                _ => continue,
            };
        }
        Err(broke())
    }
}

fn broke() -> ClientError {
    ClientError::Unknown("the connection to the manager was lost before the command exited".into())
}
