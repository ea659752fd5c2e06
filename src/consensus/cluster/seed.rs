//! Fills the empty stores of a manager with a given state and membership.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use openraft::{Membership, storage::RaftLogStorage, vote::RaftLeaderId};

use crate::{
    model::{ManagerId, Member},
    start::Stores,
    state::State,
    storage::state_machine::SnapshotFiles,
    types::{LogId, SnapshotMeta, StoredMembership, Vote},
};

impl Stores {
    /// Writes `state` as the snapshot of manager `id`, and closes the stores. Managers that are seeded with the same
    /// state and membership form one cluster.
    ///
    /// # Errors
    /// When a voter is not a member, or the disk fails.
    pub async fn seed(
        self,
        id: ManagerId,
        state: State,
        voters: Vec<BTreeSet<ManagerId>>,
        members: BTreeMap<ManagerId, Member>,
    ) -> io::Result<()> {
        let Self { log, snapshots } = self;
        let mut files = SnapshotFiles { snapshots, log };
        let membership = Membership::new(voters, members).map_err(io::Error::other)?;
        let vote = Vote::new(state.term(), id);
        let last = Some(LogId::new(vote.leader_id.to_committed(), state.revision()));
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: StoredMembership::new(last, membership),
        };
        files.log.save_vote(&Vote::new(state.term() + 1, id)).await?;
        files.write(&meta, state).await?;
        files.log.close().await;
        Ok(())
    }
}
