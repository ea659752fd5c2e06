//! The load that a mailbox puts on its receivers, for sleep and autoscaling.

use super::Mailbox;
use crate::model::{ReplicaId, hub::Sender};

impl Mailbox {
    /// The number of messages that are queued or held. A series is handled by one receiver at a time, so the result is limited to
    /// `per_series` for each series. A subscription in JetStream counts as one message, because its backlog is not known here.
    pub(crate) fn load(&self, per_series: u64) -> u64 {
        let (messages, series) = self.backlog();
        let load = (messages as u64).min(series as u64 * per_series);
        load.max(u64::from(!self.positions.is_empty()))
    }

    /// Whether the replica holds messages of JetStream that it has not settled.
    pub(crate) fn has_position_held_by(&self, replica: ReplicaId) -> bool {
        let mut holders = self.positions.values().filter_map(|position| position.holder());
        holders.any(|(holder, _)| holder.who == Sender::Replica(replica))
    }

    /// Whether the replica holds messages that it has not settled.
    pub(crate) fn is_held_by(&self, replica: ReplicaId) -> bool {
        self.held_by(Sender::Replica(replica), 0).next().is_some()
    }
}
