//! What clients do, and what they were told.
//!
//! Every operation is one request to one manager, sent once: a client that tried again by itself, or elsewhere, would
//! hide what the judge is here to see. What an answer means is decided in [`attempt`]; objects are bounded in the
//! operations they see ([`keys`]), so that histories of single objects stay short enough to be judged completely.

mod append;
mod attempt;
mod availability;
mod bank;
mod bundles;
mod checkpoints;
mod client;
mod containers;
mod deploys;
mod files;
mod freshness;
mod jobs;
mod keys;
mod members;
mod messages;
mod moves;
mod once;
mod pace;
mod pages;
mod plain;
mod register;
mod rollouts;
mod set;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use quorate_model::AgentSpec;
use serde_json::json;
use tokio_util::sync::CancellationToken;

pub(crate) use self::availability::promtool;
pub use self::availability::{NAME as AVAILABILITY, Streaks};
pub use self::bank::NAME as BANK;
pub use self::bundles::NAME as BUNDLES;
pub use self::checkpoints::NAME as CHECKPOINTS;
pub use self::containers::NAME as CONTAINERS;
pub(crate) use self::files::agents_of as guestbooks;
pub use self::files::{LINK_NAME as FILES_LINK, NAME as FILES, SYNC_NAME as FILES_SYNC};
pub use self::jobs::NAME as JOBS;
pub use self::messages::BACKLOG;
pub use self::moves::NAME as MOVES;
pub use self::pace::Pace;
pub(crate) use self::plain::PlainClient;
pub use self::rollouts::NAME as ROLLOUTS;
use crate::canary::SearchedPath;
use crate::checker::Verdict;
use crate::history::{History, Recorder};

/// How to reach one manager.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// The number of the manager's node, from 1; its id too, until managers are replaced.
    pub node: u64,
    /// `https://host:port`.
    pub url: String,
    /// The cluster's CA, PEM.
    pub ca: String,
    /// The admin token.
    pub token: String,
}

/// Files that agents use, for workloads that need containers to be there.
#[derive(Debug, Clone)]
pub struct AgentFiles {
    /// This harness's own program, which is the agents' too.
    pub program: PathBuf,
    /// Where agents write down when they lived.
    pub lives: PathBuf,
}

impl AgentFiles {
    /// An exclusive agent that says when it lives, for containers with these labels.
    ///
    /// # Errors
    /// The name or the selector is none.
    pub fn agent(&self, name: &str, constraints: &str) -> Result<AgentSpec, serde_json::Error> {
        serde_json::from_value(json!({
            "name": name, "command": self.program, "args": ["beat", self.lives], "restart": "always",
            "stop_grace_seconds": 1, "constraints": constraints,
        }))
    }
}

/// What a workload is given.
#[derive(Clone)]
pub struct WorkloadContext {
    /// One for each manager, for clients that speak to this one only.
    pub endpoints: Vec<Endpoint>,
    /// Takes down what is done.
    pub recorder: Arc<Recorder>,
    /// Its share of the operations a second; every client of it waits for its turn here.
    pub pace: Arc<Pace>,
    /// When it fires, begin nothing new, finish what is under way and return.
    pub stop: CancellationToken,
    /// A workload fires it when it has seen something wrong. That ends a run with `--until-wrong`.
    pub alarm: CancellationToken,
    /// Chooses what is left to chance.
    pub seed: u64,
    /// Files that agents use.
    pub agent_files: AgentFiles,
    /// The binary that is tested, for agents that run it.
    pub product: PathBuf,
    /// Where managers and runners keep files, for workloads that search them.
    pub places: Vec<SearchedPath>,
    /// The URLs of all gateways, including those of spare nodes.
    pub gateways: Vec<String>,
    /// Where callers of the gateways record whether they are being served.
    pub streaks: Arc<Streaks>,
    /// Whether the faults need agents with slow handlers and state directories.
    pub slow_work: bool,
}

/// Something clients do, and how to judge it.
#[async_trait]
pub trait Workload: Send + Sync {
    /// Its name on the command line and in the history.
    fn name(&self) -> &'static str;

    /// Drives the cluster until `ctx.stop` fires.
    async fn run(&self, ctx: WorkloadContext);

    /// Reads everything through every manager, after healing. `ctx.stop` bounds it.
    async fn final_reads(&self, ctx: WorkloadContext);

    /// Judges the history (of the whole run: other workloads' operations are in it too).
    fn check(&self, history: &History) -> Vec<Verdict>;
}

/// Every workload: those of [`all`], and those that run only when they are named.
pub fn known() -> Vec<Arc<dyn Workload>> {
    let mut known = all();
    known.push(Arc::new(rollouts::Rollouts::default()));
    known.push(Arc::new(checkpoints::Checkpoints::default()));
    known.push(Arc::new(moves::Moves::default()));
    known.push(Arc::new(bundles::Bundles::default()));
    for name in [FILES, FILES_SYNC, FILES_LINK] {
        known.push(Arc::new(files::Files::named(name)));
    }
    known.push(Arc::new(bank::Bank::default()));
    known.push(Arc::new(messages::Messages::backlog()));
    known.push(Arc::new(availability::Availability::default()));
    known.push(Arc::new(jobs::Jobs::default()));
    known
}

/// The workloads of `--workload all`. What each has done is remembered in it, for its reads at the end.
pub fn all() -> Vec<Arc<dyn Workload>> {
    vec![
        Arc::new(register::Register::default()),
        Arc::new(set::Set::default()),
        Arc::new(append::Append::default()),
        Arc::new(once::Once::default()),
        Arc::new(freshness::Freshness::default()),
        Arc::new(deploys::Deploys::default()),
        Arc::new(containers::Containers::default()),
        Arc::new(members::Members),
        Arc::new(messages::Messages::mailbox()),
        Arc::new(messages::Messages::request()),
        Arc::new(messages::Messages::topic()),
    ]
}
