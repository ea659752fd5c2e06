//! The few calls of JetStream's API that are needed. See ADR-1, ADR-31 and ADR-50 of nats-io/nats-architecture-and-design.

use std::{fmt::Display, time::Duration};

use async_nats::{Client, HeaderMap, RequestErrorKind};
use bytes::Bytes;
use futures::StreamExt;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{NatsStream, check::NatsStreamConfig};
use crate::model::{
    Timestamp,
    hub::{HubError, HubErrorKind, SEQUENCES, Topic},
    text::sanitize,
};

/// For an answer of NATS.
pub(super) const ANSWER: Duration = Duration::from_secs(3);

/// What one read brings, about, in bytes.
const READ_BYTES: usize = 1 << 20;

/// Codes of JetStream's errors.
pub(super) const NO_SUCH_STREAM: u32 = 10059;
const TOO_LARGE: u32 = 10054;
const NOT_STORED: u32 = 10077;
const ACCOUNT_FULL: u32 = 10002;
const WRONG_STREAM: u32 = 10060;
const SEALED: u32 = 10109;

#[derive(Debug, Deserialize)]
pub(super) struct ApiError {
    #[serde(default)]
    pub err_code: u32,
    #[serde(default)]
    description: String,
}

impl ApiError {
    pub(super) fn words(&self) -> String {
        format!("NATS error: {}", sanitize(&self.description, 200))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Info {
    pub error: Option<ApiError>,
    pub config: NatsStreamConfig,
    pub state: Ends,
    pub cluster: Group,
}

/// The servers that keep a stream.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Group {
    pub leader: String,
    pub replicas: Vec<Follower>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Follower {
    pub name: String,
    pub current: bool,
}

/// The first and the last sequence that a stream has.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(default)]
pub(super) struct Ends {
    pub first_seq: u64,
    pub last_seq: u64,
}

/// The last answer, and the moment that it is good for.
pub(super) type KnownEnds = (Instant, Result<Ends, HubError>);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PublishAck {
    error: Option<ApiError>,
    seq: u64,
    duplicate: bool,
}

/// A message on its way into a stream.
pub(super) struct Outgoing<'a> {
    pub topic: &'a Topic,
    pub id: String,
    pub bytes: Bytes,
}

/// A message as a stream has it. Anybody may have written it.
pub(super) struct NatsMessage {
    pub sequence: u64,
    pub at: Option<Timestamp>,
    pub bytes: Bytes,
}

impl NatsStream {
    pub(super) fn failed(&self, why: impl Display) -> HubError {
        self.settings.away(sanitize(&why.to_string(), 300))
    }

    fn connected(&self) -> Result<Client, HubError> {
        self.connection.client().map_err(|why| self.failed(why))
    }

    /// What the stream's leader says of it.
    pub(super) async fn info(&self) -> Result<Info, HubError> {
        let subject = format!("$JS.API.STREAM.INFO.{}", self.settings.name);
        let answer = self.connected()?.request(subject, Bytes::new()).await;
        let answer = answer.map_err(|error| self.failed(format!("JetStream did not respond: {error}")))?;
        serde_json::from_slice(&answer.payload).map_err(|error| self.failed(error))
    }

    /// Its ends as of a moment, or later. Those who ask together share one question.
    pub(super) async fn ends(&self, as_of: Instant) -> Result<Ends, HubError> {
        let mut known = self.ends.lock().await;
        if let Some((_, ends)) = known.as_ref().filter(|(at, _)| *at >= as_of) {
            return ends.clone();
        }
        let asked = Instant::now();
        let ends = self.info().await.and_then(|info| match info.error {
            Some(error) => Err(self.failed(error.words())),
            // Without one, any replica answers with what it has.
            None if info.cluster.leader.is_empty() => Err(self.failed("it has no leader")),
            None if info.state.first_seq.max(info.state.last_seq) >= SEQUENCES => {
                Err(self.failed("its sequence numbers are exhausted"))
            }
            None => Ok(info.state),
        });
        // A failure counts for all who have waited for it.
        *known = Some((if ends.is_ok() { asked } else { Instant::now() }, ends.clone()));
        ends
    }

    /// The messages from a sequence on, without a gap but for those that were deleted. A replica that is behind gives fewer.
    pub(super) async fn read(&self, from: u64, count: u64) -> Result<Vec<NatsMessage>, HubError> {
        let (client, name) = (self.connected()?, self.settings.name.as_str());
        let inbox = client.new_inbox();
        // A batch of one would be answered without a mark of its end.
        let asked = json!({"seq": from, "batch": count.max(2), "max_bytes": READ_BYTES}).to_string();
        let reading = async {
            let mut answers = client
                .subscribe(inbox.clone())
                .await
                .map_err(|error| self.failed(error))?;
            let sent = client
                .publish_with_reply(format!("$JS.API.DIRECT.GET.{name}"), inbox, asked.into())
                .await;
            sent.map_err(|error| self.failed(error))?;
            let mut read: Vec<NatsMessage> = Vec::new();
            while (read.len() as u64) < count
                && let Some(answer) = answers.next().await
            {
                // The server's own headers stand behind those that a writer has set.
                let header = |name: &str| Some(answer.headers.as_ref()?.get_last(name)?.as_str());
                let number = |name: &str| header(name)?.parse::<u64>().ok();
                let before = read.last().map_or(0, |last| last.sequence);
                let follows =
                    number("Nats-Last-Sequence") == Some(before) && header("Nats-Stream") == Some(name);
                let is_later = |sequence: &u64| (from.max(before + 1)..SEQUENCES).contains(sequence);
                // The end of the batch and each refusal have no sequence.
                let Some(sequence) = number("Nats-Sequence").filter(is_later).filter(|_| follows) else {
                    break;
                };
                let at = header("Nats-Time-Stamp")
                    .and_then(|at| at.parse::<jiff::Timestamp>().ok())
                    .and_then(|at| at.as_millisecond().try_into().ok())
                    .map(Timestamp);
                read.push(NatsMessage {
                    sequence,
                    at,
                    bytes: answer.payload,
                });
            }
            Ok(read)
        };
        timeout(ANSWER, reading)
            .await
            .map_err(|_| self.failed("a read timed out"))?
    }

    fn headers(&self, message: &Outgoing<'_>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", message.id.as_str());
        headers.insert("Nats-Expected-Stream", self.settings.name.as_str());
        headers
    }

    fn unknown(&self, why: impl Display) -> HubError {
        let (name, why) = (&self.settings.name, sanitize(&why.to_string(), 300));
        HubErrorKind::Unknown.because(format!(
            "the stream `{name}` did not acknowledge the message: {why}; send it again with the same `id`"
        ))
    }

    async fn acknowledged(
        &self,
        client: &Client,
        message: &Outgoing<'_>,
        headers: HeaderMap,
    ) -> Result<PublishAck, HubError> {
        let answer = client
            .request_with_headers(message.topic.to_string(), headers, message.bytes.clone())
            .await;
        let answer = answer.map_err(|error| match error.kind() {
            RequestErrorKind::NoResponders => self.failed("it has no leader"),
            RequestErrorKind::MaxPayloadExceeded => {
                HubErrorKind::TooLarge.because(format!("raise `max_payload` in NATS: {error}"))
            }
            _ => self.unknown(error),
        })?;
        let ack: PublishAck = serde_json::from_slice(&answer.payload).map_err(|error| self.unknown(error))?;
        match ack.error.is_some() || (1..SEQUENCES).contains(&ack.seq) {
            true => Ok(ack),
            false => Err(self.unknown("the response has no valid sequence number")),
        }
    }

    /// Stores one message. Gives its sequence, and whether it is a repeat.
    pub(super) async fn publish(&self, message: &Outgoing<'_>) -> Result<(u64, bool), HubError> {
        let ack = self
            .acknowledged(&self.connected()?, message, self.headers(message))
            .await?;
        let Some(error) = ack.error else {
            return Ok((ack.seq, ack.duplicate));
        };
        let kind = match error.err_code {
            TOO_LARGE => HubErrorKind::TooLarge,
            ACCOUNT_FULL => HubErrorKind::MailboxFull,
            NOT_STORED if error.description.contains("maximum") => HubErrorKind::MailboxFull,
            // Sending the message again cannot help.
            WRONG_STREAM | SEALED => return Err(self.settings.unfit(error.words())),
            // Other errors can be those of one server, while the others store the message.
            _ => return Err(self.unknown(error.words())),
        };
        let (name, words) = (&self.settings.name, error.words());
        Err(kind.because(format!(
            "the stream `{name}` has no capacity for the message: raise the stream's or the account's limit in NATS; {words}"
        )))
    }

    /// Stores all of these or none, so that none is lost between two others. Gives the first one's sequence, or `None` if NATS has
    /// refused them, as it does where one is a repeat.
    pub(super) async fn publish_together(&self, messages: &[Outgoing<'_>]) -> Result<Option<u64>, HubError> {
        let (client, batch) = (self.connected()?, format!("{:032x}", rand::random::<u128>()));
        let Some((last, others)) = messages.split_last() else {
            return Ok(None);
        };
        let headers = |message, place: usize| {
            let mut headers = self.headers(message);
            headers.insert("Nats-Batch-Id", batch.as_str());
            headers.insert("Nats-Batch-Sequence", (place + 1).to_string());
            headers
        };
        for (place, message) in others.iter().enumerate() {
            let sent = client.publish_with_headers(
                message.topic.to_string(),
                headers(message, place),
                message.bytes.clone(),
            );
            if timeout(ANSWER, sent)
                .await
                .map_err(|_| self.failed("sending to NATS timed out"))?
                .is_err()
            {
                return Ok(None);
            }
        }
        let mut commit = headers(last, others.len());
        commit.insert("Nats-Batch-Commit", "1");
        match self.acknowledged(&client, last, commit).await {
            Ok(ack) => Ok(ack
                .seq
                .checked_sub(others.len() as u64)
                .filter(|_| ack.error.is_none())),
            Err(why) if why.kind == HubErrorKind::TooLarge => Ok(None),
            Err(why) => Err(why),
        }
    }
}
