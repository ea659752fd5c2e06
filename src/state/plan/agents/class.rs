//! Agents that ask for the same, and the containers that could take them.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, binary_heap::PeekMut},
    sync::Arc,
};

use super::{
    filter_summary,
    fleet::{Fleet, HostIndex, TrackedStrategy},
    score::{Score, score},
};
use crate::{
    fit::{self, Needs},
    model::{AgentSpec, Constraints, Resources, Strategy},
};

/// What agents of one class have in common.
#[derive(Debug, Clone, Copy)]
pub(in crate::plan) struct Key<'a> {
    needs: Needs<'a>,
    strategy: Strategy,
}

/// An owned [`Key`], which can be retained between plans.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::plan) struct OwnedKey {
    resources: Resources,
    constraints: Constraints,
    image: Option<String>,
    image_digest: Option<String>,
    keeps_files: bool,
    strategy: Strategy,
}

impl OwnedKey {
    pub(in crate::plan) fn of(spec: &AgentSpec) -> Self {
        Self {
            resources: spec.resources,
            constraints: spec.constraints.clone(),
            image: spec.image.clone(),
            image_digest: spec.image_digest.clone(),
            keeps_files: spec.keeps_files(),
            strategy: spec.strategy,
        }
    }

    pub(super) fn needs(&self) -> Needs<'_> {
        Needs {
            resources: self.resources,
            constraints: &self.constraints,
            image: self.image.as_deref(),
            image_digest: self.image_digest.as_deref(),
            keeps_files: self.keeps_files,
        }
    }

    pub(in crate::plan) fn key(&self) -> Key<'_> {
        Key {
            needs: self.needs(),
            strategy: self.strategy,
        }
    }
}

/// A class in one plan.
pub(in crate::plan) struct Class<'a> {
    key: Key<'a>,
    followed: TrackedStrategy,
    /// The containers that are what the class asks for and had room when they were last looked at; the best
    /// first.
    heap: BinaryHeap<Reverse<Entry>>,
    /// How many of the fleet's rises it has read.
    read: usize,
    /// Why its agents wait, once one does.
    waits: Option<Arc<str>>,
}

/// Of two entries of one container, only that of its last rise counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    /// Kept files would not be at the path that they have in other containers.
    has_other_path: bool,
    score: Score,
    at: HostIndex,
    rise: u32,
}

impl<'a> Class<'a> {
    pub(in crate::plan) fn of(key: Key<'a>, fleet: &mut Fleet<'a>) -> Self {
        let followed = fleet.follow(key.strategy);
        let mut class = Self {
            key,
            followed,
            heap: BinaryHeap::new(),
            read: fleet.rises(followed).len(),
            waits: None,
        };
        let entries = fleet.hosts().filter_map(|(at, _)| class.entry(fleet, at));
        class.heap = entries.map(Reverse).collect();
        class
    }

    /// The entry of a container if the class may use it as it is now.
    fn entry(&self, fleet: &Fleet<'a>, at: HostIndex) -> Option<Entry> {
        let Key { needs, strategy } = self.key;
        let host = fleet.host(at);
        fit::suited(needs, host.offer()).ok()?;
        fit::left(needs, host.offer()).ok()?;
        fit::runner(needs, host.offer()).ok()?;
        let found = host.offer().container.assessment.as_ref();
        Some(Entry {
            has_other_path: needs.keeps_files && found.is_some_and(|found| found.other_path.is_some()),
            score: score(strategy, host),
            at,
            rise: fleet.rise(self.followed, at),
        })
    }

    /// Pushes those that rose since the class last looked; their entries of before are void.
    fn catch_up(&mut self, fleet: &Fleet<'a>) {
        let rises = fleet.rises(self.followed);
        for (at, rise) in &rises[self.read..] {
            let last = *rise == fleet.rise(self.followed, *at);
            if last && let Some(entry) = self.entry(fleet, *at) {
                self.heap.push(Reverse(entry));
            }
            self.waits = None;
        }
        self.read = rises.len();
    }

    /// Takes room in the best container.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) fn choose(&mut self, fleet: &mut Fleet<'a>) -> Result<HostIndex, Arc<str>> {
        self.catch_up(fleet);
        let (Key { needs, strategy }, followed) = (self.key, self.followed);
        while let Some(mut top) = self.heap.peek_mut() {
            let Entry {
                score: seen,
                at,
                rise,
                ..
            } = top.0;
            let host = fleet.host(at);
            if rise != fleet.rise(followed, at) || fit::left(needs, host.offer()).is_err() {
                // If room comes back, that is a rise.
                PeekMut::pop(top);
                continue;
            }
            let now = score(strategy, host);
            if seen == now {
                fleet.take(at, needs.resources);
                // What the class did itself it knows.
                self.read = fleet.rises(followed).len();
                top.0 = Entry {
                    score: score(strategy, fleet.host(at)),
                    at,
                    rise: fleet.rise(followed, at),
                    ..top.0
                };
                return Ok(at);
            }
            top.0.score = now;
        }
        let waits = self
            .waits
            .get_or_insert_with(|| filter_summary::reason(needs, fleet).into());
        Err(waits.clone())
    }
}

#[cfg(test)]
#[path = "class_tests.rs"]
mod tests;
