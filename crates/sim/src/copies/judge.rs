//! Compares a recovered state with the records that its cluster has committed.
//!
//! Each recovered record must be the committed one at its offset, and none may be missing before the recovered end. The newest
//! state must contain all records committed before the time that it reports, unless their topic was deleted before the upload. An
//! atomic backup must also contain no partial transaction, and no committed offset beyond the end of its partition.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result, ensure};
use dlog_remote::PartitionId;
use dlog_storage::record::Record;

use super::{Bucket, Contents, Plan};
use crate::Feature;
use crate::ledger::{Committed, Entries, Entry, Kind, Ledger, Topic};
use crate::run::{INPUT, OUTPUT, RECREATED};

/// The topic of committed offsets.
const OFFSETS: &str = "__consumer_offsets";

/// The group that writes one output for each input, in transactions.
const WORKERS: &str = "workers";

/// Checks that a state has only committed records, and all that its plan promises.
///
/// # Errors
/// The first difference.
pub fn check(ledger: &Ledger, plan: &Plan, contents: &Contents) -> Result<()> {
    let (nothing, never_led) = ((0, Entries::new()), Committed::default());
    for (id, end) in &plan.ends {
        let committed = ledger.partition(*id).unwrap_or(&never_led);
        let (start, entries) = contents.get(id).unwrap_or(&nothing);
        let topic = ledger.topics.get(&id.topic);
        let name = topic.map_or("?", |it| &it.name);
        let end = topic.map_or(*end, |it| it.checked_end(id.partition, *end));
        let checked = check_partition(committed, entries, *start..end);
        checked.with_context(|| format!("{name}-{}", id.partition))?;
    }
    if let Some(until_ms) = plan.complete_until_ms {
        let is_promised = |id: &PartitionId| !plan.skips_topics || plan.ends.contains_key(id);
        let checked = check_ends(
            ledger,
            plan,
            until_ms - Bucket::MAX_LATENCY_MS as i64,
            is_promised,
        );
        checked.with_context(|| format!("the state claims to be complete until {until_ms}"))?;
    }
    // A mirror and a recovery copy each partition and each group on its own.
    let is_mirrored = |it: &Topic| it.met.has(Feature::Mirror);
    let has_copies = ledger.is_recovered || ledger.topics.values().any(is_mirrored);
    if plan.backup.as_ref().is_some_and(|backup| backup.is_atomic) && !has_copies {
        check_atomic(ledger, plan).context("the backup claims to be atomic")?;
    }
    Ok(())
}

/// Notes the promise of a newest state that has passed [`check`], so that it still holds after the deletion of a topic.
pub fn note_promise(ledger: &mut Ledger, plan: &Plan) {
    let until_ms = plan.complete_until_ms.unwrap_or(0) - Bucket::MAX_LATENCY_MS as i64;
    for id in plan.ends.keys() {
        if let Some(topic) = ledger.topics.get_mut(&id.topic).filter(|it| !it.is_deleted) {
            topic.copied_until_ms = until_ms;
        }
    }
}

/// Checks that a state has all records that were committed before a time, in Unix ms.
///
/// # Errors
/// The first partition that lacks one.
pub fn check_complete(ledger: &Ledger, plan: &Plan, until_ms: i64) -> Result<()> {
    check_ends(ledger, plan, until_ms, |_| true)
}

fn check_ends(
    ledger: &Ledger,
    plan: &Plan,
    until_ms: i64,
    counts: impl Fn(&PartitionId) -> bool,
) -> Result<()> {
    for (id, topic, committed) in ledger.partitions().filter(|(id, ..)| counts(id)) {
        let end = match plan.ends.get(&id) {
            None if topic.is_deleted || topic.name == RECREATED => continue,
            end => end.copied().unwrap_or(0),
        };
        // A deletion removes the logs without waiting for their copies, and reaches the store's metadata a moment later. So the
        // newest state owes such a topic only the records that it had before. A backup has waited for all copies.
        let until_ms = if topic.is_deleted && plan.backup.is_none() {
            until_ms.min(topic.copied_until_ms)
        } else {
            until_ms
        };
        let needed = committed.end_before(until_ms);
        ensure!(
            // Retention does not wait for copies.
            end >= needed || committed.allowed_start >= needed,
            "{}-{} ends at offset {end}, but was committed up to {needed}",
            topic.name,
            id.partition
        );
    }
    Ok(())
}

/// Checks that the records that a new cluster has added have offsets which the old one has never used.
///
/// # Errors
/// The first offset that is used again.
pub fn check_new_offsets(old: &Ledger, plan: &Plan, new: &Ledger) -> Result<()> {
    for (id, topic, committed) in old.partitions() {
        // No client knows the offsets of internal topics.
        let is_visible = !topic.name.starts_with("__");
        let Some((Committed { entries, .. }, end)) = new.partition(id).zip(plan.ends.get(&id))
        else {
            continue;
        };
        let first = entries.range(end..).find(|(_, entry)| !entry.is_marker());
        if let Some((offset, _)) = first.filter(|_| is_visible) {
            ensure!(
                *offset >= committed.end,
                "{}-{} uses offset {offset} again",
                topic.name,
                id.partition
            );
        }
    }
    Ok(())
}

fn check_partition(committed: &Committed, entries: &Entries, offsets: Range<i64>) -> Result<()> {
    let end = offsets.end;
    let start = offsets.start.max(committed.allowed_start).min(end);
    ensure!(
        end <= committed.end,
        "it ends at offset {end}, but was only committed up to {}",
        committed.end
    );
    for (offset, entry) in entries.range(committed.unseen_before.min(end)..end) {
        let original = committed.entries.get(offset);
        ensure!(
            original == Some(entry),
            "offset {offset} has {entry:?} instead of {original:?}"
        );
    }
    if committed.compactable_end > 0 {
        let (wanted, found) = (
            values(&committed.entries, start..end),
            values(entries, start..end),
        );
        let mut keys = wanted.keys().chain(found.keys());
        if let Some(key) = keys.find(|key| wanted.get(*key) != found.get(*key)) {
            anyhow::bail!(
                "at offset {end}, a key has {:?} instead of {:?}",
                found.get(key),
                wanted.get(key)
            );
        }
        return Ok(());
    }
    let mut offsets = committed
        .entries
        .range(start..end)
        .map(|(offset, _)| offset);
    match offsets.find(|offset| !entries.contains_key(offset)) {
        Some(offset) => anyhow::bail!("offset {offset} is missing"),
        None => Ok(()),
    }
}

/// The records at some offsets that a reader of committed records gets, in their order.
fn visible(entries: &Entries, offsets: Range<i64>) -> Vec<&Record> {
    let (mut is_committed, mut records) = (BTreeMap::new(), Vec::new());
    for (_, Entry { kind, record }) in entries.range(offsets).rev() {
        match *kind {
            Kind::Commit(producer) => drop(is_committed.insert(producer, true)),
            Kind::Abort(producer) => drop(is_committed.insert(producer, false)),
            Kind::Transactional(producer) if is_committed.get(&producer) != Some(&true) => {}
            Kind::Transactional(_) | Kind::Plain => records.push(record),
        }
    }
    records.reverse();
    records
}

/// The newest record of each key at some offsets. Deleted keys are left out.
fn values(entries: &Entries, offsets: Range<i64>) -> BTreeMap<&[u8], &Record> {
    let records = visible(entries, offsets).into_iter();
    let keyed = records.filter_map(|record| Some((record.key.as_deref()?, record)));
    let mut values: BTreeMap<_, _> = keyed.collect();
    values.retain(|_, record| record.value.is_some());
    values
}

/// Checks that no group is ahead of its partition, and that the workers have one output for each input that they have passed.
/// A transaction that is there in part breaks the second rule.
fn check_atomic(ledger: &Ledger, plan: &Plan) -> Result<()> {
    let mut incomplete = ledger.partitions().filter(|(.., it)| it.unseen_before > 0);
    if incomplete.any(|(_, topic, _)| topic.name == OUTPUT || topic.name == OFFSETS) {
        // The counts need each record and each marker.
        return Ok(());
    }
    let of_topic = |topic: &'static str| {
        let all = ledger
            .partitions()
            .filter(move |(_, it, _)| it.name == topic);
        all.filter_map(|(id, _, committed)| Some((id, &committed.entries, *plan.ends.get(&id)?)))
    };
    let offsets = of_topic(OFFSETS).flat_map(|(_, entries, end)| values(entries, 0..end));
    let mut inputs = 0;
    for (group, partition, offset) in offsets.filter_map(|(_, record)| input_offset(record)) {
        let input = of_topic(INPUT).find(|(id, ..)| id.partition == partition);
        let end = input.map_or(0, |(.., end)| end);
        ensure!(
            offset <= end,
            "the group {group} is at offset {offset} of {INPUT}-{partition}, which ends at {end}"
        );
        inputs += if group == WORKERS { offset } else { 0 };
    }
    let outputs = of_topic(OUTPUT).map(|(_, entries, end)| visible(entries, 0..end).len());
    let outputs: usize = outputs.sum();
    ensure!(
        outputs as i64 == inputs,
        "it has {outputs} outputs for {inputs} inputs"
    );
    Ok(())
}

/// The group, the partition and the offset of a record that commits an offset of the input topic.
fn input_offset(record: &Record) -> Option<(&str, i32, i64)> {
    fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
        let (length, rest) = bytes.split_first_chunk()?;
        let (text, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        Some((str::from_utf8(text).ok()?, rest))
    }
    let (group, rest) = text(record.key.as_deref()?.strip_prefix(&[0, 1])?)?;
    let (topic, rest) = text(rest)?;
    let partition = i32::from_be_bytes(*rest.first_chunk()?);
    let offset = i64::from_be_bytes(*record.value.as_deref()?.get(2..)?.first_chunk()?);
    (topic == INPUT).then_some((group, partition, offset))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_newest_state_may_lack_only_the_uncopied_records_of_a_deleted_topic() {
        let plan = Plan {
            ends: [((Uuid::nil(), 0).into(), 0)].into(),
            backup: None,
            complete_until_ms: Some(5_000),
            skips_topics: false,
        };
        for (is_deleted, copied_until_ms, passes) in
            [(false, 0, false), (true, 500, true), (true, 2_000, false)]
        {
            let mut ledger = Ledger::default();
            let topic = ledger.topics.entry(Uuid::nil()).or_default();
            (topic.is_deleted, topic.copied_until_ms) = (is_deleted, copied_until_ms);
            topic
                .partitions
                .entry(0)
                .or_default()
                .append(Entries::new(), 7, 1_000);
            assert_eq!(check(&ledger, &plan, &Contents::new()).is_ok(), passes);
        }
    }
}
