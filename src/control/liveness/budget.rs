//! Limits the liveness changes of one check by the number of placements that they affect.
//!
//! A change rewrites every placement of its container, on every manager. When many runners are late because the managers are busy,
//! unlimited changes would make them busier. A change that does not fit is proposed by a later check, if it is still due.

use std::sync::Arc;

use crate::{
    model::{Container, ContainerState},
    plan::LivenessTransition,
    state::State,
};

/// The placements that one check may put in doubt. Most such containers are ready again soon, which rewrites them a second time.
const SUSPECTED: usize = 2_000;

/// The placements that the other changes of one check may affect.
const OTHERS: usize = 8_000;

/// Keeps the first changes of each kind, up to the one that reaches or exceeds its limit.
pub(super) fn limit(changes: &mut Vec<(Arc<Container>, LivenessTransition)>, state: &State) {
    let (mut suspected, mut others) = (SUSPECTED, OTHERS);
    changes.retain(|(container, change)| {
        let left = match change.state {
            ContainerState::Suspect => &mut suspected,
            _ => &mut others,
        };
        let placements = state.placed(container.id).map_or(0, |one| one.placements.len());
        let fits = *left > 0 || placements == 0;
        *left = left.saturating_sub(placements);
        fits
    });
}
