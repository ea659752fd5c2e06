//! A leader that another manager should take over from hands leadership over.
//!
//! Some things may be wrong with such a leader, the worst first:
//!
//! - **its disk is all but full**, and it takes no entries;
//! - **its disk has fallen behind.** The others commit without it, and what it has not written yet stays in its memory.
//!   Above a bound it takes no more proposals, which wait at their managers for the next leader;
//! - **its clock is far off** most managers' clocks;
//! - **it has no [room](crate::storage::pressure) for more.**
//!
//! It goes on unless there is a manager with which less is wrong. So no two hand over to each other again and again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, warn};

use super::status::followers;
use crate::{
    core::{Core, Route},
    error::MembershipError,
    model::ManagerId,
    storage::pressure::ResourcePressure,
};

/// How often a leader looks at itself.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What is wrong with a manager that leads or might lead. The order is that of the fields: the least one leads best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Faults {
    is_full: bool,
    is_behind: bool,
    is_far_off: bool,
    is_short: bool,
}

impl Faults {
    fn of(room: &ResourcePressure, is_behind: bool, is_far_off: bool) -> Self {
        Self {
            is_full: matches!(room, ResourcePressure::None(_)),
            is_behind,
            is_far_off,
            is_short: room.is_short(),
        }
    }

    fn worst(self) -> Option<&'static str> {
        let all = [
            (self.is_full, "its disk is almost full"),
            (
                self.is_behind,
                "its disk has fallen behind those of the other managers",
            ),
            (
                self.is_far_off,
                "its wall clock is far from that of most managers",
            ),
            (self.is_short, "it is low on disk space or memory"),
        ];
        all.into_iter().find_map(|(is_so, why)| is_so.then_some(why))
    }
}

/// Looks after itself until raft ends.
pub(crate) async fn run(core: Arc<Core>) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut committed = None;
    loop {
        looks.tick().await;
        let before = std::mem::replace(&mut committed, core.committed());
        if !matches!(core.route(), Route::Here) {
            continue;
        }
        let own = core.faults(before);
        let Some(why) = own.worst() else {
            continue;
        };
        match core.step_down(own, before).await {
            Ok(()) => warn!(why, "this manager has transferred leadership"),
            Err(error) => {
                debug!(why, %error, "this manager should step down, but could not transfer leadership to a healthier manager")
            }
        }
    }
}

impl Core {
    fn committed(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.local_committed.as_ref().map(|last| last.index)
    }

    /// This leader's; `committed` is what was committed at the look before.
    fn faults(&self, committed: Option<u64>) -> Faults {
        // Where all disks are slow nothing is committed that this one lacks for long, and nobody leads better.
        let is_behind = self.log.is_full() && self.log.durable() < committed;
        Faults::of(&self.rooms.own(), is_behind, self.clocks.is_far_off(self.me.id))
    }

    /// Those of the voters that can lead now.
    fn others_faults(&self, committed: Option<u64>) -> BTreeMap<ManagerId, Faults> {
        let (voters, _) = self.members();
        let able = followers(&self.raft).into_iter();
        let able = able.filter(|(id, other)| *id != self.me.id && other.healthy && voters.contains(id));
        able.filter_map(|(id, other)| {
            // One that has not told of its room yet does so in a moment.
            let room = self.rooms.of(id)?;
            let is_behind = other.matched < committed;
            Some((id, Faults::of(&room, is_behind, self.clocks.is_far_off(id))))
        })
        .collect()
    }

    /// Hands over to the manager with which least is wrong, if that is less than with this one.
    async fn step_down(&self, own: Faults, committed: Option<u64>) -> Result<(), MembershipError> {
        let _turn = self
            .changing
            .try_acquire()
            .map_err(|_| MembershipError::InProgress)?;
        let others = self.others_faults(committed);
        let least = others.values().copied().min();
        let better = others
            .into_iter()
            .filter(|(_, faults)| Some(*faults) == least && *faults < own);
        let better = better.map(|(id, _)| id).collect();
        self.lead_by(self.furthest(&better)?).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One handed over because it had no room, and the other one because its clock was wrong, for ever.
    #[test]
    fn of_two_managers_that_should_not_lead_only_one_hands_over() {
        let (ample, low, none) = (
            ResourcePressure::Ample,
            ResourcePressure::Low("30 MiB".into()),
            ResourcePressure::None("1 MiB".into()),
        );
        let short = Faults::of(&low, false, false);
        let wrong_clock = Faults::of(&ample, false, true);
        let slow = Faults::of(&ample, true, false);
        let full = Faults::of(&none, false, false);
        let ordered = [Faults::default(), short, wrong_clock, slow, full];
        assert!(ordered.is_sorted_by(|a, b| a < b), "{ordered:?}");
        assert_eq!(
            ordered.map(|faults| faults.worst().is_some()),
            [false, true, true, true, true]
        );
    }
}
