//! A thousand keys transfer random amounts by message, while their agent is scaled and moved. See [`teller`](crate::teller).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use quorate::client::types::MigrateRequest;
use quorate::client::{AgentAction, Client, ClientError, Condition, KeyFilter, Page};
use quorate::model::hub::{Address, NewMessage, StateOwner};
use rand::Rng;
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use tokio::time::sleep;

use super::attempt::Outcome;
use super::client::{Ask, LastRead, Step, WorkloadClient, drive, read_at_the_end};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes};
use crate::teller::{ACCOUNTS, AGENT, account};

pub const NAME: &str = "bank";

const CLIENTS: usize = 4;

/// An order causes about four commits, so the tellers would fall behind clients that never pause.
const PAUSE: Duration = Duration::from_millis(100);

/// The workload.
#[derive(Debug, Default)]
pub struct Bank {
    steps: AtomicU64,
}

struct Customer<'a>(&'a Bank, &'a WorkloadContext);

async fn write<T>(
    client: &mut WorkloadClient,
    ask: Ask<'_>,
    answer: impl Future<Output = Result<T, ClientError>>,
) -> Outcome {
    let answer = async {
        answer.await.map_or_else(
            |error| Outcome::of_write(&error),
            |_| Outcome::ok(None, Notes::default()),
        )
    };
    client.call(ask, answer).await
}

fn invalid(error: impl ToString) -> ClientError {
    ClientError::Setup(error.to_string())
}

impl Customer<'_> {
    async fn deploy(&self, api: &Client) -> Result<(), ClientError> {
        let spec = json!({
            "name": AGENT, "command": self.1.agent_files.program, "args": ["teller"], "keyed": true, "replicas": 3,
            "local_api": "loopback", "stop_grace_seconds": 1, "mailbox": {"ack_seconds": 5, "max_attempts": 1000},
        });
        api.deploy_agent(&serde_json::from_value(spec).map_err(invalid)?)
            .await
            .map(drop)
    }
}

async fn order(api: &Client, key: &str, id: &str) -> Result<(), ClientError> {
    let to: Address = format!("{AGENT}@{key}").parse().map_err(invalid)?;
    let message = NewMessage {
        id: Some(id.into()),
        ..NewMessage::to(to)
    };
    api.hub_send(&message, None).await.map(drop)
}

#[async_trait]
impl Step for Customer<'_> {
    async fn step(&self, client: &mut WorkloadClient) {
        sleep(PAUSE).await;
        let (api, step) = (
            client.manager().api.clone(),
            self.0.steps.fetch_add(1, Ordering::Relaxed),
        );
        let outcome = match step % 60 {
            20 => {
                let scale = AgentAction::Scale(client.rng.random_range(2..=4));
                write(
                    client,
                    Ask::on_all("scale", Value::Null),
                    api.change_agent(AGENT, scale, Condition::Any),
                )
                .await
            }
            50 => {
                let request = MigrateRequest {
                    replica: Some(1),
                    to: None,
                };
                write(
                    client,
                    Ask::on_all("migrate", Value::Null),
                    api.migrate(AGENT, &request),
                )
                .await
            }
            _ => {
                let (key, id) = (
                    account(client.rng.random_range(0..ACCOUNTS)),
                    format!("order-{step}"),
                );
                write(client, Ask::new("order", &key, json!(id)), order(&api, &key, &id)).await
            }
        };
        if outcome.error.as_deref() == Some("not_found") {
            write(client, Ask::on_all("deploy", Value::Null), self.deploy(&api)).await;
        }
    }
}

/// Reads all accounts, once no message or timer is left.
#[derive(Default)]
struct Audit {
    /// The states are read through one manager. The others only have to list the same versions.
    accounts: OnceCell<Value>,
}

impl Audit {
    async fn read_through(&self, api: &Client) -> Result<Outcome, ClientError> {
        let page = Page {
            limit: Some(ACCOUNTS as usize),
            ..Page::default()
        };
        let keys = api.keys(AGENT, &KeyFilter::default(), &page).await?.items;
        let busy = keys
            .iter()
            .filter(|key| key.waiting > 0 || key.timers > 0)
            .count();
        if busy > 0 {
            return Ok(Outcome::not_yet(format!("{busy} keys have messages or timers")));
        }
        let owners: Vec<_> = keys.iter().map(|key| key.key.clone()).collect();
        let read_all = || async {
            let reads = stream::iter(owners).map(|key| async move {
                let state = api.state(AGENT, &StateOwner::Key(key.clone())).await?.state;
                let state: Value = serde_json::from_str(state.get()).map_err(invalid)?;
                Ok::<_, ClientError>((key.to_string(), state))
            });
            let all: BTreeMap<String, Value> = reads.buffer_unordered(16).try_collect().await?;
            Ok::<_, ClientError>(json!(all))
        };
        let accounts = self.accounts.get_or_try_init(read_all).await?;
        let versions: Vec<_> = keys.iter().map(|key| key.version).collect();
        Ok(Outcome::ok(
            Some(json!({"accounts": accounts, "versions": versions})),
            Notes::default(),
        ))
    }
}

#[async_trait]
impl LastRead for Audit {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let answer = async {
            self.read_through(&api)
                .await
                .unwrap_or_else(|error| Outcome::of_read(&error))
        };
        client.call(Ask::on_all("audit", Value::Null), answer).await
    }
}

#[async_trait]
impl Workload for Bank {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        drive(&ctx, NAME, CLIENTS, &Customer(self, &ctx)).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        read_at_the_end(&ctx, NAME, &[Audit::default()]).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        let mut verdicts = vec![checker::enough::check(history, NAME, &["order"])];
        verdicts.extend(checker::bank::check(history, NAME));
        verdicts
    }
}
