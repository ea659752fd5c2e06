//! The keyed agent, the states of its keys, and the checks that read them back.

use std::cell::Cell;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use hyper::Method;
use rand::distr::{Alphanumeric, SampleString};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Options, options::MOST};
use crate::{
    cluster::MEMBERS,
    hub::{Agent, Connection, Containers, RECEIVER, RECEIVING, ask, until},
    progress::Progress,
    scale::metric,
    spread::grouped,
};

/// Connections of each replica for commits. Older runners accept only 64 from one process.
const CONNECTIONS: usize = 60;

/// The most keys that are read back. They are evenly spaced.
const READ_BACK: usize = 10_000;

/// Concurrent reads at each manager.
const READERS: usize = 16;

/// The number of different fillings of states.
const FILLINGS: usize = 65_521;

/// The state of a key.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The number of messages that the key has handled.
    pub count: usize,
    fill: String,
}

/// The name of the key with this number.
pub fn key(number: usize) -> String {
    format!("user-{number:07}")
}

/// The number of items that key `number` gets when `total` are dealt out to `keys` keys in turn.
pub fn share(total: usize, keys: usize, number: usize) -> usize {
    total / keys + usize::from(number < total % keys)
}

/// Makes states of one size, whose random text differs from key to key.
pub struct States {
    text: String,
    fill_bytes: usize,
}

impl States {
    /// States whose JSON has `bytes` bytes while their count is below 10.
    pub fn new(bytes: usize) -> Self {
        let fill_bytes = bytes.saturating_sub(r#"{"count":0,"fill":""}"#.len());
        Self {
            text: Alphanumeric.sample_string(&mut rand::rng(), FILLINGS + fill_bytes),
            fill_bytes,
        }
    }

    pub fn of(&self, number: usize, count: usize) -> State {
        let fill = self.text[number % FILLINGS..][..self.fill_bytes].to_owned();
        State { count, fill }
    }
}

/// The keyed agent [`RECEIVER`].
pub struct Keyed<'a> {
    containers: &'a Containers,
    pub replicas: Vec<Agent>,
}

impl<'a> Keyed<'a> {
    pub async fn deploy(containers: &'a Containers, options: &Options) -> Result<Self> {
        Self::deploy_with(containers, options.replicas, json!({})).await
    }

    /// `fields` is an object with any further fields of its spec.
    pub async fn deploy_with(containers: &'a Containers, replicas: usize, mut fields: Value) -> Result<Self> {
        fields["keyed"] = json!(true);
        fields["replicas"] = json!(replicas);
        fields["keys"] = json!({"max_keys": MOST, "max_timers": MOST, "max_bytes": 1_u64 << 40});
        // A slow machine must not cause redeliveries.
        fields["mailbox"] = json!({"ack_seconds": 600});
        containers.submit(RECEIVER, RECEIVING, fields).await?;
        let replicas = containers.running(RECEIVER, replicas).await?;
        Ok(Self { containers, replicas })
    }

    /// Makes the commits `0..count`, on all connections of all replicas at once.
    pub async fn commit_all(
        &self,
        count: usize,
        progress: &Progress,
        commit: impl Fn(usize) -> Value,
    ) -> Result<()> {
        let mut connections = Vec::new();
        for replica in &self.replicas {
            connections.extend(connect_all(replica).await?);
        }
        let (next, step) = (Cell::new(0), (count / 10).max(10_000));
        let work = async |mut connection: Connection| -> Result<()> {
            while next.get() < count {
                let number = next.replace(next.get() + 1);
                if number > 0 && number % step == 0 {
                    let [done, all] = [number, count].map(|commits| grouped(commits as f64));
                    progress.doing(format!("{done} of {all} commits"));
                }
                connection.commit(commit(number)).await?;
            }
            Ok(())
        };
        try_join_all(connections.into_iter().map(work)).await?;
        Ok(())
    }

    /// Creates the keys `0..keys`, with one commit each.
    pub async fn create(&self, keys: usize, states: &States, progress: &Progress) -> Result<()> {
        let commit = |number| json!({"key": key(number), "if_version": 0, "state": states.of(number, 0)});
        self.commit_all(keys, progress, commit).await
    }

    /// Waits until every manager reports this value of a gauge.
    pub async fn expect_gauge(&self, name: &str, expected: usize) -> Result<()> {
        for member in 0..MEMBERS {
            let client = self.containers.cluster.target.api(member)?;
            let check = async || {
                let metrics = client.get("/metrics").await?;
                let value = metric(&String::from_utf8_lossy(&metrics.body), name) as usize;
                ensure!(value == expected, "manager {} reports {value}", member + 1);
                anyhow::Ok(())
            };
            until(&format!("waiting for {name} to be {expected}"), check).await?;
        }
        Ok(())
    }

    /// Reads the keys `0..keys` through all managers, and checks their states and that no message waits for them.
    pub async fn read_back(&self, keys: usize, expected: impl Fn(usize) -> State) -> Result<()> {
        #[derive(Deserialize)]
        struct Details {
            state: State,
            waiting: u64,
        }
        let mut clients = Vec::new();
        for member in 0..MEMBERS {
            clients.extend(self.containers.clients(member, READERS).await?);
        }
        let (readers, expected) = (clients.len(), &expected);
        let numbers = || (0..keys).step_by(keys.div_ceil(READ_BACK));
        let reads = clients
            .into_iter()
            .enumerate()
            .map(|(reader, mut client)| async move {
                for number in numbers().skip(reader).step_by(readers) {
                    let (key, expected) = (key(number), expected(number));
                    let path = format!("agents/{RECEIVER}/state?key={key}");
                    let found: Details = ask(&mut client, Method::GET, &path, &Value::Null).await?;
                    let (count, wanted) = (found.state.count, expected.count);
                    ensure!(
                        count == wanted,
                        "{key} has handled {count} messages instead of {wanted}"
                    );
                    ensure!(
                        found.state == expected,
                        "the state of {key} is not the one that was committed"
                    );
                    ensure!(
                        found.waiting == 0,
                        "{key} has {} unacknowledged messages",
                        found.waiting
                    );
                }
                anyhow::Ok(())
            });
        try_join_all(reads).await.map(drop)
    }
}

/// Opens a replica's connections for commits.
pub async fn connect_all(replica: &Agent) -> Result<Vec<Connection>> {
    try_join_all((0..CONNECTIONS).map(|_| replica.connect())).await
}
