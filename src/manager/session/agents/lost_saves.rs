//! Tells a runner which of its replicas' saves are lost. An idle replica would not find out, and its disk has the only copy.

use crate::{
    model::{ContainerId, Placement, session::FromManager},
    state::{SeenLosses, State},
};

/// The losses that one session has dealt with. A new session begins with none, so a frame that was not delivered is sent again.
#[derive(Default)]
pub(in crate::session) struct LostSaves(SeenLosses);

impl LostSaves {
    /// The frames for the losses that were recorded since the previous call.
    pub(in crate::session) fn frames(&mut self, state: &State, id: ContainerId) -> Vec<FromManager> {
        // A runner of 0.4.0 cannot decode the frame, and asks every ten minutes.
        let is_due = self.0.catch_up(state)
            && state
                .container(id)
                .is_some_and(|one| one.capabilities.is_0_5_or_later());
        if !is_due {
            return Vec::new();
        }
        let is_lost = |one: &Placement| {
            state
                .checkpoint(one.replica)
                .is_some_and(|latest| state.is_save_lost(one.replica, latest.version))
        };
        let lost = state.placements_in(id).filter(|one| is_lost(one));
        lost.map(|one| FromManager::SaveLost { placement: one.id })
            .collect()
    }
}
