//! The loop of the keyed agent's replicas. A handler increments its key's count, and commits that with the acknowledgement.
//!
//! A replica receives only as many messages as it has free connections, so each handler starts as soon as its message arrives.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::json;
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::JoinSet,
};

use super::stage::{Keyed, State, connect_all};
use crate::hub::Connection;

/// The fields of a message to a key that a handler uses.
#[derive(Deserialize)]
struct Delivery {
    number: u64,
    key: String,
    version: u64,
    state: State,
    #[serde(default)]
    text: String,
    timer: Option<Firing>,
}

#[derive(Deserialize)]
pub struct Firing {
    pub name: String,
}

/// The progress of one handler.
pub enum Event {
    Started {
        at: SystemTime,
        text: String,
        timer: Option<Firing>,
    },
    Committed,
}

type Events = UnboundedSender<Result<Event>>;

/// Handles messages until it is dropped.
pub struct Handlers {
    events: UnboundedReceiver<Result<Event>>,
    _replicas: JoinSet<()>,
}

impl Handlers {
    pub async fn start(agent: &Keyed<'_>) -> Result<Self> {
        let ((sender, events), mut replicas) = (unbounded_channel(), JoinSet::new());
        for replica in &agent.replicas {
            let (receiver, connections) = (replica.connect().await?, connect_all(replica).await?);
            let sender = sender.clone();
            replicas.spawn(async move {
                if let Err(error) = serve(receiver, connections, &sender).await {
                    // Sending fails only after the measurement has ended.
                    let _ = sender.send(Err(error));
                }
            });
        }
        Ok(Self {
            events,
            _replicas: replicas,
        })
    }

    /// # Errors
    /// A call of a replica has failed.
    pub async fn next(&mut self) -> Result<Event> {
        self.events.recv().await.context("the handlers have stopped")?
    }
}

async fn serve(mut receiver: Connection, mut free: Vec<Connection>, events: &Events) -> Result<()> {
    #[derive(Deserialize)]
    struct Received {
        messages: Vec<Delivery>,
    }
    let (returns, mut returned) = unbounded_channel();
    loop {
        if free.is_empty() {
            free.extend(returned.recv().await);
        }
        free.extend(std::iter::from_fn(|| returned.try_recv().ok()));
        let request = json!({"max": free.len(), "wait_seconds": 30});
        let Received { messages } = receiver.call("receive", &request).await?;
        let Some(unused) = free.len().checked_sub(messages.len()) else {
            bail!("`receive` returned more messages than its `max`");
        };
        for (delivery, mut connection) in messages.into_iter().zip(free.split_off(unused)) {
            let (events, returns) = (events.clone(), returns.clone());
            tokio::spawn(async move {
                let handled = handle(&mut connection, delivery, &events).await;
                let _ = returns.send(connection);
                let _ = events.send(handled.map(|()| Event::Committed));
            });
        }
    }
}

async fn handle(connection: &mut Connection, mut delivery: Delivery, events: &Events) -> Result<()> {
    let _ = events.send(Ok(Event::Started {
        at: SystemTime::now(),
        text: delivery.text,
        timer: delivery.timer,
    }));
    delivery.state.count += 1;
    let commit = json!({
        "key": delivery.key, "if_version": delivery.version, "state": delivery.state, "ack": [delivery.number],
    });
    connection.commit(commit).await
}
