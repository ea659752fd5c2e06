//! Reserves disk space for a large save before its first chunk arrives, and finds the managers that have room.
//!
//! A save that ran out of room halfway would leave its chunks on the disk, and stop the saves of all other agents.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Blobs, space::headroom};
use crate::{
    consensus::Level,
    model::{ManagerId, ReplicaId, save::MAX_SEGMENT_BYTES},
    peers::{ConnectionKind, PeerRequest, QuestionId},
};

const ANSWER: Duration = Duration::from_secs(1);

/// Asks how many bytes of disk space a manager lacks for a save of this size. Zero stands for a small one, which may use the headroom.
/// A manager that is low on memory responds with the largest number.
#[derive(Debug, Serialize, Deserialize)]
struct RoomRequest(u64);

impl PeerRequest for RoomRequest {
    const ID: QuestionId = QuestionId(76);
    type Answer = u64;
}

/// One replica's files may grow by this fraction of the headroom while the disk is that full. Otherwise a program that keeps
/// appending would use up the room for everyone's small saves.
const GROWTH_SHARE: u64 = 32;

/// The least size of each replica's files since the disk has had only its headroom left.
#[derive(Debug, Default)]
pub(super) struct SmallSaves(Mutex<BTreeMap<ReplicaId, u64>>);

impl SmallSaves {
    pub(super) fn sizes(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Disk space for the chunks that a save has yet to send.
pub(crate) struct Reservation<'a> {
    blobs: &'a Blobs,
    bytes: u64,
}

impl Reservation<'_> {
    /// Releases the space of a chunk that is on the disk now.
    pub(crate) fn release(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.blobs.reserved.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

impl Blobs {
    pub(super) fn answer_room_requests(self: &Arc<Self>) {
        self.peers.answer(
            ConnectionKind::FORWARD,
            self,
            |blobs, _, RoomRequest(bytes)| async move {
                let reserved = blobs.reserved.load(Ordering::Relaxed);
                let lacking = blobs.lacking_disk_space(reserved.saturating_add(bytes));
                Ok::<_, String>(match (blobs.accepts_saves(), lacking) {
                    (true, _) if bytes == 0 => 0,
                    (false, 0) => u64::MAX,
                    _ => lacking,
                })
            },
        );
    }

    /// Whether this manager has the disk space and the memory for a small save.
    pub(crate) fn accepts_saves(&self) -> bool {
        self.can_store(MAX_SEGMENT_BYTES.into())
    }

    /// Whether a blob fits. It may take a quarter of the free space, and must leave half of the headroom to the log.
    ///
    /// Consensus also counts the room inside the log's files, so its own verdict would let blobs fill the disk.
    pub(super) fn can_store(&self, bytes: u64) -> bool {
        let vitals = self.consensus.vitals();
        let fits = |disk: Level| disk.free / 4 >= bytes && disk.free - bytes >= headroom(disk) / 2;
        vitals.short.is_none() && vitals.disk.is_none_or(fits)
    }

    /// Whether a small save, after which a replica's files have this size, may use the headroom.
    pub(crate) fn admits_small_save(&self, replica: ReplicaId, size: u64) -> bool {
        let mut sizes = self.small_saves.sizes();
        let Some(disk) = self.consensus.vitals().disk.filter(|_| !self.has_disk_space(0)) else {
            return true;
        };
        let least = sizes.entry(replica).or_insert(size);
        *least = size.min(*least);
        size - *least <= headroom(disk) / GROWTH_SHARE
    }

    /// Reserves `bytes` on this manager's disk, or returns how many it lacks.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<Reservation<'_>, u64> {
        let total = self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = Reservation { blobs: self, bytes };
        match self.lacking_disk_space(total) {
            lacking @ 1.. if bytes > 0 => Err(lacking),
            _ => Ok(reservation),
        }
    }

    /// The bytes that each other manager lacks for a save of this size. Those that do not respond are left out.
    pub(crate) async fn shortfalls(&self, bytes: u64) -> BTreeMap<ManagerId, u64> {
        self.peers.ask_others(&RoomRequest(bytes), ANSWER).await.answered
    }

    /// The address at which another manager accepts runners.
    pub(crate) fn session_address(&self, id: ManagerId) -> Option<String> {
        Some(self.peers.others().get(&id)?.info.session.to_string())
    }
}
