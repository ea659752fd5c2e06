//! The cluster version: raising it, and what a manager does that does not know it.
//!
//! The leader raises it when every manager, learners too, says that it speaks the last version that any of them
//! speaks. No manager is added meanwhile, and afterwards none is let in that is older. One that is started with an
//! older program all the same ends before it applies what it does not know, and leaves its data as they are.

use std::{io, sync::Arc};

use openraft::{EntryPayload, Membership};
use tracing::info;

use crate::{
    command::{ClusterCommand, Command, Principal, Proposal},
    core::Core,
    error::MembershipError,
    handle::DEADLINE,
    model::{ManagerId, Member, Versions},
};

impl Core {
    /// Raises the cluster version; only on the leader.
    pub(crate) async fn finalize(&self) -> Result<(), MembershipError> {
        // Nothing was changed yet: it may be asked again.
        let state = self.confirmed_state().await;
        let state = state.map_err(|why| MembershipError::NotTaken(why.to_string()))?;
        let mut answers = self.peers.ask_versions(DEADLINE).await;
        answers.answered.insert(self.me.id, Versions::of_managers());
        let highest = answers.answered.values().map(|versions| versions.highest());
        let version = highest.max().unwrap_or_default();
        if version <= state.cluster_version() {
            return Ok(());
        }
        let silent = &answers.unanswered;
        if !silent.is_empty() {
            return Err(MembershipError::Conflict(format!(
                "manager {} is not responding, and every manager must confirm that it supports cluster version \
                 {version}: bring it back or remove it first",
                listed(silent)
            )));
        }
        let older = answers.answered.iter().filter(|(_, theirs)| !theirs.has(version));
        let older: Vec<_> = older.map(|(id, _)| *id).collect();
        if !older.is_empty() {
            return Err(MembershipError::Conflict(format!(
                "some managers support cluster version {version}, but manager {} does not: upgrade it first",
                listed(&older)
            )));
        }
        info!(
            version,
            "all managers support a newer cluster version; finalizing the cluster at that version"
        );
        self.write(ClusterCommand::Finalize { version }).await?;
        // An entry right behind it that no older program can read.
        #[cfg(feature = "planted")]
        if plays_next!() {
            self.write(ClusterCommand::Newer(crate::model::next::Newer))
                .await?;
        }
        Ok(())
    }

    /// Commits a command that belongs to a change.
    pub(crate) async fn write(&self, command: ClusterCommand) -> Result<(), MembershipError> {
        let proposal = Proposal {
            at: self.log_time().await,
            by: Principal::Manager,
            key: None,
            command: Command::Cluster(command),
        };
        let raft = self.raft.clone();
        self.within(async move { raft.client_write(Arc::new(proposal)).await })
            .await
    }
}

fn listed(managers: &[ManagerId]) -> String {
    let ids: Vec<_> = managers.iter().map(ToString::to_string).collect();
    ids.join(", ")
}

/// Why this program can't apply an entry; `None` when it can.
pub(crate) fn beyond(
    payload: &EntryPayload<Arc<Proposal>, Membership<ManagerId, Member>>,
) -> Option<io::Error> {
    match payload {
        EntryPayload::Normal(proposal) => match proposal.command {
            Command::Cluster(ClusterCommand::Finalize { version }) => check(version).err(),
            _ => None,
        },
        _ => None,
    }
}

/// That this program can go on with a cluster that is finalized at `version`.
///
/// # Errors
/// One that [`is_newer`] knows.
pub(crate) fn check(version: u16) -> io::Result<()> {
    let ours = Versions::of_managers();
    if version <= ours.highest() {
        return Ok(());
    }
    Err(newer(format!(
        "the cluster is finalized at version {version}, but this binary supports {ours}: start this manager with \
         a newer binary; its data is intact"
    )))
}

/// Only a newer program can go on.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Newer(String);

/// An error that says that only a newer program can go on.
pub(crate) fn newer(why: String) -> io::Error {
    io::Error::other(Newer(why))
}

/// Whether an error is such a one.
pub(crate) fn is_newer(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|why| why.is::<Newer>())
}
