//! The reader of one inbox, with the bad habits of real ones.
//!
//! It drops answers, refuses messages with and without a delay, and lets deadlines pass. It keeps the order: behind a message
//! that it does not acknowledge, it leaves the rest of that series alone.

use std::collections::BTreeSet;

use async_trait::async_trait;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;

use quorate_model::hub::{MessageView, NackRequest};

use super::inbox::{Inbox, id_of};
use super::{Actor, call};
use crate::checker::mailbox::Refusal;
use crate::workload::client::{Ask, WorkloadClient};

/// How often it acts as if an answer had not come.
const DROPPED: f64 = 0.1;

/// How often it acknowledges by a call of its own, and not with the next `receive`.
const ACKED_AT_ONCE: f64 = 0.2;

/// Of so many messages of a series one is poison, which is refused each time, and one is refused for good.
const ROUND: u64 = 25;
const POISON: u64 = 4;
const REJECTED: u64 = 15;

/// How badly a reader behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Manners {
    /// It takes each message sooner or later.
    Fickle,
    /// It lets some die.
    Deadly,
}

enum Handling {
    Ack,
    Nack {
        delay: u32,
        dead: bool,
    },
    /// It says nothing until the deadline has passed.
    Forget,
}

pub struct Reader {
    inbox: Inbox,
    manners: Manners,
    cursor: u64,
    /// What it acknowledges with each call until one is answered.
    done: Vec<(u64, String)>,
}

impl Reader {
    pub fn new(inbox: Inbox, manners: Manners) -> Self {
        Self {
            inbox,
            manners,
            cursor: 0,
            done: Vec::new(),
        }
    }

    fn handling(&self, message: &MessageView, rng: &mut StdRng) -> Handling {
        let place = message
            .id
            .rsplit('.')
            .next()
            .and_then(|place| place.parse::<u64>().ok());
        let place = place.filter(|_| self.manners == Manners::Deadly);
        match (place.map(|place| place % ROUND), rng.random_range(0..200)) {
            (Some(REJECTED), _) => Handling::Nack { delay: 0, dead: true },
            (Some(POISON), _) | (_, 0..8) => Handling::Nack {
                delay: 0,
                dead: false,
            },
            (_, 8..10) => Handling::Nack {
                delay: 1,
                dead: false,
            },
            (_, 10) => Handling::Forget,
            _ => Handling::Ack,
        }
    }

    async fn nack(&self, client: &mut WorkloadClient, message: &MessageView, delay: u32, dead: bool) {
        let asked = NackRequest {
            numbers: vec![message.number],
            delay_seconds: delay,
            dead,
            reason: "the reader refuses it".to_owned(),
        };
        let (api, name) = (client.manager().api.clone(), &self.inbox.name);
        let refusal = json!(Refusal {
            id: id_of(message),
            delay,
            dead
        });
        let ask = Ask::new("nack", name, refusal.clone());
        call(client, ask, api.inbox_nack(name, &asked), |_| refusal).await;
    }
}

#[async_trait]
impl Actor for Reader {
    async fn step(&mut self, client: &mut WorkloadClient) {
        let Some(answer) = self.inbox.receive(client, &self.done, self.cursor, 1).await else {
            return;
        };
        self.done.clear();
        if client.rng.random_bool(DROPPED) {
            return client.turn_to_next();
        }
        self.cursor = answer.cursor;
        let mut left_alone = BTreeSet::new();
        for message in &answer.messages {
            if left_alone.contains(&message.series) {
                continue;
            }
            match self.handling(message, &mut client.rng) {
                Handling::Ack => {
                    self.done.push((message.number, id_of(message)));
                    continue;
                }
                // That gives back those before it, too, whose acknowledgement then comes late.
                Handling::Nack { delay, dead } => self.nack(client, message, delay, dead).await,
                Handling::Forget => {}
            }
            left_alone.insert(&message.series);
        }
        if !self.done.is_empty()
            && client.rng.random_bool(ACKED_AT_ONCE)
            && self.inbox.ack(client, &self.done).await
        {
            self.done.clear();
        }
    }

    async fn finish(&mut self, client: &mut WorkloadClient) -> bool {
        // From the cursor 0 on, so that what it has forgotten comes at once.
        while let Some(answer) = self.inbox.receive(client, &self.done, 0, 0).await {
            self.done = answer
                .messages
                .iter()
                .map(|one| (one.number, id_of(one)))
                .collect();
            if self.done.is_empty() {
                return self.inbox.is_empty(client).await;
            }
        }
        false
    }
}
