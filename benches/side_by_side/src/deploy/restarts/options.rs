//! The flags of `quorate-bench restarts`.

use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

/// The cost of files in a restart, a wake, a move and a deploy, beside the program alone and rsync
///
/// Each part starts three managers and a runner on fresh data. The agent is a Python HTTP server from `quorate deploy`, with
/// default settings. A gap is the longest time between two successful responses to a caller that pauses 5 ms between calls.
///
/// The default sizes need about 6 GiB of disk. For a quick look, try
/// `--rounds 1 --mib 8 --files 200 --move-mib 8 --packages 200 --output-mib 1`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Parts, separated by commas
    #[arg(long, value_name = "PART", value_enum, value_delimiter = ',', default_values_t = Part::value_variants().to_vec())]
    pub only: Vec<Part>,
    /// Rounds of each part; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The total size of the large files in `restart` and `wake`
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u64).range(1..=4096))]
    pub mib: u64,
    /// The number of small files in `restart`
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u64).range(1..=100_000))]
    pub files: u64,
    /// The total size of the files in `move`
    #[arg(long, value_name = "MIB", default_value_t = 1024, value_parser = value_parser!(u64).range(1..=4096))]
    pub move_mib: u64,
    /// The number of files in `node_modules` in `deploy`
    #[arg(long, value_name = "FILES", default_value_t = 20_000, value_parser = value_parser!(u64).range(1..=90_000))]
    pub packages: u64,
    /// The size of the output in `job`
    #[arg(long, value_name = "MIB", default_value_t = 10, value_parser = value_parser!(u64).range(1..=1024))]
    pub output_mib: u64,
    /// Deploy the servers with `--sync=false`
    #[arg(long)]
    pub no_sync: bool,
    /// The quorate binary (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// The rsync binary; if it does not run, `deploy` has no comparison
    #[arg(long, value_name = "BIN", default_value = "rsync")]
    pub rsync: PathBuf,
    /// Where the data is kept during the run; as root, agents run as other users, who must be able to reach it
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
pub enum Part {
    /// The gap in a restart with no files, large files and many files, beside the program's own restart
    Restart,
    /// The first call to a sleeping agent, with and without files
    Wake,
    /// The gap in a planned move, with and without files
    Move,
    /// A one-line deploy beside many packaged files, until it is served, beside rsync and a restart
    Deploy,
    /// A job that prints much
    Job,
}
