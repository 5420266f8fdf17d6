//! A limited number of series. When there are more lines, those with the highest values have a series.

use std::collections::BTreeMap;

use super::Values;
use super::series::{Combine, Series};

/// The part of its weight that a series keeps in each step. The weight halves in 17 minutes.
const DECAY: f64 = 0.99;

/// A line replaces a series whose weight is this many times lower. Otherwise similar lines would keep replacing each other.
const REPLACE_FACTOR: f64 = 2.0;

#[derive(Debug)]
pub(super) struct Table<K, const MAX: usize> {
    pub(super) series: BTreeMap<K, Series>,
    /// The highest recent value of each series.
    weights: BTreeMap<K, f64>,
    /// Whether a line had no room in the last step.
    pub(super) is_full: bool,
}

impl<K, const MAX: usize> Default for Table<K, MAX> {
    fn default() -> Self {
        Self {
            series: BTreeMap::new(),
            weights: BTreeMap::new(),
            is_full: false,
        }
    }
}

fn weight([first, second]: Values) -> f64 {
    first.or(second).unwrap_or(0.0)
}

impl<K: Ord + Clone, const MAX: usize> Table<K, MAX> {
    pub(super) fn record(
        &mut self,
        step: i64,
        lines: impl Iterator<Item = (K, Values)>,
        over_time: Combine,
    ) {
        self.series.retain(|_, it| !it.is_over(step));
        self.weights.retain(|key, weight| {
            *weight *= DECAY;
            self.series.contains_key(key)
        });
        let (known, mut new): (Vec<_>, Vec<_>) =
            lines.partition(|(key, _)| self.series.contains_key(key));
        for (key, values) in known {
            self.record_one(step, key, values, over_time);
        }
        new.sort_by(|one, other| weight(other.1).total_cmp(&weight(one.1)));
        let mut lightest: Vec<_> = self
            .weights
            .iter()
            .map(|(key, it)| (*it, key.clone()))
            .collect();
        lightest.sort_by(|one, other| other.0.total_cmp(&one.0));
        self.is_full = false;
        for (key, values) in new {
            if self.series.len() >= MAX {
                let Some((_, replaced)) =
                    lightest.pop_if(|it| it.0 * REPLACE_FACTOR < weight(values))
                else {
                    self.is_full = true;
                    return;
                };
                self.series.remove(&replaced);
                self.weights.remove(&replaced);
            }
            self.record_one(step, key, values, over_time);
        }
    }

    fn record_one(&mut self, step: i64, key: K, values: Values, over_time: Combine) {
        let highest = self.weights.entry(key.clone()).or_default();
        *highest = highest.max(weight(values));
        self.series
            .entry(key)
            .or_default()
            .record(step, values, over_time);
    }
}
