//! Those who ask, and those who answer. Both repeat themselves on purpose.

use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;

use quorate_model::hub::{Address, MessageView, NewMessage};

use super::inbox::{Inbox, id_of};
use super::{Actor, call, message};
use crate::workload::client::{Ask, WorkloadClient};

/// How long one call waits for the reply.
const WAIT: Duration = Duration::from_secs(1);

/// A request outlives every fault, and every jump of the clocks.
const TTL_SECONDS: u64 = 24 * 3600;

/// How often one id is asked at most. Its reply may be gone by then.
const TRIES: u32 = 5;

/// How often a request that has its answer is made again, and how often a request gets a second reply.
const REPEATED: f64 = 0.2;

/// How often a responder passes over a request, which then comes again.
const PASSED_OVER: f64 = 0.1;

pub struct Requester {
    series: String,
    inbox: Inbox,
    place: u64,
    tries: u32,
}

impl Requester {
    pub fn new(series: String, inbox: Inbox) -> Self {
        Self {
            series,
            inbox,
            place: 0,
            tries: 0,
        }
    }
}

#[async_trait]
impl Actor for Requester {
    async fn step(&mut self, client: &mut WorkloadClient) {
        let id = format!("{}.{}", self.series, self.place);
        let request = NewMessage {
            ttl_seconds: Some(TTL_SECONDS),
            ..message(self.inbox.address(), &id, Some(&self.series))
        };
        let (api, ask) = (
            client.manager().api.clone(),
            Ask::new("request", &self.inbox.name, json!(id)),
        );
        let reply = call(client, ask, api.hub_request(&request, WAIT), |reply| {
            json!(id_of(reply))
        })
        .await;
        self.tries += 1;
        if self.tries == TRIES || reply.is_some() && !client.rng.random_bool(REPEATED) {
            (self.place, self.tries) = (self.place + 1, 0);
        } else if reply.is_some() {
            client.turn_to_next();
        }
    }

    /// A request that is undecided may stay so: nothing is counted of it.
    async fn finish(&mut self, _: &mut WorkloadClient) -> bool {
        true
    }
}

/// It keeps no cursor, so each `receive` brings again what it has not answered.
pub struct Responder {
    inbox: Inbox,
    replies: u64,
}

impl Responder {
    pub fn new(inbox: Inbox) -> Self {
        Self { inbox, replies: 0 }
    }

    /// Each reply has an id and words of its own, so only the hub keeps a request from getting two.
    async fn reply(&mut self, client: &mut WorkloadClient, request: &MessageView) {
        self.replies += 1;
        let (name, id) = (&self.inbox.name, format!("{}#{}", id_of(request), self.replies));
        let (api, reply) = (
            client.manager().api.clone(),
            message(Address::Reply(request.number), &id, None),
        );
        let ask = Ask::new("reply", name, json!(id));
        call(client, ask, api.hub_send(&reply, Some(name)), |_| json!(id)).await;
    }
}

#[async_trait]
impl Actor for Responder {
    async fn step(&mut self, client: &mut WorkloadClient) {
        let answer = self.inbox.receive(client, &[], 0, 1).await;
        for request in answer.map(|answer| answer.messages).unwrap_or_default() {
            if client.rng.random_bool(PASSED_OVER) {
                continue;
            }
            self.reply(client, &request).await;
            if client.rng.random_bool(REPEATED) {
                self.reply(client, &request).await;
            }
        }
    }

    async fn finish(&mut self, client: &mut WorkloadClient) -> bool {
        let Some(answer) = self.inbox.receive(client, &[], 0, 0).await else {
            return false;
        };
        for request in &answer.messages {
            self.reply(client, request).await;
        }
        self.inbox.is_empty(client).await
    }
}
