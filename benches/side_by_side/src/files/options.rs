//! The flags of `quorate-bench files`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

/// Incremental saves of state directories, beside Litestream and restic
///
/// Each part starts three managers and its runners on fresh data. The lag of a write is the time until a committed save has
/// it, polled every 20 ms. Litestream and restic use their defaults and write one copy to the local disk, whereas Quorate
/// writes three. A peer that is not installed is left out. The agents need bash and python3.
///
/// `tree` needs about five times its size on disk. For a quick look, try
/// `--rounds 1 --seconds 5 --tree-mib 64 --file-mib 32 --failover-mib 32 --replicas 30 --pgbench-scale 1`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Parts, separated by commas
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "lag,throughput,sync,tree,file,postgres,crowd,failover"
    )]
    pub only: Vec<Part>,
    /// Rounds of each part; the table shows their medians
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The duration of the load in each round
    // Litestream keeps the files of its single syncs for five minutes.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(1..=240))]
    pub seconds: u64,
    /// SQLite's transactions a second in `lag`
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(10..))]
    pub rate: u32,
    /// The size of the directory in `tree`
    #[arg(long, value_name = "MIB", default_value_t = 10_240, value_parser = value_parser!(u64).range(1..=10_240))]
    pub tree_mib: u64,
    /// The size of the file in `file`
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=10_240))]
    pub file_mib: u64,
    /// The size of the directory in `failover`
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=10_240))]
    pub failover_mib: u64,
    /// The number of replicas in `crowd`
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=10_000))]
    pub replicas: u32,
    /// The scale factor of pgbench; each unit is about 15 MiB
    #[arg(long, value_name = "FACTOR", default_value_t = 10, value_parser = value_parser!(u32).range(1..=300))]
    pub pgbench_scale: u32,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// The Litestream binary, version 0.5
    #[arg(long, value_name = "BIN", default_value = "target/litestream/bin/litestream")]
    pub litestream: PathBuf,
    /// The restic binary
    #[arg(long, value_name = "BIN", default_value = "restic")]
    pub restic: PathBuf,
    /// The directory of PostgreSQL's programs (default: the newest in /usr/lib/postgresql)
    #[arg(long, value_name = "DIR")]
    pub postgres: Option<PathBuf>,
    /// Where the data is kept during the run; as root, PostgreSQL runs as `nobody`, who must be able to reach it
    #[arg(long, default_value = "target/bench")]
    pub dir: PathBuf,
    /// Keep the data and the logs
    #[arg(long)]
    pub keep: bool,
    /// Write the figures to FILE as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

impl Options {
    pub(super) fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// The available measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// SQLite at a fixed rate: lag, and writes lost when the machine dies, beside Litestream
    Lag,
    /// SQLite at full speed, with and without a state directory
    Throughput,
    /// An SQLite server with and without `sync`: lost writes, and writes with a rollback journal
    Sync,
    /// A save after 1 MiB changed in files of 16 MiB, beside `restic backup`
    Tree,
    /// The same in one large file
    File,
    /// PostgreSQL under pgbench, with and without a state directory
    Postgres,
    /// Many replicas that each write once a second: their lag, and the latency of other writes
    Crowd,
    /// The time from a machine's death until its agent responds elsewhere, with and without files
    Failover,
}
