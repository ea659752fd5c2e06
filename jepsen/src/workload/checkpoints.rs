//! Checkpoints of agents that no container takes: none that was acknowledged is lost or damaged.
//!
//! The agents take turns. A replica gets its next checkpoint only after its latest one was read, so no loss is
//! covered by a later write.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use quorate_client::types::CheckpointView;
use quorate_client::{Client, ClientError, Condition, Page};

use super::attempt::Outcome;
use super::client::{Ask, LastRead, Manager, Step, WorkloadClient, drive, read_at_the_end};
use super::deploys::deploy;
use super::{Pace, Workload, WorkloadContext};
use crate::checker::checkpoints::{DAMAGED, MISSING};
use crate::checker::{self, Verdict};
use crate::history::{History, Notes, OpKind};

pub const NAME: &str = "checkpoints";

/// Clients.
const CLIENTS: usize = 6;

/// Agents, of one replica each.
const AGENTS: u64 = 24;

/// Turns a second, at most: disks are in memory, and managers that are restarted all the time collect nothing.
const TURNS: f64 = 25.0;

/// A checkpoint has at most one of these sizes. The largest is more than managers send each other in one part.
const SIZES: [usize; 4] = [64, 4 << 10, 64 << 10, 300 << 10];

/// The workload.
#[derive(Debug, Default)]
pub struct Checkpoints {
    next: AtomicU64,
}

fn name(number: u64) -> String {
    format!("k{}", number % AGENTS)
}

/// The checkpoint with this number. It begins with the number, and no two of its words are alike.
fn content(number: u64) -> Vec<u8> {
    let mut chance = StdRng::seed_from_u64(number);
    let most = SIZES[chance.random_range(0..SIZES.len())];
    let words = (0..u64::MAX).flat_map(|word| (number | (word << 32)).to_le_bytes());
    words.take(chance.random_range(8..=most)).collect()
}

async fn put(client: &mut WorkloadClient, agent: &str, number: u64) {
    let api = client.manager().api.clone();
    let answer = async {
        let put = api.put_checkpoint((agent, 1), content(number).into(), Condition::Any, |_| {});
        match put.await {
            Ok(saved) => Outcome::ok(
                None,
                Notes {
                    version: Some(saved.version),
                    ..Notes::default()
                },
            ),
            Err(error) => Outcome::of_write(&error),
        }
    };
    client.call(Ask::new("put", agent, json!(number)), answer).await;
}

/// The number of a checkpoint, or what is wrong with it.
async fn bytes_of(
    api: &Client,
    all: &[Manager],
    agent: &str,
    which: &CheckpointView,
) -> Result<Value, ClientError> {
    let is_missing = |error: &ClientError| error.code() == Some("blob_missing");
    match api.read_checkpoint(agent, which, |_| {}).await {
        Ok(bytes) => {
            let number = bytes.first_chunk::<8>().map(|word| u64::from_le_bytes(*word));
            let number = number.filter(|number| content(*number)[..] == bytes[..]);
            Ok(number.map_or(json!(DAMAGED), |number| json!(number)))
        }
        Err(ClientError::Answer(why)) if why.contains("corrupt") => Ok(json!(DAMAGED)),
        Err(error) if is_missing(&error) => {
            // One manager may just not reach those that have it. Each knows its own disk.
            for other in all {
                let read = other.api.read_checkpoint(agent, which, |_| {}).await;
                if !read.as_ref().is_err_and(is_missing) {
                    return Err(error);
                }
            }
            Ok(json!(MISSING))
        }
        Err(error) => Err(error),
    }
}

/// The latest `most` checkpoints as `[version, number]`, oldest first; null where there is no such agent.
async fn latest(api: &Client, all: &[Manager], agent: &str, most: usize) -> Result<Value, ClientError> {
    let listed = match api.checkpoints(agent, &Page::default()).await {
        Err(error) if error.code() == Some("not_found") => return Ok(Value::Null),
        list => list?.items,
    };
    let mut found = Vec::new();
    for one in &listed[listed.len().saturating_sub(most)..] {
        let bytes = bytes_of(api, all, agent, one).await?;
        found.push(json!([one.version, bytes]));
    }
    Ok(Value::Array(found))
}

async fn read(client: &mut WorkloadClient, agent: &str, most: usize) -> Outcome {
    let (api, all) = (client.manager().api.clone(), client.managers.clone());
    let answer = async {
        match latest(&api, &all, agent, most).await {
            Ok(found) => Outcome::ok(Some(found), Notes::default()),
            Err(error) => Outcome::of_read(&error),
        }
    };
    client.call(Ask::new("read", agent, Value::Null), answer).await
}

struct Putting<'a> {
    of: &'a Checkpoints,
    ctx: &'a WorkloadContext,
    pace: Pace,
}

#[async_trait]
impl Step for Putting<'_> {
    async fn step(&self, client: &mut WorkloadClient) {
        self.pace.turn().await;
        let number = self.of.next.fetch_add(1, Ordering::Relaxed);
        let agent = name(number);
        let outcome = read(client, &agent, 1).await;
        if outcome.kind != OpKind::Ok {
            return;
        }
        let found = outcome.value.unwrap_or_default();
        if found.is_null() {
            deploy(client, &agent).await;
        } else {
            if found[0][1].is_string() {
                self.ctx.alarm.cancel();
            }
            put(client, &agent, number).await;
        }
    }
}

struct Last(String);

#[async_trait]
impl LastRead for Last {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        read(client, &self.0, usize::MAX).await
    }
}

#[async_trait]
impl Workload for Checkpoints {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn run(&self, ctx: WorkloadContext) {
        let putting = Putting {
            of: self,
            ctx: &ctx,
            pace: Pace::new(TURNS),
        };
        drive(&ctx, NAME, CLIENTS, &putting).await;
    }

    async fn final_reads(&self, ctx: WorkloadContext) {
        let agents: Vec<_> = (0..AGENTS).map(name).map(Last).collect();
        read_at_the_end(&ctx, NAME, &agents).await;
    }

    fn check(&self, history: &History) -> Vec<Verdict> {
        vec![
            checker::enough::check(history, NAME, &["put", "read"]),
            checker::checkpoints::check(history, NAME),
            checker::last::check(history, NAME),
        ]
    }
}
