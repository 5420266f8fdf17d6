//! The state of a query between two requests. Clients send it back unchanged, but it is checked like all input.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::api::error::{ApiError, Result};

/// Limit of partitions in a query.
pub(super) const MAX_PARTITIONS: usize = 1000;

/// The offsets of the first fetch backwards.
const FIRST_WINDOW: i64 = 64;

/// A query that reads backwards defers the offsets after its time range if there are more than this many.
const MAX_LEADING_OFFSETS: i64 = 20_000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Cursor {
    /// A topic that is created again has other records at the same offsets.
    pub(super) topic: Uuid,
    /// The time of the first request, Unix ms.
    pub(super) began_ms: i64,
    /// Whether a partition was unavailable. From then on no partition waits for another one.
    #[serde(default)]
    pub(super) has_failed: bool,
    /// Number of offsets in all ranges when they were looked up.
    pub(super) total: i64,
    /// The partitions whose range is not known yet, because their leader has not answered.
    pub(super) unknown: Vec<i32>,
    pub(super) ranges: Vec<Range>,
    /// Offsets that are read after all `ranges`. They follow the end of the time range, so only a record whose timestamp is out
    /// of order can match there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) deferred: Vec<Range>,
}

/// The offsets of a partition that are not delivered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Range {
    #[serde(rename = "p")]
    pub(super) partition: i32,
    #[serde(rename = "f")]
    pub(super) from: i64,
    /// The offset after the last one. In a live tail it is the end of the partition as it was last seen.
    #[serde(rename = "t")]
    pub(super) to: i64,
    /// The timestamp up to which the partition was read. Records of other partitions up to this time can be delivered.
    #[serde(rename = "m")]
    pub(super) reached_ms: Option<i64>,
    /// The offsets of the next fetch backwards.
    #[serde(rename = "w")]
    pub(super) window: i64,
}

impl Range {
    pub(super) fn new(partition: i32, from: i64, to: i64) -> Self {
        Self {
            partition,
            from,
            to: to.max(from),
            reached_ms: None,
            window: FIRST_WINDOW,
        }
    }

    pub(super) fn len(&self) -> i64 {
        self.to - self.from
    }
}

/// Number of offsets in ranges.
pub(super) fn offsets_in(ranges: &[Range]) -> i64 {
    ranges.iter().map(Range::len).fold(0, i64::saturating_add)
}

impl Cursor {
    pub(super) fn encode(&self) -> String {
        // This cannot fail: a cursor has only numbers and an id.
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    pub(super) fn decode(text: &str) -> Result<Self> {
        let json = URL_SAFE_NO_PAD.decode(text).ok();
        let cursor = json.and_then(|json| serde_json::from_slice::<Self>(&json).ok());
        let wrong =
            || ApiError::invalid("the cursor is invalid: use the cursor of the previous response");
        cursor.filter(Self::is_sound).ok_or_else(wrong)
    }

    /// Adds the ranges of partitions that were unknown. Each comes with the offset from which it may be deferred.
    pub(super) fn add(&mut self, found: &[(Range, i64)]) {
        let (whole, mut heads, mut tails) = (found.iter().map(|it| it.0), Vec::new(), Vec::new());
        for (range, boundary) in found {
            let boundary = (*boundary).clamp(range.from, range.to);
            heads.push(Range::new(range.partition, range.from, boundary));
            tails.push(Range::new(range.partition, boundary, range.to));
        }
        let offsets = offsets_in(&heads).saturating_add(offsets_in(&tails));
        self.total = self.total.saturating_add(offsets);
        self.unknown
            .retain(|at| heads.iter().all(|range| range.partition != *at));
        if offsets_in(&tails) > MAX_LEADING_OFFSETS {
            self.ranges.extend(heads);
            self.deferred
                .extend(tails.into_iter().filter(|it| it.len() > 0));
        } else {
            self.ranges.extend(whole);
        }
    }

    /// Removes the finished ranges. The deferred ones follow when no other is left, or when no partition waits for another.
    pub(super) fn advance(&mut self) {
        self.ranges.retain(|range| range.len() > 0);
        if self.ranges.is_empty() || self.has_failed {
            let busy = BTreeSet::from_iter(self.ranges.iter().map(|it| it.partition));
            let is_due = |range: &mut Range| !busy.contains(&range.partition);
            self.ranges.extend(self.deferred.extract_if(.., is_due));
        }
    }

    /// Takes out the ranges of other partitions, as long as one of `first` has offsets to read.
    pub(super) fn postpone_all_but(&mut self, first: &BTreeSet<i32>) -> Vec<Range> {
        let is_first = |range: &Range| first.contains(&range.partition);
        if self.has_failed || !self.ranges.iter().any(|it| is_first(it) && it.len() > 0) {
            return Vec::new();
        }
        self.ranges.extract_if(.., |it| !is_first(it)).collect()
    }

    /// All partitions, except those that have only deferred offsets.
    pub(super) fn partitions(&self) -> impl Iterator<Item = i32> {
        let known = self.ranges.iter().map(|range| range.partition);
        known.chain(self.unknown.iter().copied())
    }

    fn is_sound(&self) -> bool {
        let mut partitions: Vec<i32> = self.partitions().collect();
        partitions.sort_unstable();
        partitions.len() <= MAX_PARTITIONS
            && partitions.is_sorted_by(|one, next| one < next)
            && self.deferred.len() <= MAX_PARTITIONS
            && (self.ranges.iter())
                .chain(&self.deferred)
                .all(|it| 0 <= it.from && it.from <= it.to && it.window > 0)
    }
}
