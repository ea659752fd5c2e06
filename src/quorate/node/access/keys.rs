//! By what managers know each other and runners: the state holds each one's public key. A manager tells its own once the
//! cluster is founded.

use std::{sync::OnceLock, time::Duration};

use tokio::time::sleep;
use tracing::debug;

use crate::{
    command::{ClusterCommand, Command, Principal},
    consensus::Consensus,
    model::{KeyFingerprint, ManagerId, ManagerPin, ObjectKind, Tables},
    node::base::Base,
    security::{KeyPins, Leaf},
};

/// Between attempts to tell the key.
const PAUSE: Duration = Duration::from_secs(1);

/// The keys, as the state has them. Before consensus runs none is known.
#[derive(Debug, Default)]
pub(in crate::node) struct KnownKeys(OnceLock<Consensus>);

impl KnownKeys {
    /// From here on the state is asked.
    pub fn ask(&self, consensus: &Consensus) {
        // There is one consensus a manager.
        let _ = self.0.set(consensus.clone());
    }
}

impl KeyPins for KnownKeys {
    fn manager(&self, id: ManagerId) -> ManagerPin {
        planted!(WipedManagerReadmitted => return ManagerPin::default(););
        let Some(consensus) = self.0.get() else {
            return ManagerPin::default();
        };
        let pin = consensus.objects().manager_pin(id);
        // One that is being removed has a vote in that until the membership is without it.
        let retired = pin.retired && !consensus.is_member(id);
        ManagerPin { retired, ..pin }
    }

    fn runner(&self, name: &str) -> Option<KeyFingerprint> {
        let state = self.0.get()?.objects();
        state.runner_pin(name.parse().ok()?).map(|pin| pin.key)
    }
}

impl Base {
    /// Has the cluster know this manager by its key.
    pub fn tell_key(&self) -> impl Future<Output = ()> + use<> {
        let identity = self.credentials.with_leaf(Leaf::identity);
        let (consensus, end) = (self.consensus.clone(), self.shutdown.clone());
        async move {
            // A manager's own certificate says who it is.
            if let Ok(identity) = identity {
                end.run_until_cancelled(tell_key(consensus, identity.key)).await;
            }
        }
    }
}

async fn tell_key(consensus: Consensus, key: KeyFingerprint) {
    let id = consensus.id();
    let mut changes = consensus.watch(Tables::of(&[ObjectKind::Cluster]));
    loop {
        let (is_founded, pin) = {
            let state = consensus.objects();
            (state.cluster_id().is_some(), state.manager_pin(id))
        };
        if !is_founded || pin.retired || pin.key == Some(key) {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        }
        let command = Command::Cluster(ClusterCommand::PinManager { id, key });
        match consensus.propose(Principal::Manager, None, command).await {
            Ok(reply) => debug!(%key, result = ?reply.result, "reported this manager's key to the cluster"),
            Err(error) => debug!(%error, "this manager's key is not registered with the cluster yet"),
        }
        // This manager may not have applied it yet.
        sleep(PAUSE).await;
    }
}
