//! The client of the agent that stores durable messages.
//!
//! The agent's acknowledgements are observed at the hub: when its mailbox is empty, every accepted message has been acknowledged.

use std::time::Duration;

use quorate_client::{Client, ClientError, Page};
use quorate_model::Name;
use quorate_model::hub::{Address, NewMessage};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::PATIENCE;
use super::visitor::{BETWEEN_WRITES, Visitor};
use crate::history::{Notes, OpKind};
use crate::workload::attempt::Outcome;
use crate::workload::client::Ask;

/// The messages between two checks of the mailbox.
const BATCH: u64 = 10;

const POLL: Duration = Duration::from_millis(50);

/// Waits until no message is waiting, held or dead.
async fn await_empty(api: &Client, agent: &Name) -> Result<Outcome, ClientError> {
    let began = Instant::now();
    loop {
        let mailboxes = api.mailboxes(Some(agent), &Page::default()).await?.items;
        let left: u64 = mailboxes.iter().map(|one| one.waiting + one.dead_letters).sum();
        if left == 0 {
            return Ok(Outcome::ok(None, Notes::default()));
        }
        if began.elapsed() > PATIENCE {
            return Ok(Outcome::not_yet(format!("{left} messages are not acknowledged")));
        }
        sleep(POLL).await;
    }
}

impl Visitor<'_> {
    fn name(&self) -> Name {
        self.agent.parse().expect("the agents' names are valid")
    }

    /// Sends the rows after `last`, and returns whether the agent has acknowledged them all.
    pub(super) async fn send_batch(&mut self, last: &mut u64) -> bool {
        for _ in 0..BATCH {
            tokio::join!(self.ctx.pace.turn(), sleep(BETWEEN_WRITES));
            // A message with an unknown outcome is sent again with its id, so that the checker knows that it was accepted.
            if !self.send(*last + 1).await {
                return false;
            }
            *last += 1;
        }
        self.drain().await
    }

    async fn send(&mut self, row: u64) -> bool {
        let api = self.client.manager().api.clone();
        let message = NewMessage {
            id: Some(row.to_string().into()),
            text: Some(row.to_string()),
            ..NewMessage::to(Address::Agent(self.name()))
        };
        let sent = async {
            match api.hub_send(&message, None).await {
                Ok(_) => Outcome::ok(None, Notes::default()),
                Err(error) => Outcome::of_write(&error),
            }
        };
        self.record("send", json!(row), sent).await
    }

    /// Returns whether the mailbox has become empty.
    pub(super) async fn drain(&mut self) -> bool {
        let (api, name) = (self.client.manager().api.clone(), self.name());
        let drained = async {
            let result = await_empty(&api, &name).await;
            result.unwrap_or_else(|error| Outcome::of_read(&error))
        };
        self.record("drain", Value::Null, drained).await
    }

    /// Records a call to a manager, and turns to the next one if it fails.
    async fn record(&mut self, f: &str, value: Value, call: impl Future<Output = Outcome>) -> bool {
        let is_ok = self.client.call(Ask::new(f, self.agent, value), call).await.kind == OpKind::Ok;
        if !is_ok {
            self.client.turn_to_next();
        }
        is_ok
    }
}
