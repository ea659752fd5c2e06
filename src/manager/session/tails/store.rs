//! The retained tails in one manager's memory.
//!
//! A tail holds the newest lines of a placement, up to a weight of [`RETAINED_TAIL_BYTES`]. When all tails together exceed the
//! limit, the largest loses its oldest lines. So agents that print a lot cannot push out the last words of the others.
//!
//! Lines are identified by their numbers. Adding them twice, or in any order, gives the same tail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::model::{OutputLine, PlacementId, RETAINED_TAIL_BYTES, ReplicaId, TailChunk};

/// The memory that a line takes in addition to its weight, and that a tail takes in addition to its lines.
const LINE_MEMORY: usize = 64;
const TAIL_MEMORY: usize = 256;

#[derive(Debug)]
struct Tail {
    replica: ReplicaId,
    /// In the order of their numbers.
    lines: VecDeque<OutputLine>,
    weight: usize,
    /// Whether the last sweep found that the placement's log can no longer be requested.
    is_orphan: bool,
}

impl Tail {
    fn memory(&self) -> usize {
        TAIL_MEMORY + self.weight + self.lines.len() * LINE_MEMORY
    }

    fn add(&mut self, line: OutputLine) {
        let at = match self.lines.back() {
            Some(last) if last.number < line.number => Err(self.lines.len()),
            _ => self
                .lines
                .binary_search_by_key(&line.number, |known| known.number),
        };
        if let Err(at) = at {
            self.weight += line.weight();
            self.lines.insert(at, line);
        }
    }

    fn trim_to(&mut self, weight: usize) {
        while self.weight > weight
            && let Some(oldest) = self.lines.pop_front()
        {
            self.weight -= oldest.weight();
        }
        if self.lines.capacity() > self.lines.len() * 2 + 4 {
            self.lines.shrink_to(self.lines.len() * 5 / 4);
        }
    }

    fn to_chunk(&self, placement: PlacementId) -> TailChunk {
        TailChunk {
            placement,
            replica: self.replica,
            lines: self.lines.iter().cloned().collect(),
        }
    }
}

#[derive(Debug)]
pub(super) struct TailStore {
    tails: BTreeMap<PlacementId, Tail>,
    by_memory: BTreeSet<(usize, PlacementId)>,
    memory: usize,
    limit: usize,
}

impl TailStore {
    /// Creates a store that uses about `limit` bytes of memory at most.
    pub fn new(limit: usize) -> Self {
        Self {
            tails: BTreeMap::new(),
            by_memory: BTreeSet::new(),
            memory: 0,
            limit,
        }
    }

    pub fn add(&mut self, chunk: TailChunk) {
        let mut tail = self.remove(chunk.placement).unwrap_or_else(|| Tail {
            replica: chunk.replica,
            lines: VecDeque::new(),
            weight: 0,
            is_orphan: false,
        });
        chunk.lines.into_iter().for_each(|line| tail.add(line));
        tail.trim_to(RETAINED_TAIL_BYTES);
        self.insert(chunk.placement, tail);
        while self.memory > self.limit
            && let Some(&(_, id)) = self.by_memory.last()
            && let Some(mut largest) = self.remove(id)
        {
            largest.trim_to(largest.weight * 7 / 8);
            self.insert(id, largest);
        }
    }

    pub fn get(&self, placement: PlacementId) -> Option<TailChunk> {
        Some(self.tails.get(&placement)?.to_chunk(placement))
    }

    /// Returns the tails from a placement on, until their weight reaches `budget`.
    pub fn page(&self, from: PlacementId, budget: usize) -> Vec<TailChunk> {
        let mut weight = 0;
        let fitting = self.tails.range(from..).take_while(|(_, tail)| {
            let has_room = weight < budget;
            weight += tail.weight;
            has_room
        });
        fitting.map(|(id, tail)| tail.to_chunk(*id)).collect()
    }

    /// Removes the tails that are not wanted in two sweeps in a row. One is not enough, because a copy from another manager may
    /// arrive before this manager's state has the placement.
    pub fn sweep(&mut self, is_wanted: impl Fn(PlacementId, ReplicaId) -> bool) {
        let mut orphans = Vec::new();
        for (id, tail) in &mut self.tails {
            let was_orphan = std::mem::replace(&mut tail.is_orphan, !is_wanted(*id, tail.replica));
            orphans.extend((was_orphan && tail.is_orphan).then_some(*id));
        }
        for id in orphans {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: PlacementId) -> Option<Tail> {
        let tail = self.tails.remove(&id)?;
        self.by_memory.remove(&(tail.memory(), id));
        self.memory -= tail.memory();
        Some(tail)
    }

    fn insert(&mut self, id: PlacementId, tail: Tail) {
        if !tail.lines.is_empty() {
            self.by_memory.insert((tail.memory(), id));
            self.memory += tail.memory();
            self.tails.insert(id, tail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{AgentId, OutputSource, Timestamp};

    /// Each line weighs 1 KiB.
    fn chunk(placement: u64, numbers: impl IntoIterator<Item = u64>) -> TailChunk {
        let line = |number| OutputLine {
            number,
            at: Timestamp(0),
            source: OutputSource::Stdout,
            partial: false,
            text: vec![b'x'; 992].into(),
        };
        let agent = AgentId(placement);
        TailChunk {
            placement: PlacementId(placement),
            replica: ReplicaId { agent, ordinal: 1 },
            lines: numbers.into_iter().map(line).collect(),
        }
    }

    #[test]
    fn a_tail_has_the_newest_lines_once_and_in_order() {
        let mut store = TailStore::new(usize::MAX);
        for numbers in [200..=300, 1..=120, 100..=250] {
            store.add(chunk(1, numbers));
        }
        assert!(store.get(PlacementId(1)) == Some(chunk(1, 45..=300)));
    }

    #[test]
    fn floods_stay_within_the_limit_and_spare_small_tails() {
        let mut store = TailStore::new(1 << 20);
        store.add(chunk(0, 1..=5));
        for placement in 1..=50 {
            store.add(chunk(placement, 1..=300));
        }
        assert!(store.get(PlacementId(0)) == Some(chunk(0, 1..=5)));
        let all = store.page(PlacementId(1), usize::MAX);
        assert_eq!(all.len(), 50);
        assert!(all.iter().all(|tail| tail.lines.last().unwrap().number == 300));
        let weight: usize = all.iter().map(TailChunk::weight).sum();
        assert!((800 << 10..1 << 20).contains(&weight), "{weight}");
        assert_eq!(store.page(PlacementId(0), 6 << 10).len(), 2);
    }

    #[test]
    fn a_tail_is_removed_when_two_sweeps_in_a_row_do_not_want_it() {
        let mut store = TailStore::new(usize::MAX);
        store.add(chunk(1, [1]));
        for is_wanted in [false, true, false] {
            store.sweep(|_, _| is_wanted);
            assert!(store.get(PlacementId(1)).is_some());
        }
        store.sweep(|_, _| false);
        assert_eq!((store.get(PlacementId(1)), store.memory), (None, 0));
    }
}
