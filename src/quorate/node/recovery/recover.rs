//! `quorate cluster recover`: turns one manager of a cluster that has permanently lost its quorum into a new cluster.
//!
//! Recovery works on the data directory of a stopped manager. Two clusters must not control the same runners, so it fails while
//! any process listens at another manager's address, and waits until all leases that those managers may have granted have
//! expired. It cannot verify that the other managers will never return: the operator confirms that.

use std::{io, path::Path, time::Duration};

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::{
    consensus::{Fatal, RecoveredState, StartError, Stores},
    dns,
    model::{ManagerId, PeerInfo, Revision},
    node::{IdentityError, access::identity},
    security::{Fingerprint, encode_id},
};

/// How long another manager has to take a connection.
const DIAL: Duration = Duration::from_secs(2);

/// Why no cluster was made.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The directory is not a manager's.
    #[error("this is not the data directory of a manager")]
    Identity(#[from] IdentityError),
    /// The directory has to be converted first.
    #[error(transparent)]
    OldFormat(IdentityError),
    /// The stores can't be opened.
    #[error("cannot recover the cluster from this data directory now")]
    Stores(#[from] StartError),
    /// They can't be read or written.
    #[error("cannot read or write the Raft log or the snapshots")]
    Storage(#[from] io::Error),
    /// The manager is not in the cluster.
    #[error("manager {0} is not a member of a cluster: recover from the data directory of another manager")]
    NoMember(ManagerId),
    /// The CA was replaced, and the manager had not got the new keys yet.
    #[error(
        "manager {0} does not have the keys of the cluster's latest CA: recover from the data directory of another manager"
    )]
    NoKeys(ManagerId),
    /// There is nobody to do without.
    #[error(
        "manager {0} is the only manager of its cluster, so there is nothing to recover: start it normally"
    )]
    Alone(ManagerId),
    /// Another manager may run.
    #[error(
        "a process is listening at {address}, the address of manager {id}: stop that manager permanently, or pass \
         --force if the process is another program"
    )]
    Lives {
        /// Which manager.
        id: ManagerId,
        /// Where managers reached it.
        address: String,
    },
}

/// A recovery that has changed nothing yet. No manager can start on its directory meanwhile.
#[derive(Debug)]
pub struct Recovery {
    /// The manager that goes on.
    pub id: ManagerId,
    remains: RecoveredState,
    force: bool,
}

impl Recovery {
    /// Reads a manager's data directory. With `force` it does not matter who listens where the others were.
    ///
    /// # Errors
    /// [`RecoveryError`].
    pub async fn prepare(dir: &Path, force: bool, fatal: Fatal) -> Result<Self, RecoveryError> {
        identity::refuse_old_format(dir).map_err(RecoveryError::OldFormat)?;
        let (id, keyring) = identity::manager_of(dir)?;
        let remains = RecoveredState::read(Stores::open(dir, fatal).await?).await?;
        let state = &remains.state;
        if state.cluster_id().is_none() || !remains.members.contains_key(&id) || state.manager_pin(id).retired
        {
            return Err(RecoveryError::NoMember(id));
        }
        let last = state.authority().cas.last();
        if last.is_some_and(|ca| keyring.share(Fingerprint::from_bytes(ca.fingerprint)).is_none()) {
            return Err(RecoveryError::NoKeys(id));
        }
        let recovery = Self { id, remains, force };
        if recovery.others().is_empty() {
            return Err(RecoveryError::Alone(id));
        }
        recovery.nobody_listens().await?;
        Ok(recovery)
    }

    /// The last revision that this manager has. What came later is lost.
    pub fn revision(&self) -> Revision {
        self.remains.state.revision()
    }

    /// The managers that will be removed.
    pub fn others(&self) -> Vec<ManagerId> {
        let all = self.remains.members.keys().copied();
        all.filter(|id| *id != self.id).collect()
    }

    /// Whether `at_least_once` agents that have a mailbox keep their processes. By default they restart from their checkpoints.
    #[must_use]
    pub fn keep_running(mut self, keep: bool) -> Self {
        self.remains.keep_running = keep;
        self
    }

    /// How long exclusive agents may still act under leases of the lost cluster, as far as this manager knows.
    pub fn fence(&self) -> Duration {
        self.remains.state.liveness().in_force().fence
    }

    /// Waits for so long, and makes the new cluster; gives its id.
    ///
    /// # Errors
    /// [`RecoveryError`]. It can be tried again then.
    pub async fn carry_out(self, wait: Duration) -> Result<String, RecoveryError> {
        // This manager may not know where exclusive agents run, so the next leader would not wait for them.
        sleep(wait).await;
        self.nobody_listens().await?;
        let cluster_id = encode_id(rand::random());
        self.remains.recover(self.id, cluster_id.clone()).await?;
        Ok(cluster_id)
    }

    async fn nobody_listens(&self) -> Result<(), RecoveryError> {
        let others = self.remains.members.iter();
        let others = others.filter(|(id, _)| **id != self.id && !self.force);
        nobody_listens(others.map(|(id, member)| (*id, &member.info))).await
    }
}

/// That nothing listens where these managers were.
pub(super) async fn nobody_listens(
    managers: impl Iterator<Item = (ManagerId, &PeerInfo)>,
) -> Result<(), RecoveryError> {
    let tried = managers.map(async |(id, info)| {
        let address = info.peer.clone();
        match timeout(DIAL, dns::connect(&address)).await {
            Ok(Ok(_)) => Err(RecoveryError::Lives { id, address }),
            _ => Ok(()),
        }
    });
    join_all(tried).await.into_iter().collect()
}
