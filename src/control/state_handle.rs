//! What a control loop needs of the replicated state.

use std::{future::Future, sync::Arc, time::SystemTime};

use tokio::sync::watch;

use crate::{
    command::{Command, ControllerKind, Principal, Reply},
    consensus::{Consensus, Leadership, ProposeError},
    model::{Revision, Tables, Timestamp},
    state::State,
};

/// Proposes, and shows the state as it is here. [`Consensus`] in life, one process in tests.
pub trait StateHandle: Clone + Send + Sync + 'static {
    /// Proposes a command for a loop and waits for its answer.
    fn propose(
        &self,
        by: ControllerKind,
        command: Command,
    ) -> impl Future<Output = Result<Reply, ProposeError>> + Send;

    /// The state as it is here, perhaps without the latest writes of configs.
    fn state(&self) -> Arc<State>;

    /// Wakes after a change of one of these tables; not of configs.
    fn watch(&self, tables: Tables) -> watch::Receiver<Revision>;

    /// Wakes when this manager starts or stops leading.
    fn watch_leadership(&self) -> watch::Receiver<Option<Leadership>>;

    /// Where runners reach the managers.
    fn session_addresses(&self) -> Vec<String>;

    /// Whether a quorum confirms the leader now.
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
