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

pub(super) fn is_copied(remote: &Remote, partition: &Partition) -> bool {
    let settings = &remote.node.settings().remote;
    let has_store = settings
        .dlog_remote_url
        .as_ref()
        .is_some_and(|url| !url.is_empty())
        && !settings.dlog_read_only;
    let topic = || remote.partitions.topic_by_id(partition.topic_id);
    has_store
        && *partition.topic != *PROBE_TOPIC
        && topic().is_none_or(|topic| topic.settings.load().is_copied)
}

impl Known {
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

    fn set_marks(&self, partition: &Partition, marks: Marks) {
        let mut has_moved = false;
        self.change(partition, |known| {
            has_moved = known
                .marks
                .replace(marks)
                .is_none_or(|before| before.remote_end != marks.remote_end);
            known.waits_since_ms = known.waits_since_ms.filter(|_| !has_moved);
        });
        if has_moved
            && partition
                .log()
                .is_ok_and(|log| log.config().cleanup.compact)
        {
            partition.changed();
        }
    }

    pub(super) fn note_own_marks(&self, led: &Led) {
        let marks = led.state.lock().progress.marks();
        if let Some(marks) = marks.filter(|_| led.check_leads().is_ok()) {
            self.set_marks(&led.partition, marks);
        }
    }

    /// Takes the marks of a leader. Returns whether this node follows it in all these partitions.
    pub fn note_marks(&self, all: &[(PartitionId, i32, Marks)]) -> bool {
        let noted = all.iter().filter_map(|(id, leader_epoch, marks)| {
            let partition = self
                .partitions
                .topic_by_id(id.topic)?
                .partition(id.partition)?
                .clone();
            let is_current = !partition.leads() && *leader_epoch >= partition.leader_epoch();
            is_current.then(|| self.set_marks(&partition, *marks))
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

/// Returns what the follower has afterwards.
async fn report(remote: &Remote, node: i32, before: Sent, now: Sent) -> (i32, Sent) {
    let changed = now
        .marks
        .iter()
        .filter(|(id, marks)| before.marks.get(id) != Some(marks));
    let changed: Vec<_> = changed
        .map(|(id, (epoch, marks))| (*id, *epoch, *marks))
        .collect();
    if changed.is_empty() {
        return (node, now);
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
