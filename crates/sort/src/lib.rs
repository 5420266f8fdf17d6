//! A stable sort that is compiled once for all types, which shortens the build.
//!
//! Each call of the standard library's `sort_by` or `sort_by_key` compiles its own copy of the algorithm, about 6 KB of code.
//! [`ColdSort`] gives the same order with one copy. It allocates a list of indexes, and compares through a pointer. Code that runs
//! for each record, or for each produce or fetch request, uses the standard library.

use std::cmp::Ordering;

/// Stable sorts for code off the path of a record.
pub trait ColdSort<T> {
    /// As [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indexes(self.len(), &mut |one, other| {
            compare(&self[one], &self[other])
        });
        permute(sources, &mut |one, other| self.swap(one, other));
    }
}

fn sorted_indexes(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..len).collect();
    indexes.sort_by(|one, other| compare(*one, *other));
    indexes
}

/// Moves the item at `sources[index]` to `index`, one cycle of the permutation after the other.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            // An index that is its own source has its final item.
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_short_list_gets_the_order_of_the_standard_sort() {
        for len in 0..=6_u32 {
            for digits in 0..len.pow(len) {
                let item = |place: u32| (digits / len.pow(place) % len, place);
                let mut sorted: Vec<_> = (0..len).map(item).collect();
                let mut expected = sorted.clone();
                sorted.cold_sort_by_key(|(key, _)| *key);
                expected.sort_by_key(|(key, _)| *key);
                assert_eq!(sorted, expected);
            }
        }
    }
}
