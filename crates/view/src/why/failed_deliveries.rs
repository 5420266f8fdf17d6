//! The causes of a share group whose members process records more than once, or never.

use super::Cause;
use super::facts::{Facts, Partition};
use super::reports::ReportedWindow;
use super::words::{count, partition_names};

/// Fewer redeliveries do not explain a lag.
const MIN_REDELIVERIES: i64 = 10;

/// The partitions in which a count is not 0, and its sum.
fn total(facts: &Facts, of: fn(&ReportedWindow) -> i64) -> (Vec<&Partition>, i64) {
    let count = |it: &Partition| it.window.as_ref().map_or(0, of);
    let partitions = Vec::from_iter(facts.partitions.iter().filter(|it| count(it) > 0));
    let sum = partitions.iter().map(|it| count(it));
    let sum = sum.fold(0, i64::saturating_add);
    (partitions, sum)
}

/// Expired locks count even without a lag, because they turn healthy records into dead letters.
pub(super) fn repeated_work(facts: &Facts) -> Option<Cause> {
    let (expired_in, expired) = total(facts, |it| it.expired_locks);
    let (redelivered_in, redelivered) = total(facts, |it| it.redeliveries);
    if expired > 0 {
        let detail = format!(
            "In the last five minutes, the locks of {} expired, and there were {}. Each expired lock uses up a delivery attempt.",
            count(expired, "record"),
            count(redelivered, "repeated attempt"),
        );
        return Some(Cause::new(
            "expired_locks",
            format!(
                "Locks in {} expire before members finish their records",
                partition_names(&expired_in)
            ),
            detail,
            "Raise the group's share.record.lock.duration.ms above the time of the slowest job, or renew the locks of long jobs.",
        ));
    }
    let is_behind = redelivered_in.iter().any(|it| facts.lags(it));
    (redelivered >= MIN_REDELIVERIES && is_behind).then(|| {
        Cause::new(
            "redeliveries",
            format!("Records of {} are delivered repeatedly", partition_names(&redelivered_in)),
            format!(
                "In the last five minutes, there were {}, because members released records or lost their connections.",
                count(redelivered, "repeated attempt"),
            ),
            "Find out why members fail. Raise the group's dlog.share.retry.backoff.ms to retry less often, or lower its share.delivery.count.limit.",
        )
    })
}

pub(super) fn deleted_records(facts: &Facts) -> Option<Cause> {
    let (partitions, deleted) = total(facts, |it| it.deleted);
    (deleted > 0).then(|| {
        Cause::new(
            "lost_records",
            "Records were deleted before they were finished".to_owned(),
            format!(
                "In the last five minutes, retention or compaction deleted {} of {}.",
                count(deleted, "unfinished record"),
                partition_names(&partitions),
            ),
            "Raise retention.ms or retention.bytes of the topic, or start more workers.",
        )
    })
}

pub(super) fn dead_letters(facts: &Facts) -> Option<Cause> {
    let (partitions, dead) = total(facts, |it| it.dead_letters);
    (dead > 0).then(|| {
        Cause::new(
            "dead_letters",
            "Failed records became dead letters".to_owned(),
            format!(
                "In the last five minutes, the group moved {} of {} to a dead-letter topic.",
                count(dead, "record"),
                partition_names(&partitions),
            ),
            "The headers of each dead letter state its cause. Fix that, and send the records back with dlog topic redrive.",
        )
    })
}

pub(super) fn discarded_records(facts: &Facts) -> Option<Cause> {
    let (partitions, discarded) = total(facts, |it| it.discarded);
    (discarded > 0).then(|| {
        Cause::new(
            "discarded_records",
            "Failed records were discarded".to_owned(),
            format!(
                "In the last five minutes, the group discarded {} of {} after a rejection or the last delivery attempt.",
                count(discarded, "record"),
                partition_names(&partitions),
            ),
            "To keep such records, set the group's dlog.share.auto.dead.letters.enable to true.",
        )
    })
}
