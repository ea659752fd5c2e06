//! The flags of `quorate-bench sync`.

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

/// The cost of `sync` with default settings, beside dqlite, PostgreSQL, nginx and `--sync=false`
///
/// Each row starts three managers and a runner on fresh data. The agent is a Python HTTP server from `quorate deploy`, and the
/// peers run behind the same server. The sides take turns, and each ratio or difference is taken within a round.
///
/// `--only memory` is a soak, which prints the managers' memory once a minute.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Rows, separated by commas
    #[arg(
        long,
        value_name = "ROW",
        value_enum,
        value_delimiter = ',',
        default_value = "write,writers,read,connect,mapping,append,pgbench,download,upload,idle"
    )]
    pub only: Vec<Row>,
    /// Rounds of each row; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// The length of each side's turn
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..=600))]
    pub seconds: u64,
    /// The length of `memory`
    #[arg(long, default_value_t = 120, value_parser = value_parser!(u64).range(1..=10_080))]
    pub minutes: u64,
    /// The interval between the samples of `memory`
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(1..=60))]
    pub sample_seconds: u64,
    /// The writes a second in `memory` and `download`
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    pub rate: u32,
    /// The size of the database in `connect`, and of the mapped file in `mapping`
    #[arg(long, value_name = "MIB", default_value_t = 100, value_parser = value_parser!(u64).range(1..=4096))]
    pub database_mib: u64,
    /// The size of the large file in `append`
    #[arg(long, value_name = "MIB", default_value_t = 200, value_parser = value_parser!(u64).range(1..=4096))]
    pub append_mib: u64,
    /// The size of the file in `download`
    #[arg(long, value_name = "MB", default_value_t = 50, value_parser = value_parser!(u64).range(1..=4000))]
    pub download_mb: u64,
    /// The size of each file in `upload`
    #[arg(long, value_name = "MB", default_value_t = 100, value_parser = value_parser!(u64).range(1..=1000))]
    pub upload_mb: u64,
    /// The number of agents in `idle`
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..=1000))]
    pub agents: u32,
    /// The scale factor of pgbench; each unit is about 15 MiB
    #[arg(long, value_name = "FACTOR", default_value_t = 10, value_parser = value_parser!(u32).range(1..=300))]
    pub pgbench_scale: u32,
    /// Connect the runner and the callers to the leader, instead of a follower
    #[arg(long)]
    pub at_leader: bool,
    /// The quorate binary, which is copied at the start (default: next to this program)
    #[arg(long, value_name = "BIN")]
    pub quorate: Option<PathBuf>,
    /// The nginx binary
    #[arg(long, value_name = "BIN", default_value = "target/nginx/bin/nginx")]
    pub nginx: PathBuf,
    /// The directory of PostgreSQL's programs (default: the newest in /usr/lib/postgresql)
    #[arg(long, value_name = "DIR")]
    pub postgres: Option<PathBuf>,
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

impl Options {
    pub(super) fn turn(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

/// The available measurements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Row {
    /// The time of a write to SQLite by one caller, beside dqlite and PostgreSQL with quorum commit
    Write,
    /// The rate of such writes by 64 callers
    Writers,
    /// A request that writes nothing, beside no `sync`
    Read,
    /// The same, with a new connection to a large database for each request
    Connect,
    /// The same, with a large writable mapping that is idle
    Mapping,
    /// A line appended to a large file, beside a small file
    Append,
    /// A transaction of pgbench through a link, beside no `sync`
    Pgbench,
    /// A download while another caller writes, beside nginx
    Download,
    /// A reader's longest wait while another caller uploads
    Upload,
    /// The processor time of a runner with idle agents that keep files
    Idle,
    /// The managers' memory under steady writes, for `--minutes`
    Memory,
}
