//! The part of a change of the managers that is about blobs. The log has only their names, so a manager that has all of the log
//! may still lack most of them. It must not count as one of those who hold them.

use crate::{
    core::{Core, ROUND},
    error::MembershipError,
    model::ManagerId,
    peers::{ConnectionKind, RequestError},
    replication::requests::FetchStatusRequest,
    state::State,
};

impl Core {
    async fn is_fetching(&self, state: &State, id: ManagerId) -> Result<bool, RequestError> {
        if id == self.me.id || state.blobs().next().is_none() {
            return Ok(false);
        }
        self.peers
            .ask_on(ConnectionKind::BLOB_PARTS, id, &FetchStatusRequest, ROUND * 4)
            .await
    }

    /// Whether a learner has said that it has the blobs.
    pub(super) async fn has_fetched(&self, state: &State, id: ManagerId) -> bool {
        matches!(self.is_fetching(state, id).await, Ok(false))
    }

    /// Refuses while one of those who stay says that it is fetching. One that is silent does not hold up a removal.
    pub(super) async fn check_fetched(
        &self,
        staying: impl IntoIterator<Item = &ManagerId>,
    ) -> Result<(), MembershipError> {
        let state = self.confirmed_state().await?;
        for &id in staying {
            if matches!(self.is_fetching(&state, id).await, Ok(true)) {
                return Err(MembershipError::Conflict(format!(
                    "manager {id} is still fetching checkpoints: try again when `quorate cluster status` shows none missing"
                )));
            }
        }
        Ok(())
    }
}
