//! Defines the persistent map from a key to several values that the secondary indexes use.

use imbl::OrdSet;

/// Stores all pairs in one tree, because a set for each key would need much more memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MultiMap<K: Ord, V: Ord>(
    /// Every value is `Some`. `None` sorts first, and so starts the range of a key.
    OrdSet<(K, Option<V>)>,
);

impl<K: Ord + Clone, V: Ord + Clone> MultiMap<K, V> {
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert((key, Some(value)));
    }

    pub fn remove(&mut self, key: K, value: V) {
        self.0.remove(&(key, Some(value)));
    }

    /// Inserts or removes a pair.
    pub fn set(&mut self, key: K, value: V, is_present: bool) {
        if is_present { self.insert(key, value) } else { self.remove(key, value) }
    }

    pub fn contains_key(&self, key: K) -> bool {
        self.get(key).next().is_some()
    }

    /// Returns the values of `key` in ascending order.
    pub fn get(&self, key: K) -> impl Iterator<Item = &V> {
        let pairs = self.0.range((key.clone(), None)..);
        pairs.take_while(move |(found, _)| *found == key).filter_map(|(_, value)| value.as_ref())
    }

    /// Returns all pairs in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)))
    }
}

impl<K: Ord, V: Ord> Default for MultiMap<K, V> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_has_only_its_own_values() {
        let mut map = MultiMap::default();
        for (key, value) in [(2, 'c'), (1, 'z'), (2, 'a'), (3, 'a'), (2, 'b')] {
            map.insert(key, value);
        }
        map.remove(2, 'b');
        let values = [0, 1, 2, 3, 4].map(|key| map.get(key).collect::<String>());
        assert_eq!(values, ["", "z", "ac", "a", ""]);
    }
}
