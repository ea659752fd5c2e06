//! Agents that have so many replicas together, and how a manager's API shows them.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_client::types::{List, ReplicaCounts};
use quorate_model::{AgentId, DisconnectPolicy, MAX_REPLICAS};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::calls::{COMMAND, Caller, Change, Crowd};
use crate::{cluster::MEMBERS, progress::Progress, scale::stage::PATIENCE};

/// Between two looks at an agent with many replicas. Each costs its manager some milliseconds.
const LOOK: Duration = Duration::from_millis(50);

/// What is read of an agent.
#[derive(Debug, Deserialize)]
pub struct Shown {
    pub id: AgentId,
    pub counts: ReplicaCounts,
}

/// Numbered agents, all alike.
#[derive(Debug, Clone, Copy)]
pub struct Group {
    prefix: &'static str,
    replicas: usize,
    /// Replicas of each agent but the last, which has the rest.
    each: usize,
    on_disconnect: DisconnectPolicy,
}

impl Group {
    /// As few agents as can have these replicas, but one for each manager.
    pub fn large(prefix: &'static str, replicas: usize, on_disconnect: DisconnectPolicy) -> Self {
        let each = replicas.div_ceil(MEMBERS).min(MAX_REPLICAS as usize);
        Self {
            prefix,
            replicas,
            each,
            on_disconnect,
        }
    }

    /// An agent for each replica.
    pub fn singles(prefix: &'static str, replicas: usize) -> Self {
        Self {
            prefix,
            replicas,
            each: 1,
            on_disconnect: DisconnectPolicy::default(),
        }
    }

    /// How many agents there are.
    pub fn agents(self) -> usize {
        self.replicas.div_ceil(self.each)
    }

    /// The name of agent `number`.
    pub fn name(self, number: usize) -> String {
        format!("{}-{number:07}", self.prefix)
    }

    fn replicas_of(self, number: usize) -> usize {
        self.each.min(self.replicas - number * self.each)
    }

    /// The call that deploys agent `number`.
    pub fn deployment(self, number: usize) -> Change {
        Change::deploy(&json!({
            "name": self.name(number),
            "command": COMMAND,
            "replicas": self.replicas_of(number),
            "on_disconnect": self.on_disconnect,
            // The simulated runners have no files.
            "files": {"keep": false},
        }))
    }

    /// Deploys all agents, and gives how often a call had to be repeated.
    ///
    /// # Errors
    /// One is refused.
    pub async fn deploy(self, crowd: Crowd, progress: &Progress) -> Result<u64> {
        crowd
            .make(0..self.agents(), move |number| self.deployment(number), progress)
            .await
    }

    /// Deletes all agents. They are gone only once their runners have stopped them.
    ///
    /// # Errors
    /// That is refused.
    pub async fn delete(self, crowd: Crowd, progress: &Progress) -> Result<u64> {
        crowd
            .make(
                0..self.agents(),
                move |number| Change::delete(&self.name(number)),
                progress,
            )
            .await
    }

    /// Waits until a manager has shown each agent with all its replicas running. The reads are linearizable: a stale
    /// one could show a replica as running where it was before.
    ///
    /// # Errors
    /// It takes too long.
    pub async fn until_running(self, manager: &mut Caller, progress: &Progress) -> Result<()> {
        let deadline = Instant::now() + PATIENCE;
        for number in 0..self.agents() {
            let (name, all) = (self.name(number), self.replicas_of(number));
            progress.counting("agents that run", number, self.agents());
            loop {
                let shown = manager.read::<Shown>(&format!("agents/{name}")).await?;
                if shown.as_ref().is_some_and(|shown| shown.counts.running == all) {
                    break;
                }
                ensure!(
                    Instant::now() < deadline,
                    "{name} does not run after {PATIENCE:?}: {shown:?}"
                );
                sleep(LOOK).await;
            }
        }
        Ok(())
    }
}

/// Waits until a manager knows no agent.
///
/// # Errors
/// It takes too long.
pub async fn until_none(manager: &mut Caller) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let list = manager.read::<List<IgnoredAny>>("agents?limit=1").await?;
        if list.is_some_and(|list| list.items.is_empty()) {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "deleted agents are still there after {PATIENCE:?}"
        );
        sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn the_agents_have_all_replicas_and_none_has_too_many() {
        for (replicas, agents) in [(1, 1), (10, 3), (3001, 4), (100_000, 100)] {
            let group = Group::large("a", replicas, DisconnectPolicy::default());
            let each: Vec<_> = (0..group.agents())
                .map(|number| group.replicas_of(number))
                .collect();
            assert_eq!((each.iter().sum::<usize>(), each.len()), (replicas, agents));
            assert!(each.iter().all(|count| (1..=1000).contains(count)), "{each:?}");
        }
    }
}
