//! Numbers the partitions of a replication session. A message costs one lookup for each partition, and all further steps use its slot.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use super::PartitionKey;

/// The number of a partition in its [`Slots`]. After a removal another partition may get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot(usize);

/// A value for each partition of a session.
#[derive(Debug)]
pub struct Slots<T> {
    by_key: HashMap<PartitionKey, Slot, BuildHasherDefault<KeyHasher>>,
    /// `values[slot] = None ⇔ slot ∈ free ⇔ slot ∉ by_key`
    values: Vec<Option<T>>,
    free: Vec<Slot>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            by_key: HashMap::default(),
            values: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slots<T> {
    /// Sets the value of a partition. A known partition keeps its slot.
    pub fn insert(&mut self, key: PartitionKey, value: T) -> Slot {
        let slot = *self.by_key.entry(key).or_insert_with(|| {
            self.free.pop().unwrap_or_else(|| {
                self.values.push(None);
                Slot(self.values.len() - 1)
            })
        });
        self.values[slot.0] = Some(value);
        slot
    }

    pub fn remove(&mut self, key: PartitionKey) -> Option<T> {
        let slot = self.by_key.remove(&key)?;
        self.free.push(slot);
        self.values[slot.0].take()
    }

    pub fn find(&mut self, key: PartitionKey) -> Option<(Slot, &mut T)> {
        let slot = *self.by_key.get(&key)?;
        Some((slot, self.get_mut(slot)?))
    }

    pub fn get(&self, slot: Slot) -> Option<&T> {
        self.values.get(slot.0)?.as_ref()
    }

    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut T> {
        self.values.get_mut(slot.0)?.as_mut()
    }

    /// All values, in the order of their slots.
    pub fn iter(&self) -> impl Iterator<Item = (Slot, &T)> {
        let values = self.values.iter().enumerate();
        values.filter_map(|(at, value)| Some((Slot(at), value.as_ref()?)))
    }
}

/// A queue that has each slot at most once.
#[derive(Debug, Default)]
pub struct SlotQueue {
    order: VecDeque<Slot>,
    /// `is_queued[slot] ⇔ slot ∈ order`
    is_queued: Vec<bool>,
}

impl SlotQueue {
    /// Adds a slot at the end. A queued slot keeps its place.
    pub fn push(&mut self, slot: Slot) {
        if self.is_queued.len() <= slot.0 {
            self.is_queued.resize(slot.0 + 1, false);
        }
        if !std::mem::replace(&mut self.is_queued[slot.0], true) {
            self.order.push_back(slot);
        }
    }

    pub fn pop(&mut self) -> Option<Slot> {
        let slot = self.order.pop_front()?;
        self.is_queued[slot.0] = false;
        Some(slot)
    }

    pub fn len(&self) -> usize {
        self.order.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = Slot> {
        self.order.iter().copied()
    }
}

/// A multiplicative hash. It need not resist chosen keys: topic ids are random, and only nodes of the cluster name them here.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_u64(&mut self, word: u64) {
        /// 2⁶⁴ divided by the golden ratio.
        const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        self.0 = (self.0.rotate_left(32) ^ word).wrapping_mul(FACTOR);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn key(index: i32) -> PartitionKey {
        (Uuid::from_u128(7), index)
    }

    #[test]
    fn a_partition_keeps_its_slot_until_it_is_removed() {
        let mut slots = Slots::default();
        let [first, second] = [0, 1].map(|index| slots.insert(key(index), "old"));
        assert_eq!(slots.insert(key(1), "new"), second);
        assert_eq!(slots.remove(key(0)), Some("old"));
        assert_eq!(slots.remove(key(0)), None);
        assert_eq!(slots.iter().collect::<Vec<_>>(), [(second, &"new")]);
        assert_eq!(slots.insert(key(2), "third"), first);
        assert_eq!(slots.find(key(0)), None);
        assert_eq!(slots.find(key(2)), Some((first, &mut "third")));
    }

    #[test]
    fn a_queued_slot_keeps_its_place() {
        let mut queue = SlotQueue::default();
        for number in [5, 0, 5] {
            queue.push(Slot(number));
        }
        assert_eq!(queue.pop(), Some(Slot(5)));
        queue.push(Slot(5));
        assert_eq!(queue.iter().collect::<Vec<_>>(), [Slot(0), Slot(5)]);
    }
}
