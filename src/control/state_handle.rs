//! The interface between the control loops and the replicated state.

use std::{future::Future, sync::Arc, time::SystemTime};

use tokio::sync::watch;

use crate::{
    command::{Command, ControllerKind, Principal, Reply},
    consensus::{Consensus, Leadership, ProposeError},
    model::{Revision, Tables, Timestamp},
    state::State,
};

/// Reads the local state and proposes commands. Implemented by [`Consensus`], and by a single-node fixture in tests.
pub trait StateHandle: Clone + Send + Sync + 'static {
    /// Proposes a command on behalf of a controller and waits for the reply.
    fn propose(
        &self,
        by: ControllerKind,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ProposeError>> + Send;

    /// Returns this manager's copy of the state, which may lack the latest config writes.
    fn state(&self) -> Arc<State>;

    /// Signals each change to one of these tables. Config changes are not signalled.
    fn watch(&self, tables: Tables) -> watch::Receiver<Revision>;

    /// Signals when this manager gains or loses leadership.
    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>>;

    /// Returns the addresses at which runners reach the managers.
    fn session_addresses(&self) -> Vec<String>;

    /// Whether a quorum currently confirms the leader.
    fn has_quorum(&self) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// This manager's wall clock.
    fn wall(&self) -> Timestamp {
        SystemTime::now().into()
    }
}

impl StateHandle for Consensus {
    async fn propose(&self, by: ControllerKind, command: Command) -> Result<Reply, ProposeError> {
        Self::propose(self, Principal::Loop(by), None, command).await
    }

    async fn has_quorum(&self) -> bool {
        self.read().await.is_ok()
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.objects())
    }

    fn watch(&self, tables: Tables) -> watch::Receiver<Revision> {
        Self::watch(self, tables)
    }

    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>> {
        Self::watch_leadership(self)
    }

    fn session_addresses(&self) -> Vec<String> {
        Self::session_addresses(self)
    }
}
