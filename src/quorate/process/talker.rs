//! `quorate example-agent --send` and `--receive`: agents that talk through the hub, and tell what they did.
//!
//! The sender sends the numbers from 1 on, and says `accepted N` once all up to N are. The receiver says `got N` of each one, or `again N`
//! where it is marked as a duplicate. It refuses each thousandth one whenever that comes, so those end as dead letters.

use std::{io, path::Path, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::as_agent::{AGAIN, Evidence, active, call};
use crate::model::hub::{AcceptedMessages, Address, ReceivedMessages, SettledMessages};

/// Messages in one call.
const BATCH: u64 = 100;

/// Makes a call of the hub until it works. Each one may be repeated.
async fn hub<T: DeserializeOwned>(verb: &str, body: &impl Serialize) -> io::Result<T> {
    let (request, body) = (format!("POST /v1/hub/{verb}"), serde_json::to_vec(body)?);
    loop {
        match call(&request, &body).await {
            Ok((200, answer)) => return Ok(serde_json::from_str(&answer)?),
            Ok((400..=404, problem)) => return Err(io::Error::other(problem)),
            // A full mailbox, or a manager or the runner that is away.
            _ => sleep(AGAIN).await,
        }
    }
}

/// Sends some numbers once in `every`, until `shutdown`. Each is its own id, so a later process repeats them without effect.
pub(super) async fn send(
    to: &Address,
    every: Duration,
    evidence: Option<&Path>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let Some(epoch) = shutdown.run_until_cancelled(active()).await else {
        return Ok(());
    };
    let (mut evidence, mut accepted) = (Evidence::open(evidence, epoch)?, 0);
    while !shutdown.is_cancelled() {
        let numbers = accepted + 1..=accepted + BATCH;
        let messages: Vec<_> = numbers
            .map(|n| json!({"to": to, "id": n.to_string(), "json": n}))
            .collect();
        let answer: AcceptedMessages = hub("batch", &json!({"messages": messages})).await?;
        accepted += answer.accepted.len() as u64;
        evidence.tell([("accepted", accepted)])?;
        shutdown.run_until_cancelled(sleep(every)).await;
    }
    Ok(())
}

/// Receives until `shutdown`. It leaves at once, with whatever it has not acknowledged.
pub(super) async fn receive(evidence: Option<&Path>, shutdown: CancellationToken) -> io::Result<()> {
    let receiving = async {
        let (mut evidence, mut done) = (Evidence::open(evidence, active().await)?, Vec::new());
        loop {
            let asked = json!({"ack": std::mem::take(&mut done), "max": BATCH, "wait_seconds": 30});
            let (received, mut told) = (hub::<ReceivedMessages>("receive", &asked).await?, Vec::new());
            let mut refused = None;
            for message in &received.messages {
                let n: u64 = message.id.parse().unwrap_or(1);
                told.push((if message.duplicate { "again" } else { "got" }, n));
                if n.is_multiple_of(1000) {
                    // The rest goes back with it.
                    refused = Some(message.number);
                    break;
                }
                done.push(message.number);
            }
            evidence.tell(told)?;
            if let Some(number) = refused {
                let _: SettledMessages = hub(
                    "nack",
                    &json!({"numbers": [number], "reason": "every thousandth message is rejected"}),
                )
                .await?;
            }
        }
    };
    shutdown.run_until_cancelled(receiving).await.unwrap_or(Ok(()))
}
