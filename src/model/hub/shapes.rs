//! The JSON of the hub. The local API and the public API speak the same.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{
    Address, Delivery, HubError, HubErrorKind, MessageKind, MessagePriority, OutgoingMessage, PayloadForm,
    SendAck, TimerFiring, TopicPattern, is_default,
};
use crate::Timestamp;

/// A message to send. Set at most one of `text`, `json` and `base64` as its payload.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// The destination.
    pub to: Address,
    /// The id for deduplication: a later message from the same sender with the same id is not delivered. Generated if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[!-~]+$", min_length = 1, max_length = 128)]
    pub id: Option<SmolStr>,
    /// A text payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A JSON payload.
    #[serde(
        default,
        deserialize_with = "even_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub json: Option<Box<RawValue>>,
    /// A binary payload, encoded in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Metadata sent with the payload: at most 32 headers, of 8 KiB in total.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub headers: BTreeMap<SmolStr, String>,
    /// The W3C trace context of the message. Defaults to the request's `traceparent` HTTP header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$")]
    pub traceparent: Option<SmolStr>,
    /// The priority. Messages with a higher priority are delivered first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: MessagePriority,
    /// The ordering key. Messages with different keys may be delivered in any order, so several replicas can process them
    /// concurrently.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[!-~]+$", min_length = 1, max_length = 128)]
    pub key: Option<SmolStr>,
    /// The time to live in seconds, counted from when the message is due. Defaults to 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2592000)]
    pub ttl_seconds: Option<u64>,
    /// The delay before the message is due for delivery, in seconds.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(maximum = 2592000)]
    pub delay_seconds: u64,
    /// Whether the message is transient: forwarded directly over runner sessions, delivered at most once, and never written to
    /// the log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub transient: bool,
    /// Whether the sender gets a receipt when the message is delivered, is acknowledged or fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub receipts: bool,
}

/// Reads `"json": null` as the payload `null`, where serde would read it as an absent field.
pub(super) fn even_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(from).map(Some)
}

impl NewMessage {
    /// A durable message without a payload.
    pub fn to(to: Address) -> Self {
        Self {
            to,
            id: None,
            text: None,
            json: None,
            base64: None,
            headers: BTreeMap::new(),
            traceparent: None,
            priority: MessagePriority::Normal,
            key: None,
            ttl_seconds: None,
            delay_seconds: 0,
            transient: false,
            receipts: false,
        }
    }

    /// It as the hub takes it. `made_up` gives an id where it has none.
    ///
    /// # Errors
    /// As [`OutgoingMessage::check`].
    pub fn into_post(self, made_up: impl FnOnce() -> SmolStr) -> Result<OutgoingMessage, HubError> {
        let invalid = |why| HubErrorKind::Invalid.because(why);
        // Generated clients send the fields that they do not use as null.
        let has_other = self.text.is_some() || self.base64.is_some();
        let json = self.json.filter(|json| !(has_other && json.get() == "null"));
        let (form, payload) = match (self.text, json, self.base64) {
            (None, None, None) => (PayloadForm::Bytes, Bytes::new()),
            (Some(text), None, None) => (PayloadForm::Text, text.into()),
            // A line end in JSON is only ever space between its parts.
            (None, Some(json), None) => (PayloadForm::Json, json.get().replace(['\n', '\r'], " ").into()),
            (None, None, Some(encoded)) => {
                let decoded = BASE64.decode(encoded.as_bytes());
                let decoded = decoded.map_err(|_| invalid("`base64` is not valid padded Base64"))?;
                (PayloadForm::Bytes, decoded.into())
            }
            _ => {
                return Err(invalid(
                    "a message can have only one of `text`, `json` and `base64`",
                ));
            }
        };
        let seconds = |seconds: u64| u32::try_from(seconds).unwrap_or(u32::MAX);
        let post = OutgoingMessage {
            id: self.id.unwrap_or_else(made_up),
            kind: match self.to {
                Address::Reply(_) => MessageKind::Reply,
                _ => MessageKind::Message,
            },
            to: self.to,
            transient: self.transient,
            form,
            payload,
            blob: None,
            headers: self.headers,
            traceparent: self.traceparent,
            priority: self.priority,
            key: self.key,
            ttl_seconds: self.ttl_seconds.map(seconds),
            delay_seconds: seconds(self.delay_seconds),
            receipts: self.receipts,
        };
        post.check().map(|()| post)
    }
}

/// A batch of messages to send in order.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessages {
    /// The messages.
    #[schema(min_items = 1, max_items = 1000)]
    pub messages: Vec<NewMessage>,
}

/// The result of sending a batch of which at least the first message was accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedMessages {
    /// The messages that were accepted, from the start of the batch.
    pub accepted: Vec<SendAck>,
    /// The reason why the next message was rejected; null if all were accepted. Resend that message and those after it, with the
    /// same ids.
    pub refusal: Option<MessageRefusal>,
}

/// The reason why a message in a batch was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageRefusal {
    /// The error code that the message would have caused if sent alone.
    pub code: String,
    /// The problem, and what to do about it.
    pub detail: String,
}

/// A received message. At most one of `text`, `json` and `base64` holds its payload.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageView {
    /// The number that the cluster assigned to the message. Use it to acknowledge or reply.
    pub number: u64,
    /// The sender's id for the message.
    #[schema(value_type = String)]
    pub id: SmolStr,
    /// The sender, as authenticated by the cluster: a replica such as `x/1`, a key such as `x@alice`, `operator:NAME` or `cluster`.
    #[schema(value_type = String)]
    pub from: SmolStr,
    /// The address that the message was sent to.
    pub to: Address,
    /// The kind of message.
    pub kind: MessageKind,
    /// When the message was accepted.
    pub at: Timestamp,
    /// The ordering group. Messages with the same `series` must be processed in order.
    pub series: String,
    /// The number of this delivery attempt, starting at 1.
    pub attempt: u32,
    /// Whether the message may have been delivered before.
    pub duplicate: bool,
    /// Whether the message is transient. Transient messages need no acknowledgement.
    pub transient: bool,
    /// The message's priority.
    pub priority: MessagePriority,
    /// The size of the payload, in bytes. Lists and watches omit payloads larger than 64 KiB.
    pub bytes: u64,
    /// A text payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A JSON payload.
    #[serde(
        default,
        deserialize_with = "even_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub json: Option<Box<RawValue>>,
    /// A binary payload, encoded in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Metadata sent with the payload.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub headers: BTreeMap<SmolStr, String>,
    /// The W3C trace context of the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub traceparent: Option<SmolStr>,
    /// The receiving key of a message to `AGENT@KEY`. For other messages, the ordering key that the sender set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub key: Option<SmolStr>,
    /// The version of the receiving key's state. Present only when a message to `AGENT@KEY` is delivered to the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The receiving key's state, or null if it has none. Present together with `version`.
    #[serde(
        default,
        deserialize_with = "even_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub state: Option<Box<RawValue>>,
    /// The firing that a message of kind `timer` reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer: Option<TimerFiring>,
}

impl MessageView {
    /// It as a server-sent event. Its JSON is one line.
    pub fn as_event(&self) -> Bytes {
        let json = serde_json::to_string(self).unwrap_or_default();
        format!("data: {json}\n\n").into()
    }
}

impl From<&Delivery> for MessageView {
    fn from(delivery: &Delivery) -> Self {
        let (message, post) = (&delivery.message, &delivery.message.post);
        let is = |form| post.form == form && post.blob.is_none();
        let text = || String::from_utf8_lossy(&post.payload).into_owned();
        Self {
            number: message.number,
            id: post.id.clone(),
            from: message.from.clone(),
            to: post.to.clone(),
            kind: message.timer.as_ref().map_or(post.kind, |_| MessageKind::Timer),
            at: message.at,
            series: format!("{:016x}", message.series.0),
            attempt: delivery.attempts + 1,
            duplicate: delivery.deliveries > 1,
            transient: post.transient,
            priority: post.priority,
            bytes: post.payload_bytes(),
            text: is(PayloadForm::Text).then(text),
            json: is(PayloadForm::Json)
                .then(text)
                .and_then(|json| RawValue::from_string(json).ok()),
            base64: (is(PayloadForm::Bytes) && !post.payload.is_empty())
                .then(|| BASE64.encode(&post.payload)),
            headers: post.headers.clone(),
            traceparent: post.traceparent.clone(),
            key: post
                .to
                .key()
                .map(|key| key.as_str().into())
                .or_else(|| post.key.clone()),
            version: message.state.as_ref().map(|state| state.version),
            state: message.state.as_ref().and_then(|state| state.value.to_json()),
            timer: message.timer.as_deref().cloned(),
        }
    }
}

/// A request to receive messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReceiveRequest {
    /// The numbers of the messages to acknowledge before receiving.
    #[schema(max_items = 1000)]
    pub ack: Vec<u64>,
    /// The maximum number of messages to receive. Defaults to 1.
    #[schema(minimum = 1, maximum = 1000)]
    pub max: Option<u32>,
    /// The time to wait for the first message, in seconds.
    #[schema(maximum = 30)]
    pub wait_seconds: u32,
    /// The `cursor` of the last response that the caller received, or 0. Messages delivered after that response are redelivered
    /// immediately.
    pub after: Option<u64>,
}

/// A batch of received messages.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReceivedMessages {
    /// The messages, in the order in which they must be processed.
    pub messages: Vec<MessageView>,
    /// The value to pass as `after` in the next request.
    pub cursor: u64,
    /// The numbers in `ack` that the caller does not hold, because it never received them or has already acknowledged them.
    pub unknown: Vec<u64>,
}

/// A list of received messages, by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MessageNumbers {
    /// The message numbers.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
}

/// A negative acknowledgement: the receiver failed to process these messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NackRequest {
    /// The message numbers. Other messages of the same series that the receiver still holds also return to the mailbox.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
    /// The delay before redelivery, in seconds.
    #[serde(default)]
    #[schema(maximum = 2592000)]
    pub delay_seconds: u32,
    /// Whether to turn the messages into dead letters immediately, because retrying will not help.
    #[serde(default)]
    pub dead: bool,
    /// The reason for the failure, shown with the dead letter. Only the first 200 characters are stored.
    #[serde(default)]
    pub reason: String,
}

/// The result of settling messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SettledMessages {
    /// The numbers that the caller does not hold, because it never received them or has already settled them. All other messages
    /// were settled.
    pub unknown: Vec<u64>,
}

/// A list of topic subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Subscriptions {
    /// The topic patterns.
    pub topics: Vec<TopicPattern>,
}
