//! Provides a map from keys to indexes that avoids hashing while it is small, as it is for nearly
//! every answer.

use std::collections::HashMap;
use std::hash::Hash;

use foldhash::fast::FixedState;
use smallvec::SmallVec;

pub(super) struct SmallIndexMap<K> {
    /// The first `INLINE_MAX` entries, which are searched linearly.
    inline: SmallVec<(K, usize), INLINE_MAX>,
    spilled: HashMap<K, usize, FixedState>,
}

impl<K: Copy + Eq + Hash> SmallIndexMap<K> {
    pub(super) fn new() -> Self {
        Self { inline: SmallVec::new(), spilled: HashMap::with_hasher(FixedState::default()) }
    }

    pub(super) fn get(&self, key: K) -> Option<usize> {
        let inline = self.inline.iter().find(|(seen, _)| *seen == key).map(|(_, index)| *index);
        if inline.is_some() || self.spilled.is_empty() {
            return inline;
        }
        self.spilled.get(&key).copied()
    }

    /// Inserts a key, which must not be in the map yet.
    pub(super) fn insert(&mut self, key: K, index: usize) {
        if self.inline.len() < INLINE_MAX {
            self.inline.push((key, index));
        } else {
            self.spilled.insert(key, index);
        }
    }
}

/// Up to this many keys, a linear search is faster than hashing.
const INLINE_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_works_before_and_after_spilling() {
        let mut map = SmallIndexMap::new();
        for key in 0..100_usize {
            assert_eq!(map.get(key), None);
            map.insert(key, key * 2);
            assert!((0..=key).all(|key| map.get(key) == Some(key * 2)));
        }
    }
}
