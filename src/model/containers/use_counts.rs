//! Reference counts for the specs and inputs that a list of placements names.

use std::collections::BTreeMap;

/// The number of uses of each key. Keys without a use are not stored.
#[derive(Debug)]
pub struct UseCounts<K>(BTreeMap<K, usize>);

impl<K> Default for UseCounts<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> UseCounts<K> {
    /// Adds a use, and returns whether it is the first.
    pub fn acquire(&mut self, key: K) -> bool {
        let count = self.0.entry(key).or_default();
        *count += 1;
        *count == 1
    }

    /// Removes a use, and returns whether it was the last.
    pub fn release(&mut self, key: &K) -> bool {
        let Some(count) = self.0.get_mut(key) else {
            return false;
        };
        *count -= 1;
        *count == 0 && self.0.remove(key).is_some()
    }

    pub fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    /// The keys that are in use, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_kept_from_its_first_use_to_its_last() {
        let mut uses = UseCounts::default();
        assert!(uses.acquire(7) && !uses.acquire(7));
        assert!(!uses.release(&7) && uses.contains(&7));
        assert!(uses.release(&7) && !uses.release(&7));
        assert_eq!(uses.keys().count(), 0);
    }
}
