//! When each drain next needs a step, so that an entry costs nothing for the drains that it leaves alone.

use imbl::{OrdMap, OrdSet};

use crate::{
    Placed,
    model::{ContainerId, Drain, DrainState, OnDeadline, Timestamp},
};

/// The drains whose containers have not become empty.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct DrainIndex {
    drains: OrdMap<ContainerId, Entry>,
    queue: OrdSet<(Timestamp, ContainerId)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Entry {
    deadline: Option<Timestamp>,
    forces: bool,
    /// Its place in the queue.
    due: Option<Timestamp>,
}

impl DrainIndex {
    pub(crate) fn insert(&mut self, id: ContainerId, drain: &Drain, placed: Option<&Placed>) {
        let entry = Entry {
            deadline: drain.deadline.filter(|_| drain.state == DrainState::Draining),
            forces: drain.on_deadline == OnDeadline::Force,
            due: None,
        };
        self.drains.insert(id, entry);
        self.refresh(id, placed);
    }

    pub(crate) fn remove(&mut self, id: ContainerId) {
        if let Some(due) = self.drains.remove(&id).and_then(|entry| entry.due) {
            self.queue.remove(&(due, id));
        }
    }

    /// Must be called whenever the placements of a container change.
    pub(crate) fn refresh(&mut self, id: ContainerId, placed: Option<&Placed>) {
        let Some(&entry) = self.drains.get(&id) else {
            return;
        };
        let due = match placed {
            Some(placed) if placed.ended == 0 => {
                entry.deadline.filter(|_| !entry.forces || placed.staying > 0)
            }
            _ => Some(Timestamp(0)),
        };
        if due != entry.due {
            self.remove(id);
            self.drains.insert(id, Entry { due, ..entry });
            self.queue.extend(due.map(|due| (due, id)));
        }
    }

    /// The containers that are empty, have a placement that has ended, or have a deadline to act on, by id.
    pub(crate) fn due(&self, now: Timestamp) -> Vec<ContainerId> {
        let due = self.queue.iter().take_while(|(due, _)| *due <= now);
        let mut ids: Vec<_> = due.map(|(_, id)| *id).collect();
        ids.sort_unstable();
        ids
    }

    pub(crate) fn containers(&self) -> impl Iterator<Item = &ContainerId> {
        self.drains.keys()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.drains.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{fixture::StateFixture, model::AgentState};

    #[test]
    fn a_waiting_drain_is_not_visited_until_a_placement_ends() {
        let mut bench = StateFixture::with_room(2);
        for id in [1, 2] {
            bench.running_in(&[id], id, 100, json!({}));
            bench.drain(id);
        }
        assert!(bench.state.index.draining.due(Timestamp(u64::MAX)).is_empty());
        bench.report(2, 2, AgentState::Stopped).unwrap();
        let states = [1, 2].map(|id| bench.container(id).drain.as_ref().unwrap().state);
        assert_eq!(states, [DrainState::Draining, DrainState::Drained]);
    }
}
