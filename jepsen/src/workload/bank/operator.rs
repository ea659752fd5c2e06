//! Changes the bank's agent in rounds: it moves a replica, sets the maximum number of replicas, and holds back the orders until all
//! replicas sleep.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_client::types::{MigrateRequest, ReplicaView};
use quorate_client::{AgentAction, Client, ClientError, Condition, Page};
use quorate_model::{AgentState, ContainerState, MigrationStep};
use rand::RngExt;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::write;
use crate::history::OpKind;
use crate::teller::AGENT;
use crate::workload::client::{Ask, WorkloadClient};

const POLL_EVERY: Duration = Duration::from_millis(250);

/// The longest wait for one change. Faults may prevent it, and the next round tries it again.
const PATIENCE: Duration = Duration::from_secs(12);

const BETWEEN_ROUNDS: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Migrate,
    Scale,
    Sleep,
    Wake,
}

const ROUND: [(Change, &str); 4] = [
    (Change::Migrate, "migrate"),
    (Change::Scale, "scale"),
    (Change::Sleep, "sleep"),
    (Change::Wake, "wake"),
];

pub(super) struct Operator<'a> {
    client: WorkloadClient,
    is_closed: &'a AtomicBool,
    /// The changes that have not succeeded yet.
    missing: Vec<Change>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(client: WorkloadClient, is_closed: &'a AtomicBool) -> Self {
        Self {
            client,
            is_closed,
            missing: ROUND.map(|(change, _)| change).into(),
        }
    }

    /// Returns once `stop` has fired and each change has succeeded.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        while !self.missing.is_empty() {
            self.round(true).await;
            stop.run_until_cancelled(sleep(BETWEEN_ROUNDS)).await;
        }
        let rounds = async {
            loop {
                self.round(false).await;
                sleep(BETWEEN_ROUNDS).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    async fn round(&mut self, only_missing: bool) {
        let mut is_asleep = false;
        for (change, name) in ROUND {
            let is_wanted = match change {
                Change::Wake => is_asleep,
                Change::Sleep if self.missing.contains(&Change::Wake) => true,
                _ => !only_missing || self.missing.contains(&change),
            };
            if !is_wanted {
                continue;
            }
            self.is_closed.store(change == Change::Sleep, Ordering::Relaxed);
            let has_succeeded = self.make(change, name).await;
            self.is_closed.store(false, Ordering::Relaxed);
            is_asleep = has_succeeded && change == Change::Sleep;
            self.missing.retain(|other| !has_succeeded || *other != change);
        }
    }

    /// Tries a change through one manager after the other, and records all attempts as one operation.
    async fn make(&mut self, change: Change, name: &str) -> bool {
        let mut caller = self.client.beside(0);
        self.client.turn_to_next();
        let attempts = async {
            loop {
                let (api, choice) = (caller.manager().api.clone(), caller.rng.random());
                match attempt(&api, change, choice).await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(_) => caller.turn_to_next(),
                }
                sleep(POLL_EVERY).await;
            }
        };
        let answer = async {
            let late = |_| ClientError::Unknown(format!("it did not succeed within {PATIENCE:?}"));
            timeout(PATIENCE, attempts).await.map_err(late)
        };
        let outcome = write(&mut self.client, Ask::on_all(name, Value::Null), answer).await;
        outcome.kind == OpKind::Ok
    }
}

fn is_running(replica: &ReplicaView) -> bool {
    replica.state == AgentState::Running
}

/// Returns whether the change has happened. `choice` is a random number.
async fn attempt(api: &Client, change: Change, choice: u32) -> Result<bool, ClientError> {
    match change {
        Change::Migrate => migrate(api, choice as usize).await,
        Change::Scale => {
            let current = api.agent(AGENT).await?.spec.replicas;
            // Another number from 2 to 4.
            let scale = AgentAction::Scale(2 + (current + 2 + choice % 2) % 3);
            api.change_agent(AGENT, scale, Condition::Any).await.map(|_| true)
        }
        Change::Sleep => Ok(api.agent(AGENT).await?.replicas.iter().all(|one| one.sleeping)),
        Change::Wake => Ok(api.agent(AGENT).await?.replicas.iter().any(is_running)),
    }
}

/// Moves a running replica to a random other container, which may be one of an engine, and follows the migration to its end.
async fn migrate(api: &Client, choice: usize) -> Result<bool, ClientError> {
    let Some(replica) = api.agent(AGENT).await?.replicas.into_iter().find(is_running) else {
        return Ok(false);
    };
    let mut targets = api.containers(&Page::default()).await?.items;
    targets.retain(|one| one.state == ContainerState::Ready && Some(one.id) != replica.container);
    let request = MigrateRequest {
        replica: Some(replica.ordinal),
        to: choice
            .checked_rem(targets.len())
            .map(|at| targets[at].name.clone()),
    };
    let id = api.migrate(AGENT, &request).await?.id.to_string();
    loop {
        sleep(POLL_EVERY).await;
        let step = api.migration(&id).await?.step;
        if step.is_terminal() {
            return Ok(step == MigrationStep::Done);
        }
    }
}
