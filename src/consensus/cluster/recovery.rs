//! What one manager has left of a cluster whose quorum is lost for good, and the snapshot that makes a cluster of it.
//!
//! The snapshot is the only thing that decides. A crash before it is kept leaves the manager as it was, with a later vote. After
//! it, raft finds a snapshot beyond the end of its log, and drops the log as it does after one from a leader.

use std::{collections::BTreeMap, io, time::SystemTime};

use openraft::{
    Membership,
    storage::{RaftLogReader, RaftLogStorage},
    vote::RaftLeaderId,
};

use super::finalize;
use crate::{
    model::{ManagerId, Member},
    start::Stores,
    state::State,
    storage::state_machine::{SnapshotFiles, apply_entry, decode_meta, read_state},
    types::{LogId, SnapshotMeta, StoredMembership, Vote},
};

/// The state after the last entry in a manager's log. Entries that the manager does not know to be committed are included,
/// because they may have been acknowledged.
#[derive(Debug)]
pub struct RecoveredState {
    /// The state.
    pub state: State,
    /// The managers of the lost cluster.
    pub members: BTreeMap<ManagerId, Member>,
    /// See [`State::recover_at`].
    pub keep_running: bool,
    files: SnapshotFiles,
}

impl RecoveredState {
    /// Reads the latest snapshot and the log behind it. Blocks.
    ///
    /// # Errors
    /// When they are damaged, or were written by a newer program.
    pub async fn read(Stores { mut log, snapshots }: Stores) -> io::Result<Self> {
        let (mut state, mut membership, mut next) = (State::default(), StoredMembership::default(), 0);
        if let Some(file) = snapshots.latest() {
            let meta = decode_meta(&file)?;
            next = meta.last_log_id.map_or(0, |last| last.index + 1);
            (state, membership) = (read_state(&file)?, meta.last_membership);
        }
        let end = log.get_log_state().await?.last_log_id;
        let end = end.map_or(0, |last| last.index + 1);
        while next < end {
            let entries = log.limited_get_log_entries(next, end).await?;
            if entries.first().is_none_or(|first| first.log_id.index != next) {
                let hole = format!("entry {next} is neither in the log nor in a snapshot");
                return Err(io::Error::new(io::ErrorKind::InvalidData, hole));
            }
            for entry in entries {
                finalize::beyond(&entry.payload).map_or(Ok(()), Err)?;
                apply_entry(&mut state, &mut membership, entry);
                next += 1;
            }
        }
        let members = membership.nodes().map(|(id, member)| (*id, member.clone()));
        Ok(Self {
            state,
            members: members.collect(),
            keep_running: false,
            files: SnapshotFiles { snapshots, log },
        })
    }

    /// Makes a new cluster whose only manager is `id`. The stores are closed afterwards.
    ///
    /// # Errors
    /// When the disk takes no more.
    pub async fn recover(mut self, id: ManagerId, cluster_id: String) -> io::Result<()> {
        let (now, members) = (SystemTime::now().into(), self.members.keys().copied().collect());
        self.state
            .recover_at(now, cluster_id, id, members, self.keep_running);
        self.members.retain(|member, _| *member == id);
        self.keep(id).await
    }

    /// Makes empty stores those of the only manager of a cluster, whose state was [restored](State::restore_at) for it. They are closed
    /// afterwards.
    ///
    /// # Errors
    /// When the disk takes no more.
    pub async fn restore(
        Stores { log, snapshots }: Stores,
        state: State,
        (id, member): (ManagerId, Member),
    ) -> io::Result<()> {
        let (members, files) = ([(id, member)].into(), SnapshotFiles { snapshots, log });
        Self {
            state,
            members,
            keep_running: false,
            files,
        }
        .keep(id)
        .await
    }

    async fn keep(mut self, id: ManagerId) -> io::Result<()> {
        let state = &self.state;
        let alone = Membership::new(vec![[id].into()], self.members).map_err(io::Error::other)?;
        let vote = Vote::new(state.term(), id);
        let last = Some(LogId::new(vote.leader_id.to_committed(), state.revision()));
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: StoredMembership::new(last, alone),
        };
        self.files.log.save_vote(&Vote::new(state.term() + 1, id)).await?;
        self.files.write(&meta, self.state).await?;
        self.files.log.close().await;
        Ok(())
    }
}
