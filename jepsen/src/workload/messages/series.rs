//! The sender of one series.
//!
//! A message whose outcome is unknown may be accepted after a later one. So it is repeated with its id until it is accepted.

use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;

use quorate_model::hub::Address;

use super::{Actor, call, message};
use crate::workload::client::{Ask, WorkloadClient};

/// How often a message that was accepted is sent once more, at another manager.
const REPEATED: f64 = 0.05;

pub struct Sender {
    series: String,
    to: Address,
    /// The place of the first message that is not known to be accepted.
    next: u64,
}

impl Sender {
    pub fn new(series: String, to: Address) -> Self {
        Self { series, to, next: 0 }
    }

    async fn send(&self, client: &mut WorkloadClient, place: u64) -> bool {
        let id = format!("{}.{place}", self.series);
        let (api, message) = (
            client.manager().api.clone(),
            message(self.to.clone(), &id, Some(&self.series)),
        );
        let ask = match self.to.name() {
            Some(inbox) => Ask::new("send", inbox, json!(id)),
            None => Ask::on_all("send", json!(id)),
        };
        let answered = call(client, ask, api.hub_send(&message, None), |accepted| {
            json!(accepted.number)
        });
        answered.await.is_some()
    }
}

#[async_trait]
impl Actor for Sender {
    async fn step(&mut self, client: &mut WorkloadClient) {
        if self.next > 0 && client.rng.random_bool(REPEATED) {
            let place = client.rng.random_range(0..self.next);
            self.send(&mut client.beside(1), place).await;
        } else if self.send(client, self.next).await {
            self.next += 1;
        }
    }

    async fn finish(&mut self, client: &mut WorkloadClient) -> bool {
        self.send(client, self.next).await
    }
}
