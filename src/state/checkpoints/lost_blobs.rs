//! Blobs of which no manager has an intact copy.
//!
//! The leader records each loss once. It is reported until a copy reappears, or until the checkpoints and messages that
//! need the blob are deleted.

use imbl::{OrdMap, ordmap::DiffItem};

use crate::{
    Decision, State,
    command::Outcome,
    model::{BlobId, BlobOwner, EventType, ReplicaId, Revision, Subject, Timestamp},
};

/// The recorded losses that a reader of the state has already seen.
#[derive(Debug, Default)]
pub struct SeenLosses(OrdMap<BlobId, Timestamp>);

impl SeenLosses {
    /// Returns whether a loss was recorded since the previous call. It takes no time while the records stay the same.
    pub fn catch_up(&mut self, state: &State) -> bool {
        if state.lost_blobs.is_empty() && self.0.is_empty() || self.0.ptr_eq(&state.lost_blobs) {
            return false;
        }
        let seen = std::mem::replace(&mut self.0, state.lost_blobs.clone());
        seen.diff(&self.0)
            .any(|change| !matches!(change, DiffItem::Remove(..)))
    }
}

impl State {
    pub(crate) fn record_losses(&mut self, lost: &[(BlobId, BlobOwner)], cleared: &[BlobId]) -> Decision {
        for id in cleared {
            self.lost_blobs.remove(id);
        }
        for (id, owner) in lost {
            if !self.names_blob(*id) || self.lost_blobs.contains_key(id) {
                continue;
            }
            self.lost_blobs.insert(*id, self.now);
            let (subject, name) = match owner {
                BlobOwner::Checkpoint { agent, name, .. } | BlobOwner::States { agent, name } => {
                    (Subject::Agent(*agent), Some(name))
                }
                BlobOwner::Message { address, .. } | BlobOwner::DeadLetter { address, .. } => {
                    (Subject::Mailbox, address.name())
                }
                BlobOwner::Bundle {
                    agent: Some((agent, name)),
                    ..
                } => (Subject::Agent(*agent), Some(name)),
                // Nobody needs it, and it will be collected.
                BlobOwner::Bundle { agent: None, .. } => continue,
            };
            let reason = format!("{owner} is lost on all managers; run `quorate cluster health`");
            self.tell_of(subject, name.cloned(), (EventType::DataLost, reason));
        }
        Ok(Outcome::Done)
    }

    /// The blobs that are recorded as lost. A record briefly outlives the last object that needed its blob.
    pub fn lost_blobs(&self) -> impl Iterator<Item = BlobId> {
        self.lost_blobs.keys().copied()
    }

    /// Whether a blob is recorded as lost.
    pub fn is_blob_lost(&self, id: BlobId) -> bool {
        self.lost_blobs.contains_key(&id)
    }

    /// Whether an incremental save needs a blob that is recorded as lost.
    pub fn is_save_lost(&self, replica: ReplicaId, version: Revision) -> bool {
        !self.lost_blobs.is_empty()
            && self.chain_with(replica, version).is_some_and(|chain| {
                chain
                    .segments(version)
                    .any(|segment| self.is_blob_lost(segment.blob.id))
            })
    }

    /// The objects that need the `wanted` blobs. This scans all checkpoints, bundles and messages.
    pub fn blob_owners(&self, wanted: &dyn Fn(BlobId) -> bool) -> Vec<(BlobId, BlobOwner)> {
        let mut owners = Vec::new();
        for (replica, checkpoints) in &self.checkpoints {
            let parts = checkpoints.iter().flat_map(|one| {
                self.parts_of(*replica, one)
                    .into_iter()
                    .map(move |part| (one, part))
            });
            for (checkpoint, part) in parts.filter(|(_, part)| wanted(part.id)) {
                let owner = self
                    .agents
                    .get(&replica.agent)
                    .map(|agent| BlobOwner::Checkpoint {
                        agent: replica.agent,
                        name: agent.spec.name.clone(),
                        replica: replica.ordinal,
                        version: checkpoint.version,
                    });
                owners.extend(owner.map(|owner| (part.id, owner)));
            }
        }
        for (&id, bundle) in &self.bundles {
            for part in bundle.parts.iter().filter(|part| wanted(part.id)) {
                let agent = self
                    .bundle_user(id)
                    .map(|agent| (agent.id, agent.spec.name.clone()));
                owners.push((part.id, BlobOwner::Bundle { id, agent }));
            }
        }
        for (id, mailbox) in &self.mailboxes {
            for message in mailbox.messages() {
                if let Some(blob) = message.post.blob.filter(|blob| wanted(blob.id)) {
                    let address = self.address_of(id).unwrap_or_else(|| message.post.to.clone());
                    let number = message.number;
                    owners.push((blob.id, BlobOwner::Message { address, number }));
                }
            }
        }
        for (agent, store) in self.key_stores() {
            for pack in store.packs().filter(|pack| wanted(pack.blob.id)) {
                let (agent, name) = (agent.id, agent.spec.name.clone());
                owners.push((pack.blob.id, BlobOwner::States { agent, name }));
            }
        }
        for dead in self.dead_letters.values() {
            if let Some(blob) = dead.message.post.blob.filter(|blob| wanted(blob.id)) {
                let (address, number) = (dead.address.clone(), dead.number);
                owners.push((blob.id, BlobOwner::DeadLetter { address, number }));
            }
        }
        owners
    }
}
