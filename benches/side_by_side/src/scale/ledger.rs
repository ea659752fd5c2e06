//! Which runner was given which replica, and when. The runners note it themselves, at the moment when it happens.

use std::{collections::HashMap, time::Duration};

use anyhow::{Result, bail};
use quorate_model::{AgentState, ReplicaId, session::PlacementReport};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::stage::PATIENCE;
use crate::progress::Progress;

/// Between two counts that are shown of a wait.
const SHOW: Duration = Duration::from_millis(500);

/// The last time that a replica was given to a runner.
#[derive(Debug, Clone, Copy)]
pub struct Given {
    pub runner: usize,
    pub at: Instant,
}

/// The replicas that were given to runners since it was last cleared. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Ledger(watch::Sender<HashMap<ReplicaId, Given>>);

impl Ledger {
    /// A runner has this to report of a list that it has just got.
    pub fn note(&self, runner: usize, news: &[PlacementReport]) {
        let given = Given {
            runner,
            at: Instant::now(),
        };
        let started = news.iter().filter(|one| one.state == AgentState::Running);
        let mut started = started.map(|one| (one.replica, given)).peekable();
        if started.peek().is_some() {
            self.0.send_modify(|all| all.extend(started));
        }
    }

    /// Forgets everything.
    pub fn clear(&self) {
        self.0.send_replace(HashMap::new());
    }

    /// All that is noted now.
    pub fn all(&self) -> HashMap<ReplicaId, Given> {
        self.0.borrow().clone()
    }

    /// Waits until `count` replicas are noted.
    ///
    /// # Errors
    /// None more is for too long.
    pub async fn until(&self, count: usize, progress: &Progress) -> Result<()> {
        let mut noted = self.0.subscribe();
        let (mut before, mut since) = (0, Instant::now());
        // The sender is in `self`, so only the time can run out.
        while timeout(SHOW, noted.wait_for(|all| all.len() >= count))
            .await
            .is_err()
        {
            let done = self.0.borrow().len();
            progress.counting("assigned", done, count);
            if done > before {
                (before, since) = (done, Instant::now());
            } else if since.elapsed() > PATIENCE {
                bail!("{done} of {count} replicas are assigned, and no more for {PATIENCE:?}");
            }
        }
        Ok(())
    }
}
