//! The flags of `quorate-bench deploy`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// The cost of `quorate deploy`, of large bundles and of state directories
///
/// Each measurement starts three managers and one runner on fresh data. `latency` times `quorate deploy` after a one-line
/// change to a shell script, and without a change. `bundle` and `state` report the peak growth of each process's anonymous
/// resident memory, sampled every 5 ms, while incompressible data is stored and fetched. They also compare the times
/// with that of `tar`, `zstd` and three synced copies in the same round. `state` saves the whole directory at a stop; see
/// `files` for incremental saves. `crowd` compares a deploy into a container that runs many agents with one into an empty
/// container.
///
/// The default sizes need about 8 GiB of disk. For a quick look, try `--rounds 1 --large-rounds 1 --bundle-mib 64 --state-mib 64`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Measurements, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["latency", "bundle", "state", "crowd"])]
    pub only: Vec<Measurement>,
    /// Deploys with and without a change; the table shows their medians
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Rounds of `bundle` and `state`, each on a new cluster; the table shows their medians
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub large_rounds: u32,
    /// The size of the large bundle
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=2000))]
    pub bundle_mib: u64,
    /// The size of the large state directory
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=10_240))]
    pub state_mib: u64,
    /// The number of running agents in the crowded container
    #[arg(long, value_name = "AGENTS", default_value_t = 1000, value_parser = value_parser!(u32).range(1..=10_000))]
    pub crowd: u32,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// The compressor of the reference for `bundle` and `state`; it runs as a filter, without arguments
    #[arg(long, value_name = "BIN", default_value = "zstd")]
    pub zstd: PathBuf,
    /// Where the projects and the cluster's data are kept during the run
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
pub enum Measurement {
    /// The time of a deploy, with and without a change
    Latency,
    /// Time and memory growth while a large bundle is deployed
    Bundle,
    /// Time and memory growth while a large state directory is saved, restored and downloaded
    State,
    /// The time until a new agent runs, in a crowded and in an empty container
    Crowd,
}
