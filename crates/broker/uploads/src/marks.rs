//! How far partitions are copied, as leaders know it and report it to their followers.
//!
//! Compaction stops at the remote end, on all replicas: a copy needs each value until a newer one is copied. A new leader continues
//! the tails at the tail end. *Both only save work.* A leader without marks copies what waits as a segment, and a leader whose log
//! was compacted beyond the remote end copies the whole log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dlog_backup::recovered_metadata::PROBE_TOPIC;
use dlog_broker_cluster::message::uploads::RemoteRequest;
use dlog_broker_cluster::{PeerAnswer, PeerRequest, Purpose};
use dlog_broker_node::partitions::{Partition, PartitionKey};
use dlog_remote::{Marks, PartitionId};
use dlog_storage::planted::{Fault, is_planted};
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::led::Led;
use super::{Remote, Session, periods, sleep_ms};

/// Time limit for a follower's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of reports within the time between two tails.
const REPORTS_PER_TAIL: i64 = 5;

/// The marks of the partitions on this node.
#[derive(Default)]
pub(super) struct KnownMarks(Mutex<BTreeMap<PartitionKey, Known>>);

#[derive(Default)]
struct Known {
    marks: Option<Marks>,
    /// The leader epoch and the time of the newest report.
    reported: Option<(i32, i64)>,
    /// Since when compaction has waited for this remote end, by the monotonic clock.
    waits_since_ms: Option<i64>,
    /// Number of copies of the whole log that are under way.
    pauses: u32,
}

/// Keeps a log from being compacted until it is dropped.
pub(super) struct Paused<'a> {
    remote: &'a Remote,
    partition: &'a Partition,
}

impl Drop for Paused<'_> {
    fn drop(&mut self) {
        self.remote.change(self.partition, |known| {
            known.pauses = known.pauses.saturating_sub(1);
        });
        self.partition.changed();
    }
}

/// Whether the settings ask for uploads. The session may not have begun yet.
pub(super) fn has_store(remote: &Remote) -> bool {
    let settings = &remote.node.settings().remote;
    let url = settings.dlog_remote_url.as_ref();
    url.is_some_and(|url| !url.is_empty()) && !settings.dlog_read_only
}

pub(super) fn is_copied(remote: &Remote, partition: &Partition) -> bool {
    let topic = || remote.partitions.topic_by_id(partition.topic_id);
    has_store(remote)
        && *partition.topic != *PROBE_TOPIC
        && topic().is_none_or(|topic| topic.settings.load().is_copied)
}

impl Known {
    /// Takes the marks of the leader of an epoch, unless a newer report came first. A report that timed out can still arrive, and
    /// marks can decrease, so only their times order them.
    fn accept(&mut self, leader_epoch: i32, marks: Marks) -> bool {
        if let Some(ms) = marks.reported_ms {
            if Some((leader_epoch, ms)) < self.reported {
                return false;
            }
            self.reported = Some((leader_epoch, ms));
        }
        self.marks = Some(marks);
        true
    }

    /// The offset up to which the log may be compacted. A store that is gone must not fill the disk.
    fn compaction_limit(&mut self, remote: &Remote, committed: i64) -> i64 {
        let (remote_end, now_ms) = (
            self.marks.map_or(0, |marks| marks.remote_end),
            remote.node.monotonic_ms(),
        );
        self.waits_since_ms =
            (committed > remote_end).then(|| self.waits_since_ms.unwrap_or(now_ms));
        let has_waited = self.waits_since_ms.is_some_and(|since_ms| {
            now_ms - since_ms >= periods(&remote.node).compaction_wait_ms()
        });
        let is_pressed = remote.node.guard.level().needs_space();
        match self.pauses {
            _ if is_planted(Fault::CompactionPastCopies) => i64::MAX,
            1.. if is_planted(Fault::CompactionDuringCopy) => i64::MAX,
            0 if has_waited || is_pressed => i64::MAX,
            0 => remote_end,
            _ => 0,
        }
    }
}

impl Remote {
    pub(super) fn marks_of(&self, key: PartitionKey) -> Option<Marks> {
        self.marks.0.lock().get(&key)?.marks
    }

    /// Sets the offset up to which a log may be compacted now.
    pub fn limit_compaction(&self, partition: &Partition) {
        match (is_copied(self, partition), partition.log()) {
            (true, _) => self.change(partition, |_| ()),
            (false, Ok(log)) => log.limit_compaction(i64::MAX),
            (false, Err(_)) => {}
        }
    }

    pub(super) fn pause_compaction<'a>(&'a self, partition: &'a Partition) -> Paused<'a> {
        self.change(partition, |known| known.pauses += 1);
        Paused {
            remote: self,
            partition,
        }
    }

    /// The limit is set under the lock, so that an older one never replaces a newer one.
    fn change(&self, partition: &Partition, change: impl FnOnce(&mut Known)) {
        let mut all = self.marks.0.lock();
        let known = all.entry(partition.key()).or_default();
        change(known);
        if let Ok(log) = partition.log() {
            log.limit_compaction(known.compaction_limit(self, log.high_watermark()));
        }
    }

    /// Returns `false` for an outdated report.
    fn set_marks(&self, partition: &Partition, leader_epoch: i32, marks: Marks) -> bool {
        let (mut is_accepted, mut has_moved) = (false, false);
        self.change(partition, |known| {
            let remote_end = known.marks.map(|before| before.remote_end);
            is_accepted = known.accept(leader_epoch, marks);
            has_moved = is_accepted && remote_end != Some(marks.remote_end);
            known.waits_since_ms = known.waits_since_ms.filter(|_| !has_moved);
        });
        if has_moved
            && partition
                .log()
                .is_ok_and(|log| log.config().cleanup.compact)
        {
            partition.changed();
        }
        is_accepted
    }

    pub(super) fn note_own_marks(&self, led: &Led) {
        let marks = led.state.lock().progress.marks();
        if let Some(marks) = marks.filter(|_| led.check_leads().is_ok()) {
            self.set_marks(&led.partition, led.epoch, marks);
        }
    }

    /// Takes the marks of a leader. Returns whether this node follows it in all these partitions, and has no newer report.
    pub fn note_marks(&self, all: &[(PartitionId, i32, Marks)]) -> bool {
        let noted = all.iter().filter_map(|(id, leader_epoch, marks)| {
            let partition = self
                .partitions
                .topic_by_id(id.topic)?
                .partition(id.partition)?
                .clone();
            let is_current = !partition.leads() && *leader_epoch >= partition.leader_epoch();
            (is_current && self.set_marks(&partition, *leader_epoch, *marks)).then_some(())
        });
        noted.count() == all.len()
    }
}

/// The marks that a follower has confirmed, in one registration of it.
#[derive(Default)]
struct Sent {
    registered: i64,
    marks: BTreeMap<PartitionId, (i32, Marks)>,
}

/// Sends changed marks to the followers. Never returns.
pub(super) async fn send(remote: &Remote, session: &Session) {
    let mut sent: BTreeMap<i32, Sent> = BTreeMap::new();
    loop {
        sleep_ms(periods(&remote.node).tail_ms / REPORTS_PER_TAIL).await;
        let is_hosted = |(topic, index): &PartitionKey| {
            remote
                .partitions
                .topic_by_id(*topic)
                .is_some_and(|it| it.partition(*index).is_some())
        };
        remote.marks.0.lock().retain(|key, _| is_hosted(key));
        let image = remote.cluster.image();
        let mut current = current_marks(remote, &session.all_led());
        let reports = image
            .brokers()
            .filter(|broker| image.is_active(broker.node_id))
            .filter_map(|broker| {
                let marks = current.remove(&broker.node_id)?;
                let before = sent
                    .remove(&broker.node_id)
                    .filter(|sent| sent.registered == broker.epoch);
                Some(report(
                    remote,
                    broker.node_id,
                    before.unwrap_or_default(),
                    Sent {
                        registered: broker.epoch,
                        marks,
                    },
                ))
            });
        let results = join_all(reports.collect::<Vec<_>>()).await;
        sent.clear();
        sent.extend(results);
    }
}

/// The marks of the led partitions, by their followers.
fn current_marks(
    remote: &Remote,
    all_led: &[Arc<Led>],
) -> BTreeMap<i32, BTreeMap<PartitionId, (i32, Marks)>> {
    let mut by_node: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for led in all_led {
        let Some(marks) = led.state.lock().progress.marks() else {
            continue;
        };
        for node in led
            .partition
            .standing()
            .state
            .replicas
            .iter()
            .filter(|node| **node != remote.node.node_id())
        {
            by_node
                .entry(*node)
                .or_default()
                .insert(led.id(), (led.epoch, marks));
        }
    }
    by_node
}

/// Returns what the follower is known to have afterwards.
async fn report(remote: &Remote, node: i32, mut before: Sent, now: Sent) -> (i32, Sent) {
    let reported_ms = Some(remote.node.monotonic_ms());
    let changed = now
        .marks
        .iter()
        .filter(|(id, marks)| before.marks.get(id) != Some(marks));
    let changed: Vec<_> = changed
        .map(|(id, (epoch, marks))| {
            (
                *id,
                *epoch,
                Marks {
                    reported_ms,
                    ..*marks
                },
            )
        })
        .collect();
    if changed.is_empty() {
        return (node, now);
    }
    // A request that fails may still have been applied.
    for (id, ..) in &changed {
        before.marks.remove(id);
    }
    let request = PeerRequest::Remote(RemoteRequest::Marks(changed));
    match remote
        .cluster
        .ask_node(node, Purpose::Copies, &request, ANSWER_TIMEOUT)
        .await
    {
        Ok(PeerAnswer::Remote(dlog_broker_cluster::message::uploads::RemoteAnswer::Noted(
            true,
        ))) => (node, now),
        _ => (node, before),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delayed_report_does_not_replace_a_newer_one() {
        let mut known = Known::default();
        for (leader_epoch, reported_ms, tail_end, expected) in [
            (1, Some(20), 157, 157),
            (1, Some(10), 156, 157),
            (1, Some(30), 100, 100),
            // Another leader has another clock.
            (2, Some(5), 160, 160),
            (1, Some(40), 101, 160),
            // An earlier release sends no time.
            (3, None, 170, 170),
        ] {
            let marks = Marks {
                manifest_epoch: 1,
                lineage: 7,
                remote_end: 0,
                tail_end,
                reported_ms,
            };
            assert_eq!(known.accept(leader_epoch, marks), tail_end == expected);
            assert_eq!(known.marks.map(|it| it.tail_end), Some(expected));
        }
    }
}
