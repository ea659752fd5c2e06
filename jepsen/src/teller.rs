//! The keyed agent of the workload `bank`. Each key is an account.
//!
//! Its handlers are non-deterministic: a second attempt at a message chooses another amount, receiver and id. Only an atomic commit
//! keeps the accounts consistent. Each account's state lists everything that has happened to it, for the checker.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::join_all;
use quorate_model::hub::{MAX_INLINE_BYTES, MAX_LOGGED_STATE_BYTES, MessageView};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::beat;
use crate::local_api::LocalApi;

/// The agent's name.
pub const AGENT: &str = "bank";

/// The number of accounts.
pub const ACCOUNTS: u32 = 1000;

/// The share of transfers whose message is large enough to be stored as a blob.
const LARGE_TRANSFERS: f64 = 0.03;

/// The key of an account.
pub fn account(number: u32) -> String {
    format!("account @/{number}")
}

/// A transfer, as both of its accounts record it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Transfer {
    /// A random id. It is the first field, so that the first bytes of a destroyed blob identify the transfer.
    pub id: u64,
    /// The key that sends it.
    pub from: String,
    /// The key that receives it.
    pub to: String,
    /// The amount.
    pub amount: i64,
}

impl Transfer {
    /// The message that credits it. A large one is delayed, so that faults find its blob waiting.
    fn message(&self) -> Result<Value> {
        let (mut text, mut delay) = (serde_json::to_string(self)?, 0);
        if rand::random_bool(LARGE_TRANSFERS) {
            text += &" ".repeat(MAX_INLINE_BYTES);
            delay = 2;
        }
        Ok(json!({"to": format!("{AGENT}@{}", self.to), "text": text, "delay_seconds": delay}))
    }
}

/// A moment by the cluster's clock and by the machine's monotonic clock, both in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The cluster's clock.
    pub cluster: u64,
    /// The machine's clock.
    pub machine: u64,
}

/// The state of a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// Padding that makes a state large. It is the first field, also by name, and starts with the account's number. So the first bytes
    /// of a destroyed blob identify the account.
    pub archive: String,
    /// Whether an earlier state was lost. The other fields then cover only the time since its replacement.
    pub was_lost: bool,
    /// The balance, which starts at 0 and may be negative.
    pub balance: i64,
    /// The ids of the clients' orders that were handled.
    pub orders: Vec<String>,
    /// The transfers that were sent.
    pub debits: Vec<Transfer>,
    /// The transfers that were received.
    pub credits: Vec<Transfer>,
    /// The timers that were set, each with its earliest allowed firing.
    pub timers: Vec<(String, Moment)>,
    /// The firings that were handled.
    pub firings: Vec<(String, Moment)>,
}

impl Account {
    /// An empty account that is large enough to be stored as a blob.
    pub fn large(key: &str) -> Self {
        let number = key.rsplit('/').next().unwrap_or(key);
        Self {
            archive: format!("{number} {}", "x".repeat(MAX_LOGGED_STATE_BYTES)),
            ..Self::default()
        }
    }
}

/// Handles a message, and returns its commit.
fn handle(message: &MessageView) -> Result<Value> {
    let state = message.state.as_ref().context("the message has no state")?;
    let mut account = serde_json::from_str::<Option<Account>>(state.get())?.unwrap_or_default();
    let now = Moment {
        cluster: message.at.0,
        machine: beat::now()? / 1_000_000,
    };
    let (mut send, mut timers) = (Vec::new(), Vec::new());
    if let Some(credit) = message.text.as_ref().filter(|text| !text.is_empty()) {
        let transfer: Transfer = serde_json::from_str(credit)?;
        account.balance += transfer.amount;
        account.credits.push(transfer);
    } else {
        match &message.timer {
            Some(timer) => account.firings.push((timer.name.to_string(), now)),
            None => account.orders.push(message.id.to_string()),
        }
        let transfer = Transfer {
            id: rand::random::<u64>() >> 11,
            from: message
                .key
                .as_ref()
                .context("the message has no key")?
                .to_string(),
            to: self::account(rand::random_range(0..ACCOUNTS)),
            amount: rand::random_range(1..100),
        };
        send.push(transfer.message()?);
        account.balance -= transfer.amount;
        account.debits.push(transfer);
    }
    if message.timer.is_none() && rand::random_bool(0.2) {
        let (name, delay) = (
            format!("{:x}", rand::random::<u64>()),
            rand::random_range(0..2000_u32),
        );
        timers.push(json!({"name": name, "after_seconds": f64::from(delay) / 1000.0}));
        let (cluster, machine) = (now.cluster + u64::from(delay), now.machine + u64::from(delay));
        account.timers.push((name, Moment { cluster, machine }));
    }
    Ok(json!({
        "key": message.key, "if_version": message.version, "state": account, "ack": [message.number],
        "send": send, "timers": {"set": timers},
    }))
}

/// A commit that fails, or whose outcome is unknown, is not repeated: its message returns unless it took effect.
async fn serve_batch(api: &LocalApi) -> Result<()> {
    let messages = api.receive(16).await?;
    let commits = messages
        .iter()
        .map(|message| async { api.post("commit", &handle(message)?).await });
    join_all(commits)
        .await
        .into_iter()
        .try_for_each(|done| done.map(drop))
}

/// Runs the agent until it is killed.
///
/// # Errors
/// The process is not an agent with a loopback API.
pub fn act() -> Result<()> {
    LocalApi::run(async |api| {
        loop {
            if let Err(error) = serve_batch(api).await {
                eprintln!("{error:#}");
                sleep(Duration::from_millis(100)).await;
            }
        }
    })
}
