//! The round trip of a request from one container to the other, one at a time.

use anyhow::{Context, Result};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::time::Instant;

use super::{
    Options,
    agent::{Connection, Message, RECEIVER},
    flow::PAYLOAD,
    report::Figures,
    stage::Stage,
};

/// The text of the request after which the receiver makes no more calls.
const LAST: &str = "last";

pub async fn run(stage: &Stage, transient: bool, options: &Options) -> Result<Figures> {
    let (asking, answering) = (stage.senders[0].connect().await?, stage.receiver.connect().await?);
    let (figures, ()) = tokio::try_join!(ask(asking, transient, options), answer(answering))?;
    Ok(figures)
}

async fn ask(mut connection: Connection, transient: bool, options: &Options) -> Result<Figures> {
    let mut round_trip = async |text: &str| {
        let (request, sent) = (
            json!({ "to": RECEIVER, "text": text, "transient": transient }),
            Instant::now(),
        );
        let reply: Message = connection.call("request", &request).await?;
        (reply.text == text)
            .then(|| sent.elapsed())
            .context("a reply has another payload than was sent")
    };
    let began = Instant::now();
    while began.elapsed() < options.warmup() {
        round_trip(&PAYLOAD).await?;
    }
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.is_empty() || began.elapsed() < options.seconds() {
        times.push(round_trip(&PAYLOAD).await?);
    }
    let per_second = times.len() as f64 / began.elapsed().as_secs_f64();
    round_trip(LAST).await?;
    Figures::of(Some(per_second), times)
}

/// Replies to each request with its own text. The reply acknowledges it.
async fn answer(mut connection: Connection) -> Result<()> {
    loop {
        for Message { number, text, .. } in connection.receive(&[]).await? {
            let reply = json!({ "to": format!("reply:{number}"), "text": text });
            connection.call::<IgnoredAny>("send", &reply).await?;
            if text == LAST {
                return Ok(());
            }
        }
    }
}
