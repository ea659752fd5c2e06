//! The JSON of the hub. The local API and the public API speak the same.

use std::collections::BTreeMap;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use smol_str::SmolStr;
use utoipa::ToSchema;

use super::{
    Accepted, Address, Delivery, HubError, HubErrorKind, MessageKind, MessagePriority, PayloadForm, Post,
    TopicPattern, is_default,
};
use crate::model::Millis;

/// A message to send. Its payload is one of `text`, `json` and `base64`, or none.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessage {
    /// Where it goes.
    pub to: Address,
    /// Another message of the same sender with this id is a repeat, and is not delivered. One is made up when it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[!-~]+$", min_length = 1, max_length = 128)]
    pub id: Option<SmolStr>,
    /// A payload of text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A payload of JSON.
    #[serde(
        default,
        deserialize_with = "even_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub json: Option<Box<RawValue>>,
    /// A payload of any bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// What is told beside the payload: 32 at most, of 8 KiB together.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub headers: BTreeMap<SmolStr, String>,
    /// The trace that it belongs to. When it is absent, the HTTP header of that name is taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$")]
    pub traceparent: Option<SmolStr>,
    /// Higher ones overtake lower ones.
    #[serde(default, skip_serializing_if = "is_default")]
    pub priority: MessagePriority,
    /// Messages with different keys need not stay in order, so several replicas work on them at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, pattern = "^[!-~]+$", min_length = 1, max_length = 128)]
    pub key: Option<SmolStr>,
    /// Seconds that it may wait once it is due; 7 days when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 2592000)]
    pub ttl_seconds: Option<u64>,
    /// Seconds until it is due.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schema(maximum = 2592000)]
    pub delay_seconds: u64,
    /// Whether it goes straight through the sessions, at most once and never in the log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub transient: bool,
    /// Whether the sender gets a message when this one is delivered, is acknowledged or has failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub receipts: bool,
}

/// Reads `"json": null` as the payload `null`, where serde would read it as an absent field.
fn even_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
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
    /// As [`Post::check`].
    pub fn into_post(self, made_up: impl FnOnce() -> SmolStr) -> Result<Post, HubError> {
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
                let decoded = decoded.map_err(|_| invalid("`base64` is not Base64 with padding"))?;
                (PayloadForm::Bytes, decoded.into())
            }
            _ => {
                return Err(invalid(
                    "a message has one of `text`, `json` and `base64` at most",
                ));
            }
        };
        let seconds = |seconds: u64| u32::try_from(seconds).unwrap_or(u32::MAX);
        let post = Post {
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

/// Messages to send in their order.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMessages {
    /// The messages.
    #[schema(min_items = 1, max_items = 1000)]
    pub messages: Vec<NewMessage>,
}

/// What came of several messages, of which the first one at least was accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AcceptedMessages {
    /// The first ones, which were accepted.
    pub accepted: Vec<Accepted>,
    /// Why the next one was not; null when all were. Send that one and those behind it again, with the same ids.
    pub refusal: Option<MessageRefusal>,
}

/// Why one of several messages was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageRefusal {
    /// The code that it would have been refused with alone.
    pub code: String,
    /// What is wrong, and what to do.
    pub detail: String,
}

/// A message as it is received. Its payload is one of `text`, `json` and `base64`, or none.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct MessageView {
    /// The cluster's number for it, by which it is acknowledged and answered.
    pub number: u64,
    /// Its sender's id for it.
    #[schema(value_type = String)]
    pub id: SmolStr,
    /// Who has sent it, as the cluster has checked: a replica such as `x/1`, `operator:NAME` or `cluster`.
    #[schema(value_type = String)]
    pub from: SmolStr,
    /// Where it was sent.
    pub to: Address,
    /// What it is for.
    pub kind: MessageKind,
    /// When it was accepted.
    pub at: Millis,
    /// Messages of one series are to be handled in order.
    pub series: String,
    /// Which attempt this is, from 1.
    pub attempt: u32,
    /// Whether it may have reached a receiver before.
    pub duplicate: bool,
    /// Whether it is transient. It needs no acknowledgement then.
    pub transient: bool,
    /// Its priority.
    pub priority: MessagePriority,
    /// The size of its payload. Lists and watches leave a payload out that is over 64 KiB.
    pub bytes: u64,
    /// A payload of text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// A payload of JSON.
    #[serde(
        default,
        deserialize_with = "even_null",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<serde_json::Value>)]
    pub json: Option<Box<RawValue>>,
    /// A payload of any bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// What its sender tells beside the payload.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, String>)]
    pub headers: BTreeMap<SmolStr, String>,
    /// The trace that it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub traceparent: Option<SmolStr>,
    /// Its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub key: Option<SmolStr>,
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
            kind: post.kind,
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
            key: post.key.clone(),
        }
    }
}

/// What a receiver asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReceiveRequest {
    /// The numbers of the messages that it is done with. They are acknowledged first.
    #[schema(max_items = 1000)]
    pub ack: Vec<u64>,
    /// How many messages it takes at most; 1 when absent.
    #[schema(minimum = 1, maximum = 1000)]
    pub max: Option<u32>,
    /// Seconds that it waits for the first one.
    #[schema(maximum = 30)]
    pub wait_seconds: u32,
    /// The `cursor` of the last answer that has reached it, or 0. What it was handed later is handed out again at once.
    pub after: Option<u64>,
}

/// What a receiver gets.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ReceivedMessages {
    /// The messages, in the order in which they are to be handled.
    pub messages: Vec<MessageView>,
    /// For `after` of the next call.
    pub cursor: u64,
    /// The numbers in `ack` that it does not hold: it never got them, or has acknowledged them before.
    pub unknown: Vec<u64>,
}

/// Messages that a receiver has got.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MessageNumbers {
    /// Their numbers.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
}

/// Messages whose attempt has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NackRequest {
    /// Their numbers. What the receiver still holds of their series goes back, too.
    #[schema(max_items = 1000)]
    pub numbers: Vec<u64>,
    /// Seconds until they are handed out again.
    #[serde(default)]
    #[schema(maximum = 2592000)]
    pub delay_seconds: u32,
    /// Whether no attempt will help, so that they are dead letters at once.
    #[serde(default)]
    pub dead: bool,
    /// Why, for whoever looks at the dead letter. The first 200 characters are kept.
    #[serde(default)]
    pub reason: String,
}

/// What came of settling messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SettledMessages {
    /// The numbers that the caller does not hold: it never got them, or has settled them before. The others are settled.
    pub unknown: Vec<u64>,
}

/// Topics that somebody subscribes to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Subscriptions {
    /// Their patterns.
    pub topics: Vec<TopicPattern>,
}
