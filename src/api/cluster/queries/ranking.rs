//! Orders states from worst to best, counts objects by state, and selects one page of an ordering.

use std::{cmp::Ordering, marker::PhantomData};

use serde::{Serialize, de::DeserializeOwned};

use crate::{
    api_types::{MailboxState, PoolState, StateCounts},
    model::{AgentState, ContainerState, EngineState},
};

/// The states of one kind of object.
pub(super) trait Ranked: Copy + PartialEq + Serialize + DeserializeOwned + 'static {
    /// Every state, starting with the one that most needs attention.
    const WORST_FIRST: &'static [Self];

    /// The position in [`Self::WORST_FIRST`].
    fn rank(self) -> usize {
        let position = Self::WORST_FIRST.iter().position(|state| *state == self);
        position.unwrap_or_default()
    }
}

/// Implements [`Ranked`], and fails to compile if a state is missing.
macro_rules! ranked {
    ($type:ident: $($state:ident),+) => {
        impl Ranked for $type {
            const WORST_FIRST: &'static [Self] = &[$(Self::$state),+];
        }

        const _: fn($type) = |state| match state {
            $($type::$state)|+ => {}
        };
    };
}

ranked!(AgentState: CrashLoop, Failed, Unschedulable, Pending, Assigned, Starting, Stopping, Running, Paused, Stopped);
ranked!(ContainerState: Lost, Suspect, Candidate, Registered, Ready, Stopped);
ranked!(EngineState: Unreachable, Unknown, Connected);
ranked!(PoolState: Failing, Growing, Shrinking, Deleting, Steady);
ranked!(MailboxState: Full, DeadLetters, Waiting, Empty);

/// Returns the JSON name of an enum value.
pub(super) fn json_name(value: impl Serialize) -> String {
    let name = serde_json::json!(value);
    name.as_str().unwrap_or_default().to_owned()
}

/// The number of objects in each state, by rank.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tally<S>(Vec<usize>, PhantomData<S>);

impl<S: Ranked> Default for Tally<S> {
    fn default() -> Self {
        Self(vec![0; S::WORST_FIRST.len()], PhantomData)
    }
}

impl<S: Ranked> Tally<S> {
    pub(super) fn add(&mut self, state: S, count: usize) {
        self.0[state.rank()] += count;
    }

    /// Removes one object that was added before.
    pub(super) fn remove(&mut self, state: S) {
        self.0[state.rank()] -= 1;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (count, more) in self.0.iter_mut().zip(&other.0) {
            *count += more;
        }
    }

    pub(super) fn get(&self, state: S) -> usize {
        self.0[state.rank()]
    }

    pub(super) fn total(&self) -> usize {
        self.0.iter().sum()
    }

    /// The rank of the worst state that occurs, or that of `normal` if none is worse.
    pub(super) fn worst_rank(&self, normal: S) -> usize {
        let worse = self.0.iter().take(normal.rank());
        worse.take_while(|count| **count == 0).count()
    }

    pub(super) fn counts(&self) -> StateCounts {
        let names = S::WORST_FIRST.iter().map(json_name);
        StateCounts {
            total: self.total(),
            states: names.zip(self.0.iter().copied()).collect(),
        }
    }
}

impl<S: Ranked> FromIterator<S> for Tally<S> {
    fn from_iter<I: IntoIterator<Item = S>>(states: I) -> Self {
        let mut tally = Self::default();
        states.into_iter().for_each(|state| tally.add(state, 1));
        tally
    }
}

/// A range of positions in an ordering.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub offset: usize,
    pub limit: usize,
}

impl Window {
    pub(super) const fn first(limit: usize) -> Self {
        Self { offset: 0, limit }
    }

    /// Returns the items at these positions, in order. Only they are sorted, so the cost is linear in the number of items.
    /// `order` must have no ties, or pages could overlap.
    pub(super) fn select<T>(self, mut items: Vec<T>, order: impl Fn(&T, &T) -> Ordering) -> Vec<T> {
        if self.offset >= items.len() {
            return Vec::new();
        }
        if self.offset > 0 {
            items.select_nth_unstable_by(self.offset, &order);
            items.drain(..self.offset);
        }
        if self.limit < items.len() {
            items.select_nth_unstable_by(self.limit, &order);
            items.truncate(self.limit);
        }
        items.sort_unstable_by(&order);
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_a_slice_of_the_sorted_items() {
        let shuffled: Vec<usize> = (0..101).map(|n| n * 37 % 101).collect();
        for offset in [0, 1, 50, 100, 101, usize::MAX] {
            for limit in [1, 7, 100, 101, 1000] {
                let page = Window { offset, limit }.select(shuffled.clone(), Ord::cmp);
                let expected: Vec<_> = (0..101).skip(offset).take(limit).collect();
                assert_eq!(page, expected, "offset {offset}, limit {limit}");
            }
        }
    }

    #[test]
    fn states_better_than_normal_do_not_change_the_worst_rank() {
        use AgentState::{Failed, Pending, Running, Stopped};
        let worst = |states: &[AgentState]| Tally::from_iter(states.iter().copied()).worst_rank(Running);
        assert_eq!(worst(&[]), Running.rank());
        assert_eq!(worst(&[Stopped]), Running.rank());
        assert_eq!(worst(&[Running, Pending, Failed]), Failed.rank());
    }
}
