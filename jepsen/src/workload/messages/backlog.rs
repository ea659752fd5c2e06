//! The clients of `backlog`, the workload for faults that lose data.

use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::sleep;

use quorate_client::{AgentAction, Condition};
use quorate_model::hub::MAX_INLINE_BYTES;
use quorate_model::{AgentSpec, AgentState};

use super::inbox::Inbox;
use super::{Actor, call, message};
use crate::workload::client::{Ask, WorkloadClient};

/// Between two steps of a client.
const PAUSE: Duration = Duration::from_millis(250);

/// Keeps messages in their inboxes for long enough that a backup or a fault finds some.
const DELAY_SECONDS: u64 = 1;

/// The payload of a message that is stored as a blob.
pub fn large_payload(id: &str) -> String {
    id.to_owned() + &" ".repeat(MAX_INLINE_BYTES)
}

/// Sends small and large messages in turn. It never repeats one, because a restore makes the hub forget ids.
pub struct DelayedSender {
    series: String,
    inbox: Inbox,
    next: u64,
}

impl DelayedSender {
    pub fn new(series: String, inbox: Inbox) -> Self {
        Self {
            series,
            inbox,
            next: 0,
        }
    }

    async fn send(&mut self, client: &mut WorkloadClient) -> bool {
        self.next += 1;
        let id = format!("{}.{}", self.series, self.next);
        let mut message = message(self.inbox.address(), &id, Some(&self.series));
        message.delay_seconds = DELAY_SECONDS;
        if self.next.is_multiple_of(2) {
            message.text = Some(large_payload(&id));
        }
        let (api, ask) = (
            client.manager().api.clone(),
            Ask::new("send", &self.inbox.name, json!(id)),
        );
        call(client, ask, api.hub_send(&message, None), |accepted| {
            json!(accepted.number)
        })
        .await
        .is_some()
    }
}

#[async_trait]
impl Actor for DelayedSender {
    async fn step(&mut self, client: &mut WorkloadClient) {
        sleep(PAUSE).await;
        self.send(client).await;
    }

    async fn finish(&mut self, client: &mut WorkloadClient) -> bool {
        self.send(client).await
    }
}

/// Restarts an agent again and again, and records the epochs under which it runs.
pub struct Restarter {
    spec: AgentSpec,
    is_deployed: bool,
}

impl Restarter {
    pub fn new(name: &str, on_disconnect: &str) -> Self {
        let spec = json!({
            "name": name, "command": "sleep", "args": ["3600"], "on_disconnect": on_disconnect,
            "update": {"settle_seconds": 0},
        });
        Self {
            spec: serde_json::from_value(spec).expect("it is a spec"),
            is_deployed: false,
        }
    }

    async fn is_running(&mut self, client: &mut WorkloadClient) -> bool {
        let (api, name) = (client.manager().api.clone(), self.spec.name.as_str());
        if !self.is_deployed {
            let ask = Ask::on_all("deploy", json!(name));
            call(client, ask, api.deploy_agent(&self.spec), |_| Value::Null).await;
        }
        let epoch = async {
            let agent = api.agent(name).await;
            agent.map(|agent| (agent.state == AgentState::Running).then_some(agent.epoch))
        };
        let answer = call(client, Ask::on_all("epoch", json!(name)), epoch, |epoch| {
            json!(epoch)
        })
        .await;
        self.is_deployed = answer.is_some();
        answer.flatten().is_some()
    }
}

#[async_trait]
impl Actor for Restarter {
    async fn step(&mut self, client: &mut WorkloadClient) {
        sleep(PAUSE).await;
        if self.is_running(client).await && client.rng.random_bool(0.25) {
            let (api, name) = (client.manager().api.clone(), self.spec.name.as_str());
            let restarted = api.change_agent(name, AgentAction::Restart, Condition::Any);
            call(client, Ask::on_all("restart", json!(name)), restarted, |_| {
                Value::Null
            })
            .await;
        }
    }

    async fn finish(&mut self, client: &mut WorkloadClient) -> bool {
        self.is_running(client).await
    }
}
