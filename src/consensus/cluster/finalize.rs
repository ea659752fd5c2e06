//! The cluster version: raising it, and what a manager does that does not know it.
//!
//! The leader raises it when every manager, learners too, says that it speaks the last version that any of them
//! speaks. No manager is added meanwhile, and afterwards none is let in that is older. One that is started with an
//! older program all the same ends before it applies what it does not know, and leaves its data as they are.
//!
//! A cluster below [`Versions::FLOOR`] needs no operator. Any manager, leader or not, finalizes it at the floor when it starts, and
//! before it proposes anything else. It asks no other manager, because all managers that it can connect to support the floor.

use std::{io, sync::Arc, time::Duration};

use openraft::{EntryPayload, Membership};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::{
    command::{ClusterCommand, Command, Principal, Proposal},
    core::Core,
    error::{MembershipError, ProposeError},
    handle::{Consensus, DEADLINE},
    model::{ManagerId, Member, Versions},
};

/// The pause between attempts to finalize a cluster at the floor.
const RETRY: Duration = Duration::from_millis(250);

/// Finalizes an existing cluster at the floor, even if nothing is proposed. A new cluster is finalized when it is founded.
pub(crate) async fn reach_floor(consensus: Consensus) {
    let mut applied = consensus.watch_applied();
    while consensus.objects().cluster_id().is_none() {
        if applied.changed().await.is_err() {
            return;
        }
    }
    while let Err(error) = consensus.raise_to_floor().await {
        debug!(%error, "the cluster is not finalized at the lowest supported version yet; retrying");
        sleep(RETRY).await;
    }
}

impl Consensus {
    /// Returns once a `Finalize` at [`Versions::FLOOR`] or later is committed, and proposes one if there is none.
    ///
    /// # Errors
    /// [`ProposeError::NotTaken`], even if the outcome of the `Finalize` is unknown: the caller's own command was not proposed.
    pub(crate) async fn raise_to_floor(&self) -> Result<(), ProposeError> {
        let version = Versions::FLOOR;
        let raise = async {
            let _turn = self.shared.raising.lock().await;
            if self.objects().cluster_version() >= version {
                return Ok(());
            }
            // After a restart, the log may not be applied yet.
            let state = self.read().await.map_err(|error| error.to_string())?;
            if state.cluster_version() >= version {
                return Ok(());
            }
            info!(
                from = state.cluster_version(),
                version, "finalizing the cluster at the lowest version that this manager supports"
            );
            let finalize = Command::Cluster(ClusterCommand::Finalize { version });
            let admitted = self.admit(Principal::Manager, None, finalize);
            let (pending, wait) = admitted.map_err(|error| error.to_string())?;
            let reply = self.submit(pending, wait).await;
            reply.map(drop).map_err(|error| error.to_string())
        };
        timeout(DEADLINE, raise)
            .await
            .unwrap_or_else(|_| Err(format!("timed out after {DEADLINE:?}")))
            .map_err(ProposeError::NotTaken)
    }
}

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
