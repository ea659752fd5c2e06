//! The replicas of one agent.
//!
//! Each change of a placement makes another version of its agent, and an agent may have a thousand replicas. So they are
//! kept in chunks that the versions share: a change copies one chunk, and a comparison passes over all others.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::SerializeSeq};

use crate::Replica;

/// Replicas in a chunk: the root of [`MAX_REPLICAS`](crate::MAX_REPLICAS), about.
const CHUNK: usize = 32;

/// Replicas in the order of their ordinals, which begin with 1. They are written as one list.
#[derive(Debug, Clone, Default, Eq)]
pub struct Replicas(Box<[Arc<[Replica]>]>);

impl Replicas {
    /// How many there are.
    pub fn len(&self) -> usize {
        let last = self.0.split_last();
        last.map_or(0, |(last, full)| full.len() * CHUNK + last.len())
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &Replica> {
        self.0.iter().flat_map(|chunk| chunk.iter())
    }

    /// All of them, to be changed.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        self.0.iter_mut().flat_map(Arc::make_mut)
    }

    /// The one with this ordinal.
    pub fn get(&self, ordinal: u32) -> Option<&Replica> {
        let place = place_of(ordinal)?;
        self.0.get(place / CHUNK)?.get(place % CHUNK)
    }

    /// The one with this ordinal, to be changed.
    pub fn get_mut(&mut self, ordinal: u32) -> Option<&mut Replica> {
        let place = place_of(ordinal)?;
        Arc::make_mut(self.0.get_mut(place / CHUNK)?).get_mut(place % CHUNK)
    }

    /// The ordinals of those that differ, or that only one side has, in order.
    pub fn differing<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = u32> + 'a {
        let shared = |n: &usize| {
            let both = self.0.get(*n).zip(other.0.get(*n));
            both.is_some_and(|(one, another)| Arc::ptr_eq(one, another))
        };
        let chunks = 0..self.0.len().max(other.0.len());
        let ordinals = chunks.filter(move |n| !shared(n)).flat_map(ordinals_in);
        ordinals.filter(|ordinal| self.get(*ordinal) != other.get(*ordinal))
    }
}

fn place_of(ordinal: u32) -> Option<usize> {
    usize::try_from(ordinal).ok()?.checked_sub(1)
}

fn ordinals_in(chunk: usize) -> Range<u32> {
    // An agent has far fewer replicas than `u32` counts.
    let first = (chunk * CHUNK) as u32 + 1;
    first..first + CHUNK as u32
}

impl PartialEq for Replicas {
    fn eq(&self, other: &Self) -> bool {
        self.differing(other).next().is_none()
    }
}

impl FromIterator<Replica> for Replicas {
    fn from_iter<I: IntoIterator<Item = Replica>>(replicas: I) -> Self {
        let all = Vec::from_iter(replicas);
        Self(all.chunks(CHUNK).map(Arc::from).collect())
    }
}

impl Serialize for Replicas {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut list = to.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|one| list.serialize_element(one))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for Replicas {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Vec::<Replica>::deserialize(from).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(count: u64) -> Vec<Replica> {
        let of = |epoch| Replica {
            epoch,
            ..Replica::default()
        };
        (1..=count).map(of).collect()
    }

    #[test]
    fn they_are_a_list_whatever_their_number() {
        for count in [0, 1, 31, 32, 33, 64, 1_000] {
            let list = numbered(count);
            let replicas = Replicas::from_iter(list.clone());
            assert!(replicas.iter().eq(&list) && replicas.len() == list.len());
            let found = (0..1_100).filter_map(|ordinal| Some((ordinal, replicas.get(ordinal)?.epoch)));
            assert!(found.eq((1..).zip(1..=count)));
            let bytes = postcard::to_vec(&replicas).unwrap();
            assert_eq!(bytes, postcard::to_vec(&list).unwrap());
            assert_eq!(postcard::from_bytes::<Replicas>(&bytes).unwrap(), replicas);
        }
    }

    #[test]
    fn a_change_copies_one_chunk_and_is_all_that_differs() {
        let before = Replicas::from_iter(numbered(1_000));
        let mut after = before.clone();
        after.get_mut(33).unwrap().moves = 1;
        let chunks = before.0.iter().zip(&after.0);
        assert_eq!(chunks.filter(|(old, new)| !Arc::ptr_eq(old, new)).count(), 1);
        assert_eq!(Vec::from_iter(before.differing(&after)), [33]);
        assert_ne!(before, after);

        let (few, more) = (
            Replicas::from_iter(numbered(31)),
            Replicas::from_iter(numbered(34)),
        );
        assert_eq!(Vec::from_iter(few.differing(&more)), [32, 33, 34]);
        assert_eq!(Vec::from_iter(more.differing(&few)), [32, 33, 34]);
    }
}
