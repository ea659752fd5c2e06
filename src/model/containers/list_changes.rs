//! The difference between two lists of a container's placements.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::session::Assignment;
use crate::PlacementId;

/// The changes from one list of placements to the next. Both lists are sorted by placement id.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ListChanges {
    /// The placements that are new or different.
    pub changed: Vec<Assignment>,
    /// The placements that are no longer listed.
    pub removed: Vec<PlacementId>,
}

impl ListChanges {
    /// Compares two lists.
    pub fn between(old: &[Assignment], new: &[Assignment]) -> Self {
        let (mut changes, mut old) = (Self::default(), old.iter().peekable());
        for one in new {
            while let Some(gone) = old.next_if(|known| known.placement < one.placement) {
                changes.removed.push(gone.placement);
            }
            if old.next_if(|known| known.placement == one.placement) != Some(one) {
                changes.changed.push(one.clone());
            }
        }
        changes.removed.extend(old.map(|gone| gone.placement));
        changes
    }

    /// The number of placements that are changed or removed.
    pub fn count(&self) -> usize {
        self.changed.len() + self.removed.len()
    }

    /// Returns the list that follows `old`.
    pub fn apply(self, old: Vec<Assignment>) -> Vec<Assignment> {
        let all = old.into_iter().chain(self.changed);
        let mut list: BTreeMap<_, _> = all.map(|one| (one.placement, one)).collect();
        for id in &self.removed {
            list.remove(id);
        }
        list.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{AgentId, PlacementRole, ReplicaId};

    fn lists() -> impl Strategy<Value = Vec<Assignment>> {
        let assignment = |(id, run)| Assignment {
            placement: PlacementId(id),
            replica: ReplicaId {
                agent: AgentId(id),
                ordinal: 1,
            },
            epoch: 5,
            generation: 1,
            role: PlacementRole::Active,
            run,
        };
        prop::collection::btree_map(0..12u64, any::<bool>(), 0..12)
            .prop_map(move |all| all.into_iter().map(assignment).collect())
    }

    proptest! {
        #[test]
        fn changes_turn_the_old_list_into_the_new_one_and_repeat_nothing(old in lists(), new in lists()) {
            let changes = ListChanges::between(&old, &new);
            prop_assert!(changes.changed.iter().all(|one| !old.contains(one)));
            prop_assert_eq!(changes.apply(old), new);
        }
    }
}
