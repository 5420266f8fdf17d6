//! The causes of readers that move: they get more records than they read, or they catch up.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, Partition, Reader};
use super::words::{count, duration, partition_names, rate, rate_bars, unread_bars, whole};
use super::{Cause, MIN_WINDOW_MS};

/// A lag falls if this many times more records are consumed than produced.
const FALLING_FACTOR: f64 = 1.1;

/// One partition has most of the lag from this share on.
const MOST_OF_LAG: f64 = 2.0 / 3.0;

/// All members lag from this share on.
const ALL_MEMBERS: f64 = 0.8;

/// A member that gets this many times more records than the mean of the others is not slow.
const UNEVEN_FACTOR: f64 = 1.5;

/// A smaller sample says nothing about keys.
const MIN_SAMPLE: usize = 20;

/// The partition whose keys [`why`](super::why) needs, as an index: it has most of the lag of its topic.
pub fn hot_partition(facts: &Facts) -> Option<usize> {
    let lagging = facts
        .partitions
        .iter()
        .enumerate()
        .filter(|(_, it)| facts.lags(it));
    let (at, hottest) = lagging.max_by_key(|(_, it)| it.unread())?;
    let is_wanted = facts.window_ms >= MIN_WINDOW_MS && hottest.owner.is_some() && !facts.is_share;
    (is_wanted && share_of_lag(facts, hottest) >= MOST_OF_LAG).then_some(at)
}

fn share_of_lag(facts: &Facts, partition: &Partition) -> f64 {
    let of_topic = facts
        .partitions
        .iter()
        .filter(|it| it.topic_id == partition.topic_id);
    partition.unread() as f64 / of_topic.map(|it| it.unread() as f64).sum::<f64>().max(1.0)
}

/// `readers` keep up, or lag while they move.
pub(super) fn find(facts: &Facts, readers: &[&Reader<'_>]) -> Vec<Cause> {
    let lagging = readers.iter().copied().filter(|it| !it.lagging.is_empty());
    let (falling, mut growing): (Vec<_>, Vec<_>) =
        lagging.partition(|it| it.consumed > it.produced * FALLING_FACTOR);
    growing.retain(|it| !it.members.is_empty());
    let hot = growing
        .iter()
        .enumerate()
        .find_map(|(at, it)| Some((at, one_key(facts, it)?)));
    let (explained, hot) = hot.map(|(at, cause)| (growing.remove(at), cause)).unzip();
    // The members that could take over records: those with traffic in the topics that lag.
    let mut topics = BTreeSet::new();
    topics.extend(
        growing
            .iter()
            .flat_map(|it| &it.lagging)
            .map(|it| it.topic_id),
    );
    let is_peer = |it: &&Reader<'_>| {
        let is_explained = explained.is_some_and(|hot| std::ptr::eq(hot, *it));
        !is_explained
            && it
                .partitions
                .iter()
                .any(|it| topics.contains(&it.topic_id) && it.is_busy())
    };
    let peers: Vec<_> = readers.iter().copied().filter(is_peer).collect();
    let shortage = match growing[..] {
        [] => None,
        _ if growing.len() as f64 >= peers.len() as f64 * ALL_MEMBERS => too_few(facts, &growing),
        [one] => slow_member(one, &peers),
        _ => None,
    };
    [hot, shortage, catching_up(facts, &falling)]
        .into_iter()
        .flatten()
        .collect()
}

/// The records per second that are produced and consumed.
fn rates(readers: &[&Reader<'_>]) -> (f64, f64) {
    readers.iter().fold((0.0, 0.0), |sum, it| {
        (sum.0 + it.produced, sum.1 + it.consumed)
    })
}

fn rates_sentence(produced: f64, consumed: f64) -> String {
    format!(
        "{} records a second are produced, and {} are consumed.",
        rate(produced),
        rate(consumed)
    )
}

fn one_key(facts: &Facts, reader: &Reader<'_>) -> Option<Cause> {
    let (hot, sample) = reader
        .lagging
        .iter()
        .find_map(|it| Some((*it, it.keys.as_ref()?)))?;
    if sample.records < MIN_SAMPLE
        || sample.matches * 2 <= sample.records
        || share_of_lag(facts, hot) < MOST_OF_LAG
    {
        return None;
    }
    let detail = format!(
        "This partition has {:.0}% of the topic's lag. {} of {} sampled records have {}. A key stays in one partition, so one member reads them all. {}",
        share_of_lag(facts, hot) * 100.0,
        whole(sample.matches),
        whole(sample.records),
        sample
            .key
            .as_ref()
            .map_or_else(|| "the same key".to_owned(), |key| format!("the key {key}")),
        rates_sentence(reader.produced, reader.consumed),
    );
    let remedy = "Choose a key with more values, or process these records in parallel. More members do not help.";
    let mut cause = Cause::new(
        "one_key",
        format!("One key fills {}", hot.name()),
        detail,
        remedy,
    )
    .at(hot);
    cause.bars = unread_bars(
        facts
            .partitions
            .iter()
            .filter(|it| it.topic_id == hot.topic_id),
    );
    cause.place.as_mut()?.key.clone_from(&sample.key);
    Some(cause)
}

/// `None` if a part of the partitions has the lag: then the records are spread unevenly.
fn too_few(facts: &Facts, growing: &[&Reader<'_>]) -> Option<Cause> {
    let mut lagging: BTreeMap<&str, usize> = BTreeMap::new();
    for partition in growing.iter().flat_map(|it| &it.lagging) {
        *lagging.entry(&partition.topic).or_default() += 1;
    }
    let (topic, &lagging) = lagging.iter().max_by_key(|it| it.1)?;
    let partitions = facts
        .partitions
        .iter()
        .filter(|it| *it.topic == **topic)
        .count();
    let members: usize = growing.iter().map(|it| it.members.len()).sum();
    let (produced, consumed) = rates(growing);
    let detail = format!(
        "{topic} lags in {} of {}. {}",
        whole(lagging),
        count(partitions, "partition"),
        rates_sentence(produced, consumed)
    );
    let cause = if facts.is_share || lagging > members {
        let title = format!(
            "{} cannot keep up with {}",
            count(members, "member"),
            count(lagging, "partition")
        );
        let needed = (members as f64 * produced * FALLING_FACTOR / consumed).ceil() as usize;
        let needed = needed.max(members + 1);
        let remedy = match facts.is_share || needed <= partitions {
            true => format!(
                "Start more consumers. At this speed the group needs about {}.",
                whole(needed)
            ),
            false => format!(
                "Start more consumers, up to one for each partition. The group needs about {}, so add partitions too.",
                whole(needed)
            ),
        };
        Cause::new("too_few_members", title, detail, &remedy)
    } else if lagging as f64 >= partitions as f64 * ALL_MEMBERS {
        let title = format!("{topic} has too few partitions");
        let detail = format!(
            "{detail} Each partition has its own member, so further members would get none."
        );
        Cause::new(
            "too_few_partitions",
            title,
            detail,
            "Add partitions and members, or make the consumers faster.",
        )
    } else {
        return None;
    };
    Some(Cause {
        bars: rate_bars(produced, consumed),
        ..cause
    })
}

fn slow_member(slow: &Reader<'_>, peers: &[&Reader<'_>]) -> Option<Cause> {
    let others: Vec<_> = peers
        .iter()
        .copied()
        .filter(|it| !std::ptr::eq(*it, slow))
        .collect();
    let (produced, consumed) = rates(&others);
    let (produced, consumed) = (
        produced / others.len() as f64,
        consumed / others.len() as f64,
    );
    if others.is_empty() || slow.produced > produced * UNEVEN_FACTOR || slow.consumed >= consumed {
        return None;
    }
    let title = format!(
        "{} is slower than the other members",
        slow.members.first()?.name()
    );
    let detail = format!(
        "It is the only member whose lag is not falling. Its partitions receive {} records a second, and it reads {}. The others read {} each.",
        rate(slow.produced),
        rate(slow.consumed),
        rate(consumed),
    );
    let remedy =
        "Check the CPU, memory and network of that machine, and the services that it calls.";
    let cause = Cause::new("slow_member", title, detail, remedy).at(slow.lagging.first()?);
    Some(Cause {
        bars: rate_bars(slow.produced, slow.consumed),
        ..cause
    })
}

fn catching_up(facts: &Facts, falling: &[&Reader<'_>]) -> Option<Cause> {
    let left_s = falling
        .iter()
        .map(|it| it.unread() as f64 / (it.consumed - it.produced))
        .reduce(f64::max)?;
    let partitions: Vec<_> = falling
        .iter()
        .flat_map(|it| it.lagging.iter().copied())
        .collect();
    let (produced, consumed) = rates(falling);
    let (title, remedy) =
        match partitions.len() == facts.partitions.iter().filter(|it| facts.lags(it)).count() {
            true => (
                "The group is catching up".to_owned(),
                "Wait. No change is needed.",
            ),
            false => (
                format!("Only the lag in {} falls", partition_names(&partitions)),
                "These partitions need no change.",
            ),
        };
    let detail = format!(
        "{} At this rate the lag reaches zero in about {}.",
        rates_sentence(produced, consumed),
        duration((left_s * 1000.0) as i64),
    );
    let cause = Cause::new("catching_up", title, detail, remedy);
    Some(Cause {
        bars: rate_bars(produced, consumed),
        ..cause
    })
}
