//! A thousand keys transfer random amounts by message, while their agent is scaled, moved, put to sleep and woken.
//!
//! Customers send the orders, [`operator`] changes the agent, and [`accounts`] opens and audits the accounts. The agent's program is
//! [`teller`](crate::teller).

mod accounts;
mod operator;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use quorate_client::{Client, ClientError, Condition};
use quorate_model::hub::{Address, NewMessage};
use rand::RngExt;
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::accounts::Audit;
use self::operator::Operator;
use super::attempt::Outcome;
use super::client::{Ask, Step, WorkloadClient, drive, managers, read_at_the_end};
use super::{Workload, WorkloadContext};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes};
use crate::teller::{ACCOUNTS, AGENT, account};

pub const NAME: &str = "bank";

const CUSTOMERS: usize = 8;

/// An order causes about four commits, so the tellers would fall behind customers that never pause.
const PAUSE: Duration = Duration::from_millis(200);

/// How long the operator may continue after the faults, to make each of its changes once.
const OVERTIME: Duration = Duration::from_secs(45);

/// The workload.
#[derive(Debug, Default)]
pub struct Bank {
    orders: AtomicU64,
    /// While this is set, no orders are sent, so that the agent falls asleep.
    is_closed: AtomicBool,
}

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

async fn order(api: &Client, key: &str, id: &str) -> Result<(), ClientError> {
    let to: Address = format!("{AGENT}@{key}").parse().map_err(invalid)?;
    let message = NewMessage {
        id: Some(id.into()),
        ..NewMessage::to(to)
    };
    api.hub_send(&message, None).await.map(drop)
}

#[async_trait]
impl Step for Bank {
    async fn step(&self, client: &mut WorkloadClient) {
        sleep(PAUSE).await;
        let api = client.manager().api.clone();
        if self.is_closed.load(Ordering::Relaxed) {
            // Disk and power faults have no effect on a cluster that writes nothing.
            let value = client.rng.random::<u64>().to_string();
            let put = api.put_config(NAME, "text/plain", value, Condition::Any, None);
            write(client, Ask::on_all("config", Value::Null), put).await;
        } else {
            let key = account(client.rng.random_range(0..ACCOUNTS));
            let id = format!("order-{}", self.orders.fetch_add(1, Ordering::Relaxed));
            write(client, Ask::new("order", &key, json!(id)), order(&api, &key, &id)).await;
        }
    }
}

#[async_trait]
impl Workload for Bank {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        let managers = match managers(&ctx.endpoints) {
            Ok(managers) => Arc::new(managers),
            Err(error) => return eprintln!("error: cannot set up the clients of `{NAME}`: {error}"),
        };
        let client = |number| WorkloadClient::new(&ctx, NAME, &managers, CUSTOMERS + number);
        // Customers stop only after the operator, which needs their orders.
        let customers = WorkloadContext {
            stop: CancellationToken::new(),
            ..ctx.clone()
        };
        let overtime = async {
            ctx.stop.cancelled().await;
            sleep(OVERTIME).await;
        };
        let operate = async {
            tokio::select! {
                () = Operator::new(client(0), &self.is_closed).run(&ctx.stop) => {}
                () = accounts::maintain(client(1), &ctx) => {}
                () = overtime => {}
            }
            customers.stop.cancel();
        };
        tokio::join!(drive(&customers, NAME, CUSTOMERS, self), operate);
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
