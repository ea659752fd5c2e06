//! `quorate hub send` and `request`. Each message gets an id here, so that it has one effect at however many managers it is tried.

use std::{path::PathBuf, time::Duration};

use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use data_encoding::BASE64;
use serde_json::{json, value::RawValue};
use smol_str::format_smolstr;
use tokio::time::{Instant, sleep};

use super::subscribe::{as_value, payload};
use crate::{
    CliError, Context,
    client::ClientError,
    containers::container::pair,
    model::{
        Name,
        hub::{Address, MAX_HUB_WAIT, MAX_PAYLOAD_BYTES, MessagePriority, MessageView, NewMessage, SendAck},
    },
    output::{print, print_raw},
    terminal::{
        input,
        units::{lifetime, seconds},
    },
};

/// Seconds that an id is kept. After them the same request would be another one.
const LONGEST_WAIT: u64 = 3600;

/// How long one call waits. A reply is kept for 30 seconds, and a manager that hangs must be given up within them.
const ROUND: Duration = Duration::from_secs(15);

/// Between two calls for the same reply.
const PAUSE: Duration = Duration::from_millis(100);

/// A message.
#[derive(Debug, Args)]
pub(crate) struct Message {
    /// Destination: AGENT, AGENT/2 (one replica), topic:TOPIC, container:NAME, inbox:NAME, all (every agent), or
    /// reply:NUMBER (a reply to that request)
    pub(crate) to: Address,
    /// Payload text; without a payload or --file, the message is empty
    #[arg(allow_negative_numbers = true)]
    payload: Option<String>,
    /// Read the payload from a file; `-` reads standard input. Data that is not text is sent as binary
    #[arg(short, long, conflicts_with = "payload")]
    file: Option<PathBuf>,
    /// Validate the payload and send it as JSON
    #[arg(long)]
    json: bool,
    /// Message ID for deduplication: a later message with the same ID is not delivered [default: a random ID]
    #[arg(long)]
    id: Option<String>,
    /// Add a header to the message (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// Delivery priority; messages with a higher priority are delivered first
    #[arg(long, default_value = "normal", value_parser = priority())]
    priority: MessagePriority,
    /// Ordering key; messages with different keys may be delivered out of order, so several replicas can process them at once
    #[arg(long)]
    key: Option<String>,
    /// Time after which the message expires, counted from the end of --delay [default: 7d; for a request, the --wait time]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    ttl: Option<u64>,
    /// Delay delivery by this long, such as 30s
    #[arg(long, value_name = "TIME", value_parser = seconds, conflicts_with = "transient")]
    delay: Option<u64>,
    /// Deliver directly to running agents, at most once, without storing the message
    #[arg(long)]
    transient: bool,
    /// W3C Trace Context `traceparent` value of the trace that the message belongs to
    #[arg(long, value_name = "TRACE")]
    traceparent: Option<String>,
}

/// `quorate hub send`.
#[derive(Debug, Args)]
pub struct Send {
    #[command(flatten)]
    pub(crate) message: Message,
    /// Inbox that receives the receipts or, for a reply, the inbox that received the request
    #[arg(long, value_name = "NAME")]
    pub(crate) inbox: Option<Name>,
    /// Send a receipt to --inbox when the message is delivered, is acknowledged or fails
    #[arg(long, requires = "inbox")]
    receipts: bool,
}

/// `quorate hub request`.
#[derive(Debug, Args)]
pub struct Request {
    #[command(flatten)]
    pub(crate) message: Message,
    /// Time to wait for the reply: at most 1h, or 1m for a transient request
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = lifetime)]
    wait: u64,
}

fn priority() -> impl TypedValueParser<Value = MessagePriority> {
    PossibleValuesParser::new(["low", "normal", "high", "critical"])
        .try_map(|word| serde_json::from_value(json!(word)))
}

impl Message {
    fn read(self) -> Result<NewMessage, CliError> {
        let made_up = || format_smolstr!("{:032x}", rand::random::<u128>());
        let mut message = NewMessage {
            id: Some(self.id.map_or_else(made_up, Into::into)),
            headers: self
                .header
                .into_iter()
                .map(|(name, value)| (name.into(), value))
                .collect(),
            traceparent: self.traceparent.map(Into::into),
            priority: self.priority,
            key: self.key.map(Into::into),
            ttl_seconds: self.ttl,
            delay_seconds: self.delay.unwrap_or_default(),
            transient: self.transient,
            ..NewMessage::to(self.to)
        };
        let payload = match &self.file {
            Some(path) => Some(input::bytes(path, MAX_PAYLOAD_BYTES as u64 + 1)?),
            None => self.payload.map(String::into_bytes),
        };
        if payload.is_some() || self.json {
            carry(&mut message, payload.unwrap_or_default(), self.json)?;
        }
        Ok(message)
    }
}

/// Gives a message its payload.
fn carry(message: &mut NewMessage, payload: Vec<u8>, is_json: bool) -> Result<(), CliError> {
    if payload.len() > MAX_PAYLOAD_BYTES {
        return Err(CliError::usage(
            "the payload exceeds the limit of 8 MiB",
            "store the data elsewhere and send a reference to it",
        ));
    }
    if is_json {
        let json = serde_json::from_slice::<Box<RawValue>>(&payload);
        let wrong = |why| {
            CliError::usage(
                format!("the payload is not valid JSON: {why}"),
                "fix the payload, or omit --json",
            )
        };
        message.json = Some(json.map_err(wrong)?);
        return Ok(());
    }
    // Text that has much to escape would be larger on its way than any body may be.
    let fits = |text: &&str| json!(text).to_string().len() <= BASE64.encode_len(MAX_PAYLOAD_BYTES);
    match str::from_utf8(&payload).ok().filter(fits) {
        Some(text) => message.text = Some(text.to_owned()),
        None => message.base64 = Some(BASE64.encode(&payload)),
    }
    Ok(())
}

/// Adds advice on how to retry if the outcome of a message is unknown.
fn failure(mut error: ClientError, message: &NewMessage) -> CliError {
    let next = match (&message.id, error.code()) {
        (_, Some("forbidden")) if matches!(message.to, Address::Topic(_)) => Some(
            "use a token with the operator role, and a topic that does not start with `cluster`".to_owned(),
        ),
        _ if error.had_no_effect() => None,
        (_, Some("request_failed")) => None,
        (Some(id), Some("no_reply")) if !message.transient => Some(format!(
            "if a receiver has taken the request, or --ttl is longer than --wait, retry with `--id {id}` to keep waiting; \
             otherwise the request has expired and is listed by `quorate hub dead-letters ls`"
        )),
        (Some(id), _) if !message.transient => Some(format!(
            "retry with `--id {id}`, so that the message is not duplicated"
        )),
        _ => Some("a transient message that is sent again may arrive twice".to_owned()),
    };
    // The API's detail has the same advice, but names the API's fields instead of the flags.
    if let ClientError::Refused(problem) = &mut error
        && problem.code == "no_reply"
    {
        problem.detail = "no reply arrived in time, but the request may still be handled".into();
    }
    CliError::from(error).advised(next)
}

fn sentence(accepted: &SendAck) -> String {
    let SendAck {
        number,
        recipients,
        refused,
        ..
    } = accepted;
    let when = if accepted.repeated {
        "was already accepted"
    } else {
        "accepted"
    };
    let whom = match recipients {
        0 => ", but it has no recipients".to_owned(),
        1 => " for 1 mailbox".to_owned(),
        _ => format!(" for {recipients} mailboxes"),
    };
    let full = if *refused > 0 {
        format!("; mailboxes that were full: {refused}")
    } else {
        String::new()
    };
    format!("message {number} {when}{whom}{full}")
}

pub(super) async fn send(context: &Context, asked: Send) -> Result<(), CliError> {
    let message = NewMessage {
        receipts: asked.receipts,
        ..asked.message.read()?
    };
    let sent = context.client.hub_send(&message, asked.inbox.as_ref()).await;
    let accepted = sent.map_err(|error| failure(error, &message))?;
    context.output.print_result(&sentence(&accepted), &accepted)
}

/// Makes a durable request again and again, at whichever manager answers. It goes on waiting for the same reply.
async fn reply_to(context: &Context, message: &NewMessage, wait: u64) -> Result<MessageView, ClientError> {
    let deadline = Instant::now() + Duration::from_secs(wait);
    let left = || deadline.saturating_duration_since(Instant::now());
    if message.transient {
        return context
            .client
            .hub_request(message, left().min(MAX_HUB_WAIT))
            .await;
    }
    let mut may_be_accepted = false;
    loop {
        let error = match context.client.hub_request(message, left().min(ROUND)).await {
            Ok(reply) => return Ok(reply),
            Err(error) if may_be_accepted && error.is_passing() => ClientError::Unknown(error.to_string()),
            Err(error) => error,
        };
        may_be_accepted = error.code() == Some("no_reply") || matches!(error, ClientError::Unknown(_));
        if !may_be_accepted || left() <= PAUSE {
            return Err(error);
        }
        sleep(PAUSE).await;
    }
}

pub(super) async fn request(context: &Context, asked: Request) -> Result<(), CliError> {
    if asked.wait > LONGEST_WAIT {
        return Err(CliError::usage(
            "a request can wait for an hour at most, because its ID is only retained that long",
            "use a shorter --wait, or use `quorate hub send` and have the receiver respond to an inbox",
        ));
    }
    let mut message = asked.message.read()?;
    message.ttl_seconds.get_or_insert(asked.wait);
    let replied = reply_to(context, &message, asked.wait).await;
    let reply = replied.map_err(|error| failure(error, &message))?;
    if !context.output.is_table() {
        let (output, value) = (&context.output, as_value(&reply));
        let exact = reply
            .json
            .as_ref()
            .and_then(|raw| output.exact(&value, "json", raw, false));
        return exact.map_or_else(|| output.value(&value), |printed| printed.map(drop));
    }
    match (&reply.base64, payload(&reply)) {
        (Some(encoded), _) => print_raw(&BASE64.decode(encoded.as_bytes()).unwrap_or_default()),
        (None, text) => {
            print_raw(text.as_bytes())?;
            print(if text.ends_with('\n') { b"" } else { b"\n" })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_travels_as_what_it_is() {
        let forms = |payload: &[u8], is_json| {
            let mut message = NewMessage::to(Address::All);
            let carried = carry(&mut message, payload.to_vec(), is_json).ok();
            carried.map(|()| {
                [
                    message.text.is_some(),
                    message.json.is_some(),
                    message.base64.is_some(),
                ]
            })
        };
        assert_eq!(forms(b"{", false), Some([true, false, false]));
        assert_eq!(forms(b"{}\n", true), Some([false, true, false]));
        assert_eq!(forms(b"\xff", false), Some([false, false, true]));
        assert_eq!(forms(&vec![0; 2 << 20], false), Some([false, false, true]));
        assert_eq!(forms(b"{", true), None);
        assert_eq!(forms(&vec![b'a'; MAX_PAYLOAD_BYTES + 1], false), None);
    }
}
