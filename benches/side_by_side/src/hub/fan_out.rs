//! One durable message of an agent to a topic, until the last of many inboxes has it.
//!
//! Each inbox has a reader that waits at one of the three managers, and acknowledges at once. The next message is sent
//! when all of them wait again.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use hyper::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{
    Options, PATIENCE, agent::Received, containers::ask, flow::PAYLOAD, report::Figures, stage::Stage,
};
use crate::{cluster::MEMBERS, quorate::QuorateClient};

const TOPIC: &str = "bench.news";

/// The text of the message after which a reader deletes its inbox.
const LAST: &str = "last";

/// Readers of one HTTP/2 connection. A manager takes 256 calls at a time on it.
const TOGETHER: usize = 112;

/// The time that readers get to make their next call.
const PAUSE: Duration = Duration::from_millis(100);

/// Messages that are measured at least, however long they take.
const FEWEST: usize = 3;

/// A reader tells when it had a message, or why it has failed. The first time that it tells is that of its subscription.
type ArrivalSender = mpsc::Sender<Result<Instant>>;

pub async fn run(stage: &Stage, options: &Options) -> Result<Figures> {
    let subscribers = options.subscribers;
    let (tell, mut told) = mpsc::channel(subscribers);
    let readers = start_readers(stage, subscribers, tell).await?;
    last_of(&mut told, subscribers).await?;
    let mut connection = stage.senders[0].connect().await?;
    let mut publish = async |text: &str| {
        sleep(PAUSE).await;
        let (message, sent) = (
            json!({ "to": format!("topic:{TOPIC}"), "text": text }),
            Instant::now(),
        );
        let accepted: Value = connection.call("send", &message).await?;
        ensure!(
            accepted["recipients"] == subscribers,
            "not every inbox has taken the message: {accepted}"
        );
        Ok(last_of(&mut told, subscribers).await? - sent)
    };
    // This one is the warm-up.
    publish(&PAYLOAD).await?;
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.len() < FEWEST || began.elapsed() < options.seconds() {
        times.push(publish(&PAYLOAD).await?);
    }
    publish(LAST).await?;
    drop(readers);
    Figures::of(None, times)
}

async fn start_readers(stage: &Stage, count: usize, tell: ArrivalSender) -> Result<JoinSet<()>> {
    let mut readers = JoinSet::new();
    for (connection, first) in (0..count).step_by(TOGETHER).enumerate() {
        let clients = stage
            .containers
            .clients(connection % MEMBERS, TOGETHER.min(count - first))
            .await?;
        for (number, client) in (first..).zip(clients) {
            let tell = tell.clone();
            readers.spawn(async move {
                let ended = read(client, &format!("hub/inboxes/reader-{number:05}"), &tell).await;
                // Where nobody listens, the measure has failed already.
                let _ = tell.send(ended).await;
            });
        }
    }
    Ok(readers)
}

/// Makes an inbox, reads it, and deletes it. Gives when it had the last message.
async fn read(mut client: QuorateClient, inbox: &str, tell: &ArrivalSender) -> Result<Instant> {
    ask::<IgnoredAny>(&mut client, Method::PUT, inbox, &json!({ "subscribe": [TOPIC] })).await?;
    tell.send(Ok(Instant::now())).await?;
    let (receive, ack, mut after) = (format!("{inbox}/receive"), format!("{inbox}/ack"), 0);
    loop {
        let asked = json!({ "wait_seconds": 30, "after": after });
        let received: Received = ask(&mut client, Method::POST, &receive, &asked).await?;
        let had = Instant::now();
        after = received.cursor;
        for message in received.messages {
            ask::<IgnoredAny>(
                &mut client,
                Method::POST,
                &ack,
                &json!({ "numbers": [message.number] }),
            )
            .await?;
            if message.text == LAST {
                ask::<IgnoredAny>(&mut client, Method::DELETE, inbox, &Value::Null).await?;
                return Ok(had);
            }
            tell.send(Ok(had)).await?;
        }
    }
}

/// The latest of the next times that are told.
async fn last_of(told: &mut mpsc::Receiver<Result<Instant>>, count: usize) -> Result<Instant> {
    let mut last = None;
    for done in 0..count {
        let next = timeout(PATIENCE, told.recv()).await.ok().flatten();
        last =
            last.max(Some(next.with_context(|| {
                format!("only {done} of {count} readers are done")
            })??));
    }
    last.context("there is no reader")
}
