//! Remembers which process has a task or a context.
//!
//! A replica can always be asked for a task, but not for a context: version 0.3 has no such request, and an agent that answers with
//! messages has no task to list. So the manager that sees a context in a response tells the others, and one that has missed that
//! asks them. This knowledge is in memory only. Without it, the id of a context selects the replica.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    gateway::{
        Gateway,
        recent::{Fingerprint, Recent},
    },
    model::Revision,
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
};

const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// A process: its replica's ordinal, and its epoch.
pub(super) type Owner = (u32, Revision);

pub(in crate::gateway) type Owners = Recent<Owner>;

/// Requests the owner of a context, after recording the one that is given.
#[derive(Debug, Serialize, Deserialize)]
struct OwnerRequest {
    context: Fingerprint,
    learned: Option<Owner>,
}

impl PeerRequest for OwnerRequest {
    const ID: QuestionId = QuestionId(64);
    type Answer = Option<Owner>;
}

/// Returns an empty table, about which the other managers get answers for as long as it lives.
pub(in crate::gateway) fn shared_with(peers: &Peers) -> Arc<Owners> {
    let owners = Arc::<Owners>::default();
    peers.answer(
        ConnectionKind::FORWARD,
        &owners,
        |owners, _, request: OwnerRequest| async move {
            if let Some(owner) = request.learned {
                owners.put(request.context, owner);
            }
            Ok(owners.get(request.context))
        },
    );
    owners
}

impl Gateway {
    /// Records the owner of a context or an MCP task. The other managers are told in the background.
    pub(in crate::gateway) fn learn_owner(&self, context: Fingerprint, owner: Owner) {
        let is_new = self.owners.get(context) != Some(owner);
        self.owners.put(context, owner);
        if is_new {
            let (peers, learned) = (self.deps.peers.clone(), Some(owner));
            self.manager.spawn(async move {
                peers
                    .ask_others(&OwnerRequest { context, learned }, PEER_TIMEOUT)
                    .await;
            });
        }
    }

    /// The owners of a context that the other managers know.
    pub(super) async fn owners_elsewhere(&self, context: Fingerprint) -> Vec<Owner> {
        let (peers, learned) = (self.deps.peers.clone(), None);
        let asked = async move {
            let responses = peers
                .ask_others(&OwnerRequest { context, learned }, PEER_TIMEOUT)
                .await;
            responses.answered.into_values().flatten().collect::<Vec<_>>()
        };
        self.on_manager(asked).await.unwrap_or_default()
    }
}
