//! Compares the records of a topic on both sides.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::operator::Operator;

/// Records with their keys, values, headers and timestamps, by partition and offset.
pub(super) type Records = BTreeMap<(i64, i64), Value>;

/// Reads all records of a topic, also those of aborted transactions.
pub(super) fn read(side: &Operator, topic: &str) -> Result<Records> {
    let text = side.run(&format!(
        "consume {topic} --from beginning --uncommitted --json"
    ))?;
    let mut records = Records::new();
    for line in text.lines() {
        let record: Value = line.parse()?;
        let place = record["partition"].as_i64().zip(record["offset"].as_i64());
        let earlier = records.insert(place.context("a record has no offset")?, record);
        ensure!(earlier.is_none(), "{topic} has an offset twice: {line}");
    }
    Ok(records)
}

/// Keeps the newest record of each key. Each side compacts at its own times.
pub(super) fn newest(records: Records) -> Records {
    let key = |record: &Value| ["partition", "key", "key_hex"].map(|it| record[it].to_string());
    let by_key = records.into_iter().map(|it| (key(&it.1), it));
    BTreeMap::from_iter(by_key).into_values().collect()
}

/// Whether compaction has removed most records.
pub(super) fn has_gaps(records: &Records) -> bool {
    let mut last = BTreeMap::new();
    last.extend(records.keys().copied());
    let offsets: i64 = last.values().map(|offset| offset + 1).sum();
    // Markers take at most every second offset.
    2 * (records.len() as i64) < offsets
}

/// Fails with the first offset at which the sides differ.
pub(super) fn compare(topic: &str, source: &Records, copy: &Records) -> Result<()> {
    for place in source.keys().chain(copy.keys()) {
        let (there, here) = (source.get(place), copy.get(place));
        ensure!(
            there == here,
            "{topic} at {place:?}: the source has {there:?}, the copy has {here:?}"
        );
    }
    Ok(())
}
