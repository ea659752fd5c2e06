//! Wakes a sleeping agent for a call or a transient message, which bypass the log and so do not wake a replica in apply.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, sleep};

use crate::{
    backoff::Backoff,
    command::{AgentCommand, Command, Principal, SleepCommand},
    consensus::Consensus,
    model::{AgentId, Name, ReplicaId, Timestamp},
};

/// Proposes to wake the replica `ordinal`, or any replica. Returns whether the command was applied.
pub(crate) async fn wake(consensus: &Consensus, agent: AgentId, ordinal: Option<u32>) -> bool {
    let wake = Command::Agent(AgentCommand::Sleep(SleepCommand::Wake { agent, ordinal }));
    let woken = Box::pin(consensus.propose(Principal::Manager, None, wake)).await;
    woken.is_ok()
}

/// Paces the attempts to reach an agent that may be asleep or waking up.
pub(crate) struct WakeUp<'a> {
    consensus: &'a Consensus,
    agent: &'a Name,
    ordinal: Option<u32>,
    limit: Duration,
    began: Instant,
    backoff: Backoff,
}

impl<'a> WakeUp<'a> {
    /// Starts a wait of at most `limit` for the replica `ordinal`, or for any replica.
    pub(crate) fn new(
        consensus: &'a Consensus,
        agent: &'a Name,
        ordinal: Option<u32>,
        limit: Duration,
    ) -> Self {
        Self {
            consensus,
            agent,
            ordinal,
            limit,
            began: Instant::now(),
            backoff: Backoff::new(Duration::from_millis(10), Duration::from_millis(100)),
        }
    }

    /// Call this after an attempt found no process. It wakes a replica if necessary, and returns whether to try again.
    pub(crate) async fn after_no_process(&mut self) -> bool {
        let (state, ordinal) = (std::sync::Arc::clone(&self.consensus.objects()), self.ordinal);
        let sleeper = state
            .find_agent(self.agent)
            .and_then(|agent| state.replica_to_wake(agent.id, ordinal));
        drop(state);
        match sleeper {
            Some(ReplicaId { agent, .. }) if self.began.elapsed() < self.limit => {
                wake(self.consensus, agent, ordinal).await || self.pause().await
            }
            _ => self.is_starting() && self.pause().await,
        }
    }

    /// Call this after a process refused the connection. A new process may not be listening yet. Returns whether to try again.
    pub(crate) async fn after_refusal(&mut self) -> bool {
        self.is_starting() && self.pause().await
    }

    /// Whether a suitable replica is awake, and has not been running for as long as the limit.
    fn is_starting(&self) -> bool {
        let (state, now) = (self.consensus.objects(), Timestamp::from(SystemTime::now()));
        let is_new = |id: ReplicaId| {
            let since = state
                .active(id)
                .filter(|one| !one.leaving)
                .and_then(|one| one.running_since);
            self.ordinal.is_none_or(|ordinal| ordinal == id.ordinal)
                && since.is_none_or(|since| now.since(since) < self.limit)
        };
        let agent = state.find_agent(self.agent);
        agent.is_some_and(|agent| state.awake_replicas(agent.id).any(is_new))
    }

    async fn pause(&mut self) -> bool {
        sleep(self.backoff.pause()).await;
        self.began.elapsed() < self.limit
    }
}
