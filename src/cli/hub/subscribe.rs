//! `quorate hub subscribe`: a line for each message. A watch misses what is sent while it is away, and says so. An inbox misses
//! nothing: a message is acknowledged after it is printed.

use std::{borrow::Cow, time::Duration};

use clap::Args;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::known_inbox;
use crate::{
    CliError, Context,
    client::{ClientError, Watched, originals},
    model::{
        Name,
        hub::{MessageKind, MessageView, ReceiveRequest, TopicPattern},
        text::escaped,
    },
    output::{Output, bytes, moment, print_on, word},
};

/// The messages that are taken out of an inbox at a time.
const AT_A_TIME: u64 = 100;

/// Seconds that one call waits for a message.
const WAIT_SECONDS: u32 = 20;

/// Before managers that did not answer are asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// The arguments of `quorate hub subscribe`.
#[derive(Debug, Args)]
pub struct SubscribeArgs {
    /// Topic pattern: `*` matches one dot-separated segment, and a trailing `>` matches the rest
    #[arg(required_unless_present = "inbox")]
    pub(crate) pattern: Option<TopicPattern>,
    /// Read from this inbox, which stores messages while no reader is connected. The inbox is created if needed, and is
    /// subscribed to PATTERN
    #[arg(long, value_name = "NAME")]
    pub(crate) inbox: Option<Name>,
    /// Exit after this many messages
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
}

pub(super) async fn run(context: &Context, asked: SubscribeArgs) -> Result<(), CliError> {
    let count = asked.count.unwrap_or(u64::MAX);
    match (asked.inbox, asked.pattern) {
        (Some(name), pattern) => {
            let known = known_inbox(&context.client, &name).await?;
            let mut inbox = known.clone().unwrap_or_default();
            let new = pattern.filter(|pattern| !inbox.subscribe.contains(pattern));
            inbox.subscribe.extend(new);
            if known.as_ref() != Some(&inbox) {
                context.client.put_inbox(&name, &inbox).await?;
            }
            eprintln!("-- reading inbox {name}");
            read(context, &name, count).await
        }
        (None, Some(pattern)) => watch(context, &pattern, count).await,
        (None, None) => Err(CliError::usage(
            "no topic or inbox was specified",
            "pass a topic pattern or --inbox",
        )),
    }
}

async fn watch(context: &Context, pattern: &TopicPattern, mut left: u64) -> Result<(), CliError> {
    let mut watch = context.client.hub_watch(pattern).await?;
    eprintln!("-- watching {pattern}");
    while left > 0 {
        match watch.next().await? {
            Watched::Message(message) if print(&context.output, &message)? => left -= 1,
            Watched::Message(_) => break,
            Watched::Dropped(why) => eprintln!("-- dropped: {}", escaped(&why)),
            Watched::Resumed => eprintln!(
                "-- reconnected; messages sent in the meantime were missed (use --inbox to avoid this)"
            ),
        }
    }
    Ok(())
}

async fn read(context: &Context, name: &Name, mut left: u64) -> Result<(), CliError> {
    let client = &context.client;
    let mut asked = ReceiveRequest {
        after: Some(0),
        wait_seconds: WAIT_SECONDS,
        ..ReceiveRequest::default()
    };
    while left > 0 {
        // It is 100 at most.
        asked.max = Some(left.min(AT_A_TIME) as u32);
        let received = until_answered(async || client.inbox_receive(name, &asked).await).await?;
        asked.after = Some(received.cursor);
        asked.ack.clear();
        for message in &received.messages {
            if !print(&context.output, message)? {
                left = 0;
                break;
            }
            asked.ack.push(message.number);
            left -= 1;
        }
    }
    until_answered(async || client.inbox_ack(name, &asked.ack).await).await?;
    Ok(())
}

/// Makes a call that a repeat does no harm to, for as long as it takes the managers to answer. It says once that it waits.
async fn until_answered<T>(call: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let mut told = false;
    loop {
        match call().await {
            Err(error) if error.is_passing() || matches!(error, ClientError::Unknown(_)) => {
                if !std::mem::replace(&mut told, true) {
                    eprintln!("-- waiting for the managers: {}", escaped(&error.to_string()));
                }
                sleep(PAUSE).await;
            }
            done => return done,
        }
    }
}

/// Its payload as text. Bytes are told by their size.
pub(super) fn payload(message: &MessageView) -> Cow<'_, str> {
    match (&message.text, &message.json) {
        (Some(text), _) => text.into(),
        (_, Some(json)) => json.get().into(),
        _ if message.bytes == 0 => "".into(),
        _ => format!("({})", bytes(message.bytes)).into(),
    }
}

/// It as data. JSON that can't be taken apart, because it is too deep or has too large a number, is shown as text.
pub(super) fn as_value(message: &MessageView) -> Value {
    let typed = serde_json::to_value(message).map(|typed| originals::of(&typed).unwrap_or(typed));
    typed.unwrap_or_else(|_| {
        let text = Some(payload(message).into_owned());
        json!(MessageView {
            text,
            json: None,
            ..message.clone()
        })
    })
}

/// The id of the trace that it belongs to.
pub(super) fn trace_id(message: &MessageView) -> Option<&str> {
    message.traceparent.as_deref()?.split('-').nth(1)
}

fn line(message: &MessageView) -> String {
    let mut words = vec![moment(message.at), format!("{} -> {}", message.from, message.to)];
    match message.kind {
        MessageKind::Message => {}
        // Its reply names it by this number.
        MessageKind::Request => words.push(format!("request={}", message.number)),
        other => words.push(word(&other)),
    }
    words.extend(trace_id(message).map(|id| format!("trace={id}")));
    words.extend(message.duplicate.then(|| "duplicate".to_owned()));
    escaped(&format!("{}: {}", words.join(" "), payload(message))).into_owned()
}

/// Prints a line; whether anybody still reads.
fn print(output: &Output, message: &MessageView) -> Result<bool, CliError> {
    if output.is_table() {
        print_on(format!("{}\n", line(message)).as_bytes())
    } else {
        let value = as_value(message);
        let exact = message
            .json
            .as_ref()
            .and_then(|raw| output.exact(&value, "json", raw, true));
        exact.unwrap_or_else(|| output.line(&value))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::model::{
        Timestamp,
        hub::{Address, Delivery, Message, OutgoingMessage, PayloadForm},
    };

    fn delivered_again(form: PayloadForm, payload: &'static str) -> MessageView {
        let post = OutgoingMessage {
            form,
            traceparent: Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into()),
            ..OutgoingMessage::new("1", Address::All, payload)
        };
        let first = Delivery::first(Arc::new(Message::of_cluster(7, Timestamp(0), post)));
        MessageView::from(&Delivery {
            deliveries: 2,
            ..first
        })
    }

    #[test]
    fn a_payload_makes_no_line_and_no_colour() {
        assert_eq!(
            line(&delivered_again(PayloadForm::Text, "a\nb\u{1b}[2J")),
            r"1970-01-01T00:00:00.000Z cluster -> all trace=4bf92f3577b34da6a3ce929d0e0e4736 duplicate: a\nb\u{1b}[2J"
        );
    }

    #[test]
    fn json_that_no_value_holds_is_shown_as_text() {
        assert_eq!(
            as_value(&delivered_again(PayloadForm::Json, "[1]"))["json"],
            json!([1])
        );
        assert_eq!(
            as_value(&delivered_again(PayloadForm::Json, "1e999"))["text"],
            "1e999"
        );
    }
}
