//! The faults, and how they follow each other.
//!
//! A fault strikes, stays a while, is undone, and gives **evidence** that it was in effect: a process that was gone, a
//! packet that was dropped, a page that was lost. It undoes exactly what it did, so that several may be about at the
//! same time. The driver measures what comes after: another leader where one was due, and all serving again.

mod blobs;
mod clock;
mod container;
mod crash;
mod damage;
mod disk;
mod drive;
mod engine;
mod files;
mod kill;
mod lasting;
mod leadership;
mod links;
mod machines;
mod membership;
mod outage;
mod partition;
mod pause;
mod plan;
mod planned;
mod power;
mod restore;
mod runner;
mod slow;
mod target;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

pub use self::blobs::BLOB_ALL;
pub use self::drive::{Lane, RECOVERS_WITHIN, Strike, drive};
pub(crate) use self::files::{LOSSLESS, REBOOT_IN_PLACE, SAVE_SEEN, SMALL_QUOTA};
pub(crate) use self::lasting::LASTING;
pub(crate) use self::machines::MACHINE_DRAIN;
pub use self::outage::must_serve_during;
pub use self::plan::{FAMILIES, LeftOut, Plan, families};
pub use self::planned::PLANNED;
pub(crate) use self::planned::is_planned;
pub use self::restore::RESTORE;
pub use self::runner::RESPAWN;
pub(crate) use self::slow::{CHANGE_BEGINS, SLOW, Slow};
use crate::cluster::{Cluster, Engine};

/// What a fault needs of the cluster it strikes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tools {
    pub disks: bool,
    pub clocks: bool,
    /// One wall clock for all managers and runners, which can skip weeks.
    pub calendar: bool,
    /// A network of packets, not of streams.
    pub packets: bool,
    /// Spare nodes.
    pub spare: u64,
    pub runners: bool,
    /// A Docker Engine with runners in its containers.
    pub engines: bool,
    /// Managers that bring runners into containers.
    pub adoption: bool,
    /// The application of the `availability` workload.
    pub service: bool,
    /// Its agents with slow handlers and state directories.
    pub slow_work: bool,
    /// A disk and a boot id for each runner.
    pub volumes: bool,
    /// The application of the `files` workload.
    pub files: bool,
    /// A quota that is quick to fill, for the same workload.
    pub quota: bool,
}

impl Tools {
    /// What both need.
    pub fn and(self, other: Self) -> Self {
        Self {
            disks: self.disks || other.disks,
            clocks: self.clocks || other.clocks,
            calendar: self.calendar || other.calendar,
            packets: self.packets || other.packets,
            spare: self.spare.max(other.spare),
            runners: self.runners || other.runners,
            engines: self.engines || other.engines,
            adoption: self.adoption || other.adoption,
            service: self.service || other.service,
            slow_work: self.slow_work || other.slow_work,
            volumes: self.volumes || other.volumes,
            files: self.files || other.files,
            quota: self.quota || other.quota,
        }
    }
}

/// What a fault did.
#[derive(Debug, Clone, Default)]
pub struct Effect {
    /// Whether it was in effect, beyond having been asked for.
    pub in_effect: bool,
    /// Whether another leader must have been elected because of it.
    pub leader_due: bool,
    /// What shows it.
    pub evidence: Value,
    /// Something a manager must never do, whatever the fault.
    pub violation: Option<String>,
}

/// What a fault gets: the cluster, how long to stay, and chance.
pub struct NemesisContext {
    pub cluster: Arc<Cluster>,
    /// About how long a fault stays.
    pub hold: Duration,
    chance: Mutex<StdRng>,
}

impl NemesisContext {
    pub fn new(cluster: Arc<Cluster>, hold: Duration, seed: u64) -> Self {
        Self {
            cluster,
            hold,
            chance: Mutex::new(StdRng::seed_from_u64(seed)),
        }
    }

    /// Something left to chance, but for the seed.
    pub fn chance<T>(&self, choose: impl FnOnce(&mut StdRng) -> T) -> T {
        choose(&mut self.chance.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The engine, for faults that need one.
    pub fn engine(&self) -> Result<&Engine> {
        self.cluster.engine.as_ref().context("there is no engine")
    }

    /// Lets a fault stay.
    pub async fn stay(&self) {
        let share = self.chance(|chance| chance.random_range(0.8..1.2));
        tokio::time::sleep(self.hold.mul_f64(share)).await;
    }
}

/// A fault.
#[async_trait]
pub trait Fault: Send + Sync {
    /// Its name on the command line and in the history.
    fn name(&self) -> &'static str;

    /// What it does, in a few words.
    fn about(&self) -> &'static str;

    fn tools(&self) -> Tools {
        Tools::default()
    }

    /// How long it may take beyond its stay, and how long an application may take to recover afterwards.
    fn patience(&self) -> Duration {
        Duration::from_secs(90)
    }

    /// Strikes, stays, and undoes what it did.
    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect>;
}
