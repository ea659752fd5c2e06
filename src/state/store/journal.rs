//! The recently changed placements of each container, so that a session does not have to read the container's whole list.
//!
//! The journal is local to a manager: it is not in snapshots, and apply never reads it. It is either complete for the
//! revisions that are asked for, or it gives no answer, and the caller reads the whole list.

use imbl::{OrdMap, OrdSet};

use super::{changes::differing, touched::Change};
use crate::{
    State,
    model::{Agent, AgentId, ContainerId, Placement, PlacementId, Revision},
};

/// A container keeps as many entries as it has placements, within these bounds. More would not be faster to read than its list.
const MIN_ENTRIES: usize = 8;
const MAX_ENTRIES: usize = 1_024;

/// The recent changes of each container that has placements.
#[derive(Debug, Clone, Default)]
pub(crate) struct Journal(OrdMap<ContainerId, Recent>);

/// Equal states may have different journals, for example if one of them was read from a snapshot.
impl PartialEq for Journal {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Debug, Clone)]
struct Recent {
    /// Every change after this revision has an entry.
    complete_after: Revision,
    entries: OrdSet<(Revision, PlacementId)>,
}

impl State {
    /// The placements of a container that were added, removed or changed after `revision`, including those whose agent has
    /// another desired state or whose replica has other checkpoints. An id may be repeated. `None` if they are not all known.
    pub fn placements_changed_after(
        &self,
        container: ContainerId,
        revision: Revision,
    ) -> Option<Vec<PlacementId>> {
        let recent = self.index.journal.0.get(&container)?;
        (recent.complete_after..=self.revision)
            .contains(&revision)
            .then(|| {
                let later = recent.entries.range((revision + 1, PlacementId(0))..);
                later.map(|(_, id)| *id).collect()
            })
    }

    /// Records the placements that the current command has affected.
    pub(super) fn update_journal(
        &mut self,
        before: &Self,
        placements: &[Change<PlacementId, Placement>],
        agents: &[Change<AgentId, Agent>],
    ) {
        let mut affected = Vec::new();
        for (id, was, is) in placements {
            affected.extend(was.iter().chain(is).map(|one| (one.container, *id)));
        }
        for (id, was, is) in agents {
            if was.as_ref().map(|one| one.desired) != is.as_ref().map(|one| one.desired) {
                affected.extend(self.placements_of(*id).map(|one| (one.container, one.id)));
            }
        }
        if !before.checkpoints.ptr_eq(&self.checkpoints) {
            for replica in differing(&before.checkpoints, &self.checkpoints) {
                // These come twice a second. Their writer knows them, and any other placement changes before it needs one.
                if self
                    .checkpoint(replica)
                    .is_some_and(|one| one.incremental && one.epoch != 0)
                {
                    continue;
                }
                let placed = self.placements_of_replica(replica);
                affected.extend(placed.map(|one| (one.container, one.id)));
            }
        }
        affected.dedup();
        for (container, id) in affected {
            self.add_to_journal(container, id);
        }
    }

    fn add_to_journal(&mut self, container: ContainerId, id: PlacementId) {
        let Some(count) = self.placed(container).map(|placed| placed.placements.len()) else {
            self.index.journal.0.remove(&container);
            return;
        };
        let revision = self.revision;
        let recent = self.index.journal.0.entry(container).or_insert_with(|| Recent {
            complete_after: revision,
            entries: OrdSet::new(),
        });
        recent.entries.insert((revision, id));
        while recent.entries.len() > count.clamp(MIN_ENTRIES, MAX_ENTRIES)
            && let Some((dropped, _)) = recent.entries.remove_min()
        {
            recent.complete_after = recent.complete_after.max(dropped);
        }
    }
}
