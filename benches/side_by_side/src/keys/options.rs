//! The flags of `quorate-bench keys`.

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::{hub::count, options::positive_seconds};

/// The most keys or timers that a spec allows.
pub const MOST: u64 = 10_000_000;

/// The cost of keys, commits, timers and sleep
///
/// Each row starts three managers and two runners on fresh data. One container has a keyed agent, and the other one has a
/// sender. Their sessions are at the two managers that do not lead. The agents are real processes, and this program makes
/// their calls on their sockets. Each row checks its counts and reads states back.
///
/// The default sizes need about 15 GiB of disk. For a quick look, try
/// `--small-keys 20000 --large-keys 2000 --timers 20000 --wakes 20 --seconds 2 --settle 1`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rows, separated by commas
    #[arg(long, value_name = "ROW", value_enum, value_delimiter = ',', default_values_t = Row::value_variants().to_vec())]
    pub only: Vec<Row>,
    /// Keys with a state of 100 B, in the row `small`
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = count(MOST))]
    pub small_keys: usize,
    /// Keys with a state of 16 KiB, in the row `large`
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = count(MOST))]
    pub large_keys: usize,
    /// Idle time before the managers' memory is read
    #[arg(long, value_name = "SECONDS", default_value_t = 20.0, value_parser = positive_seconds)]
    pub settle: f64,
    /// Keys that get messages, in the rows `throughput` and `latency`
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = count(MOST))]
    pub keys: usize,
    /// The size of their states; at least 32
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = count(1 << 20))]
    pub state_bytes: usize,
    /// Messages of one call, in the row `throughput`
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = count(1000))]
    pub batch: usize,
    /// The duration of the rows `throughput`, `latency`, `timers` and `streams`
    #[arg(long, default_value_t = 10.0, value_parser = positive_seconds)]
    pub seconds: f64,
    /// Replicas of the keyed agent; each runs up to 60 handlers at a time
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = count(64))]
    pub replicas: usize,
    /// Agents that sleep, in the row `wake`
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = count(1000))]
    pub sleepers: usize,
    /// Times that one of them is woken
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = count(100_000))]
    pub wakes: usize,
    /// Timers that are set, in the row `timers`
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = count(MOST))]
    pub timers: usize,
    /// Timers of each key
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = count(256))]
    pub timers_per_key: usize,
    /// Timers that are due each second
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = count(100_000))]
    pub rate: usize,
    /// HTTP requests, one at a time in the row `output`, and all open at once in the row `streams`
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = count(4000))]
    pub requests: usize,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// Where the cluster's data is kept during the run
    #[arg(long, default_value = "target/bench")]
    pub dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    pub keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// The available measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// The managers' memory with many idle keys of 100 B
    Small,
    /// The managers' memory with idle keys of 16 KiB
    Large,
    /// Messages that are handled and committed each second
    Throughput,
    /// The time from a message to an idle key until its handler starts
    Latency,
    /// The time from a message to a sleeping agent until its process starts
    Wake,
    /// The lateness of timers at their handlers
    Timers,
    /// The time from a POST to an idle key until its first partial output
    Output,
    /// The managers' added memory with many open streams to keys
    Streams,
}

impl Options {
    /// # Errors
    /// The states are too small for their fields.
    pub fn check(&self) -> Result<()> {
        ensure!(self.state_bytes >= 32, "--state-bytes must be at least 32");
        Ok(())
    }

    pub fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}
