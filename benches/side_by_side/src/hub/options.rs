//! The flags of `quorate-bench hub`, and the rows they choose.

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum, builder::RangedU64ValueParser};
use serde::Serialize;

use super::{flow::Shape, report::Side};
use crate::{
    options::{machine_cores, positive_count, positive_seconds},
    spread::grouped,
};

/// Senders of the full load. Each has one call under way at a time.
const SENDERS: usize = 64;

/// Messages between the agents of two containers over three managers, and JetStream beside them
///
/// Three managers and two runners are started. One container has the sending agents, and the other one has the receiver.
/// Their sessions are at the two managers that do not lead. Messages have 256 bytes. One counts when it is received
/// and, if it is durable, when the receiver's acknowledgement is confirmed. Its time is from before its sending until it is
/// received.
///
/// JetStream has three servers and a stream of three replicas in files, once with `sync_interval: always` and once with its
/// default. It gets the same senders, window and payload, with message ids, at the two servers that do not lead the stream. A
/// durable pull consumer acknowledges each message. It has no TLS, and no runner stands between it and its clients.
///
/// The default run takes about three minutes. For a quick look, try `--rounds 1 --only durable-batch`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Seconds each row is measured for, after the warm-up
    #[arg(long, default_value_t = 2.5, value_parser = positive_seconds)]
    pub seconds: f64,
    /// Seconds of load before each row is measured
    #[arg(long, default_value_t = 0.5, value_parser = positive_seconds)]
    warmup: f64,
    /// Turns of each system; the table shows medians over them
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Rows, by comma (default: all)
    #[arg(long, value_name = "ROW", value_enum, value_delimiter = ',')]
    only: Vec<Row>,
    /// Messages that are sent and do not count yet, at most
    // A larger window would not fit into the 4 MiB of transient messages that wait for a receiver.
    #[arg(long, default_value_t = 2048, value_parser = count(4096))]
    pub window: usize,
    /// Messages of one batch; JetStream gets them as pipelined publishes
    #[arg(long, default_value_t = 128, value_parser = count(1000))]
    pub batch: usize,
    /// Inboxes of the fan-out
    // One token may have 2,048 calls waiting at each manager.
    #[arg(long, default_value_t = 1000, value_parser = count(5000))]
    pub subscribers: usize,
    /// Deploys of each of their two rows, in each round
    #[arg(long, default_value_t = 300, value_parser = count(10_000))]
    pub deploys: usize,
    /// The quorate binary; a debug build works, too (default: beside this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// The nats-server binary
    #[arg(long, value_name = "BIN", default_value = "target/nats/bin/nats-server")]
    pub nats: PathBuf,
    /// Measure Quorate without JetStream
    #[arg(long)]
    no_nats: bool,
    /// Where the servers keep their data while they are measured: the disk that is measured
    #[arg(long, default_value = "target/bench")]
    pub dir: PathBuf,
    /// Leave their data and logs there
    #[arg(long)]
    pub keep: bool,
    /// Write every round's figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Threads of the load generator (default: one a core)
    #[arg(long, default_value_t = machine_cores(), hide_default_value = true, value_parser = positive_count)]
    pub workers: usize,
}

/// Parses a number from 1 to `most`.
pub fn count(most: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=most)
}

/// A row of the table. They are measured in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// One durable message at a time
    DurableLight,
    /// Durable messages from 64 senders, with one call for each message
    DurableSend,
    /// Durable messages in batches
    DurableBatch,
    /// One transient message at a time
    TransientLight,
    /// Transient messages from 64 senders, with one call for each message
    TransientSend,
    /// Transient messages in batches
    TransientBatch,
    /// One durable request at a time, until its reply is there
    DurableRequest,
    /// One transient request at a time, until its reply is there
    TransientRequest,
    /// One durable message to a topic, until the last inbox has it
    FanOut,
    /// One deploy at a time, while no message is sent
    DeployIdle,
    /// One deploy at a time, beside the load of durable-batch
    DeploySaturated,
}

/// How hard messages are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Light,
    Send,
    Batch,
}

/// What is done for a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Flow { transient: bool, load: Load },
    Request { transient: bool },
    FanOut,
    DeployIdle,
    DeploySaturated,
}

impl Row {
    pub fn measure(self) -> Measure {
        let flow = |transient, load| Measure::Flow { transient, load };
        match self {
            Self::DurableLight => flow(false, Load::Light),
            Self::DurableSend => flow(false, Load::Send),
            Self::DurableBatch => flow(false, Load::Batch),
            Self::TransientLight => flow(true, Load::Light),
            Self::TransientSend => flow(true, Load::Send),
            Self::TransientBatch => flow(true, Load::Batch),
            Self::DurableRequest => Measure::Request { transient: false },
            Self::TransientRequest => Measure::Request { transient: true },
            Self::FanOut => Measure::FanOut,
            Self::DeployIdle => Measure::DeployIdle,
            Self::DeploySaturated => Measure::DeploySaturated,
        }
    }
}

impl Options {
    /// # Errors
    /// Two flags contradict each other.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.batch <= self.window,
            "a batch does not fit into the window: lower --batch, or raise --window"
        );
        Ok(())
    }

    pub fn seconds(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    pub fn warmup(&self) -> Duration {
        Duration::from_secs_f64(self.warmup)
    }

    /// The rows that are measured of one side, in order.
    pub fn rows_of(&self, side: Side) -> Vec<Row> {
        let is_chosen = |row: &Row| self.only.is_empty() || self.only.contains(row);
        let is_durable = |row: &Row| matches!(row.measure(), Measure::Flow { transient: false, .. });
        let applies = |row: &Row| side == Side::Quorate || !self.no_nats && is_durable(row);
        Row::value_variants()
            .iter()
            .copied()
            .filter(is_chosen)
            .filter(applies)
            .collect()
    }

    pub fn shape(&self, load: Load) -> Shape {
        let (window, batch) = match load {
            Load::Light => (1, 1),
            Load::Send => (self.window, 1),
            Load::Batch => (self.window, self.batch),
        };
        Shape {
            senders: SENDERS.min(window / batch),
            window,
            batch,
        }
    }

    /// What the table calls a row.
    pub fn name(&self, row: Row) -> String {
        let kind = |transient| if transient { "transient" } else { "durable" };
        match row.measure() {
            Measure::Flow { transient, load } => {
                let (kind, Shape { senders, batch, .. }) = (kind(transient), self.shape(load));
                match load {
                    Load::Light => format!("{kind}, one at a time"),
                    Load::Send => format!("{kind}, single sends, {senders} senders"),
                    Load::Batch => format!("{kind}, batches of {batch}, {senders} senders"),
                }
            }
            Measure::Request { transient } => format!("{} request → reply", kind(transient)),
            Measure::FanOut => format!("fan-out → last of {} inboxes", grouped(self.subscribers as f64)),
            Measure::DeployIdle => "deploy, hub idle".to_owned(),
            Measure::DeploySaturated => "deploy, hub saturated".to_owned(),
        }
    }
}
