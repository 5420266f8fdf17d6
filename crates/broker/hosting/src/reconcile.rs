//! Brings the partitions of this node in line with the newest metadata.
//!
//! While the server runs, this is the only place where partitions are opened, configured, given a role and removed.
//! *Each change reads the newest metadata under the lock of the topic's name. So it may be called at any time and any
//! number of times, and an older state never replaces a newer one.*

use std::sync::Arc;

use arc_swap::ArcSwap;
use dlog_broker_node::partitions::{
    CommitPolicy, HostedTopic, Partition, Standing, TopicSettings, TopicToOpen, directories,
};
use dlog_broker_node::tiering;
use dlog_env::task::BoxFuture;
use dlog_metadata::replica_flags::ReplicaFlags;
use dlog_metadata::{MetadataImage, TopicImage, commit_rules, verdicts};
use dlog_replication::ReplicaRole;
use dlog_storage::Role;
use dlog_storage::planted::{Fault, is_planted};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::compaction;
use crate::maintenance::{close_for_upload, remove_later, retire_partition, retire_topic};
use crate::state::HostState;

/// Number of topics that are handled in parallel.
const PARALLEL_TOPICS: usize = 4;

/// Follows the metadata until the server stops.
pub fn follow(state: Arc<HostState>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::select! {
            biased;
            () = depose_while_degraded(&state) => {}
            () = apply_changes(state.clone()) => {}
        }
    })
}

/// Refuses the requests of partitions that this node has lost while it is degraded. It takes no lock of a topic or a log:
/// [`apply_changes`] may wait for the disk for as long as a sync hangs.
async fn depose_while_degraded(state: &HostState) {
    let mut metadata = state.cluster.controller.watch();
    while metadata.changed().await.is_ok() {
        let (image, own) = (state.image(), state.node_id());
        if verdicts::degraded_for(&image, own).is_none()
            || is_planted(Fault::DeposedAcknowledgement)
        {
            continue;
        }
        for hosted in state.partitions.topics() {
            let topic = image.topic_by_id(hosted.id);
            for partition in hosted.partitions() {
                let now = topic.and_then(|topic| topic.partition(partition.index));
                if let Some(now) = now.filter(|now| now.leader != Some(own)) {
                    partition.depose(now.leader_epoch);
                }
            }
        }
    }
}

async fn apply_changes(state: Arc<HostState>) {
    let mut metadata = state.cluster.controller.watch();
    let mut level = state.image().level();
    let mut obeys_verdicts = true;
    loop {
        // First: something may have changed since the partitions were opened.
        let (touched, image) = state.cluster.controller.take_touched();
        if image.level() > level {
            level = image.level();
            tracing::info!(
                event = "metadata_level_raised",
                level,
                "the metadata version was raised: nodes can no longer be downgraded to a release that does not read it"
            );
        }
        if touched.settings || touched.everything {
            settings_now(&state).await;
        }
        if touched.users || touched.everything {
            state.users_changed.notify_one();
        }
        // A new controller appends an entry, which wakes this loop.
        let obeyed = std::mem::replace(&mut obeys_verdicts, state.cluster.are_verdicts_in_force());
        if touched.brokers || touched.everything || obeyed != obeys_verdicts {
            state.replication.brokers_changed();
        }
        let mut topics: Vec<Uuid> = touched.topics.into_iter().collect();
        if touched.everything {
            topics = image.topics().map(|topic| topic.id).collect();
            topics.extend(state.partitions.topics().iter().map(|topic| topic.id));
            topics.extend(image.deleted_topics().map(|topic| topic.id));
        }
        let count = topics.len().min(PARALLEL_TOPICS);
        let topics = Arc::new(Mutex::new(topics));
        // The loop does not wait for these threads: a slow topic delays no other one.
        for _ in 0..count {
            let (state, topics) = (state.clone(), topics.clone());
            state.clone().run_blocking(move || {
                while let Some(id) = { topics.lock().pop() } {
                    topic(&state, id);
                }
            });
        }
        tokio::select! {
            biased;
            changed = metadata.changed() => if changed.is_err() { return },
            () = state.stopping.cancelled() => return,
        }
    }
}

/// As `topic`, from async code.
pub async fn now(state: &Arc<HostState>, id: Uuid) {
    let reconciling = state.clone();
    // Only a runtime that shuts down drops blocking work.
    let _ = state.run_blocking(move || topic(&reconciling, id)).await;
}

/// Applies changed settings of this server, of groups and of logs.
pub async fn settings_now(state: &Arc<HostState>) {
    let refreshing = state.clone();
    let refreshed = state.run_blocking(move || {
        refreshing.current_settings.refresh(|| refreshing.image());
        settings_of_logs(&refreshing);
    });
    // Only a runtime that shuts down drops blocking work.
    let _ = refreshed.await;
}

/// Brings the partitions of a topic on this node in line with the metadata: opens, configures, leads, follows or
/// removes them. Waits for the disk.
pub(crate) fn topic(state: &Arc<HostState>, id: Uuid) {
    let image = state.image();
    let known = image.topic_by_id(id).or_else(|| image.deleted_topic(id));
    let name = known.map(|topic| topic.name.clone());
    let name = name.or_else(|| Some(state.partitions.topic_by_id(id)?.name.clone()));
    let Some(name) = name else { return };
    let _changing = state.partitions.changing.topic(&name);
    let image = state.image();
    let Some(topic) = image.topic_by_id(id) else {
        return remove(state, &image, id);
    };
    if let Some(earlier) = state.partitions.topic(&name).filter(|other| other.id != id) {
        remove(state, &image, earlier.id);
    }
    host(state, &image, topic);
    apply_roles(state, &image, id);
    apply_settings(state, &name);
}

/// As `apply_role`, for all partitions of a topic on this node. The caller holds the lock of its name.
pub fn apply_roles(state: &Arc<HostState>, image: &MetadataImage, id: Uuid) {
    let hosted = state.partitions.topic_by_id(id);
    if let (Some(topic), Some(hosted)) = (image.topic_by_id(id), hosted) {
        for partition in hosted.partitions() {
            apply_role(state, image, topic, partition);
        }
    }
}

/// Opens the partitions of a topic that this node should have, and removes those that have moved to other nodes.
fn host(state: &Arc<HostState>, image: &MetadataImage, topic: &Arc<TopicImage>) {
    let known = state.partitions.topic_by_id(topic.id);
    let is_own = |index: i32| directories::is_replica(topic, index, state.node_id());
    let open = known.iter().flat_map(|known| known.partitions()).cloned();
    let (open, gone): (Vec<_>, Vec<_>) = open.partition(|partition| is_own(partition.index));
    let wanted = (0..).zip(topic.partitions.iter());
    let wanted = wanted.filter(|(index, _)| is_own(*index)).count();
    if open.len() < wanted {
        let settings = known.as_ref().map_or_else(
            || Arc::new(ArcSwap::from_pointee(settings_of(state, image, topic))),
            |known| known.settings.clone(),
        );
        let to_open = TopicToOpen {
            topic: topic.clone(),
            settings,
            open,
        };
        let hosted = state.opener(image).open_topics(vec![to_open]);
        state.partitions.publish(hosted);
    } else if let Some(known) = known.filter(|_| !gone.is_empty()) {
        keep_only(state, &known, open);
    }
    for partition in gone {
        close_partition(state, topic, &partition);
        tracing::info!(topic = %topic.name, partition = partition.index, "the partition has moved to other nodes");
    }
}

/// Publishes only these partitions of the topic from now on.
fn keep_only(state: &HostState, known: &HostedTopic, open: Vec<Arc<Partition>>) {
    if open.is_empty() {
        state.partitions.remove(known.id);
        state.metrics.forget_topic(&known.name);
    } else {
        state.partitions.publish([Arc::new(known.with(open))]);
    }
}

/// Closes a partition that is no longer published, and has its folder removed. Returns `false` when the disk refuses.
fn close_partition(
    state: &Arc<HostState>,
    topic: &Arc<TopicImage>,
    partition: &Arc<Partition>,
) -> bool {
    partition.leave(&state.journal);
    state.partitions.forget(partition);
    let is_retired = retire_partition(state, topic, partition.index);
    notify_coordinator(state, partition);
    is_retired
}

/// Deletes a damaged replica with its records, and opens it again without records. Returns `false` when the replica is
/// still there, because it is needed after all or the disk refuses.
pub(crate) fn replace_replica(state: &Arc<HostState>, old: &Arc<Partition>) -> bool {
    let mut is_retired = true;
    {
        let _changing = state.partitions.changing.topic(&old.topic);
        let image = state.image();
        let known = state.partitions.topic_by_id(old.topic_id);
        let (Some(topic), Some(known)) = (image.topic_by_id(old.topic_id), known) else {
            return true;
        };
        let now = topic.partition(old.index);
        if now.is_some_and(|now| !now.is_dispensable(state.node_id())) {
            // Since this was decided, the replica was elected leader or joined the ISR.
            return false;
        }
        let (gone, open): (Vec<_>, Vec<_>) = known
            .partitions()
            .iter()
            .cloned()
            .partition(|one| Arc::ptr_eq(one, old));
        keep_only(state, &known, open);
        for partition in gone {
            is_retired &= close_partition(state, topic, &partition);
        }
    }
    topic(state, old.topic_id);
    is_retired
}

/// Closes an offline replica, and recovers its log as a restart would.
pub(crate) fn reopen_replica(state: &Arc<HostState>, old: &Arc<Partition>) {
    {
        let _changing = state.partitions.changing.topic(&old.topic);
        let Some(known) = state.partitions.topic_by_id(old.topic_id) else {
            return;
        };
        // Recovery may shorten the log, so the replica must not count as complete.
        if old.log().is_ok() && old.is_verified_in(&state.image(), state.node_id()) {
            return;
        }
        let mut others = known.partitions().to_vec();
        others.retain(|it| !Arc::ptr_eq(it, old));
        if others.len() == known.partitions().len() {
            return;
        }
        keep_only(state, &known, others);
        old.abandon();
        state.partitions.forget(old);
        notify_coordinator(state, old);
    }
    topic(state, old.topic_id);
}

/// Gives a partition the role that this node has in the metadata: lead, follow the leader, or wait for one.
pub(crate) fn apply_role(
    state: &Arc<HostState>,
    image: &MetadataImage,
    topic: &TopicImage,
    partition: &Arc<Partition>,
) {
    let Some(now) = topic.partition(partition.index) else {
        return;
    };
    partition.report_if_offline();
    let (node, given) = (state.node_id(), state.settings().given.clone());
    let min_insync = TopicSettings::min_insync(&topic.configs, image, node, &given, now);
    let is_new = partition.log().is_ok_and(|log| log.role() == Role::Alone);
    let before = partition.standing().clone();
    let must_compare = || {
        let log = partition.log();
        log.is_ok_and(|log| tiering::must_compare(image, partition.key(), log, now.leader_epoch))
    };
    // These metadata are at least as new as the registration of this node, which ended its earlier leaderships.
    let part = match ReplicaRole::of(node, now, None) {
        ReplicaRole::Lead if must_compare() => ReplicaRole::Wait,
        part => part,
    };
    let has_part = before.part == part && before.state == *now;
    if !is_new && has_part && before.min_insync == min_insync {
        return;
    }
    // The mirror and producers never append in the same leader epoch. A cut-over raises it.
    let is_mirrored = image.mirrored(topic.id).is_some();
    let choose_writer = || partition.log().map(|log| log.set_mirrored(is_mirrored));
    if is_mirrored {
        _ = choose_writer();
    }
    let taken = match part {
        ReplicaRole::Lead => {
            let registered = image.broker(node).map_or(0, |own| own.epoch);
            let policy = CommitPolicy {
                min_insync,
                rule: commit_rules::of(image, partition.key()),
                requests: ReplicaFlags::of(image).requests(partition.key(), now),
            };
            let led = partition.lead((node, registered), now, policy, &*state.cluster);
            led.map(|next| state.replication.carry_out(partition, next))
        }
        ReplicaRole::Follow(leader) => {
            let leader = state.replication.upstream(leader);
            partition.follow(&leader, now, min_insync)
        }
        ReplicaRole::Wait => partition.wait(now, min_insync),
    };
    if let Err(error) = taken {
        tracing::error!(event = "partition_not_changed", topic = %topic.name, partition = partition.index, %error, "the partition cannot change its role");
        return;
    }
    _ = choose_writer();
    let after = partition.standing();
    if after.part == ReplicaRole::Lead {
        count_changes(state, &before, &after, is_new);
    }
    let led_in = |standing: &Standing| {
        (standing.part == ReplicaRole::Lead).then_some(standing.state.leader_epoch)
    };
    if is_new || led_in(&before) != led_in(&after) {
        // Only the leader deletes records by age, so retention has to visit the partition.
        partition.changed();
        notify_coordinator(state, partition);
    }
}

/// Counts elections and ISR changes of a partition that this node leads.
fn count_changes(state: &HostState, before: &Standing, after: &Standing, is_new: bool) {
    let metrics = &state.metrics;
    if before.part != ReplicaRole::Lead || before.state.leader_epoch != after.state.leader_epoch {
        metrics.elections.inc_by(u64::from(!is_new));
        // Earlier ISR changes were counted by the leader of that time, if it noticed them.
        return;
    }
    let (before, after) = (&before.state.isr, &after.state.isr);
    let left = before.difference(after).count();
    metrics.isr_shrinks.inc_by(left as u64);
    let joined = after.difference(before).count();
    metrics.isr_expands.inc_by(joined as u64);
}

fn notify_coordinator(state: &HostState, partition: &Arc<Partition>) {
    if let Some(observer) = state.observer.get() {
        observer.partition_changed(partition);
    }
}

/// Removes a deleted topic from this node, and has its folders removed.
fn remove(state: &Arc<HostState>, image: &MetadataImage, id: Uuid) {
    let hosted = state.partitions.remove(id);
    if let Some(hosted) = &hosted {
        if let Some(topic) = image.deleted_topic(id) {
            close_for_upload(state, topic, hosted);
        }
        state.metrics.forget_topic(&hosted.name);
        state.flushed.forget(id, hosted.partitions().len());
        for partition in hosted.partitions() {
            if let (None, Ok(log)) = (image.deleted_topic(id), partition.log()) {
                // The folder stays, so it gets the records of the write buffer. The log reports an error.
                drop(log.flush());
            }
            partition.leave(&state.journal);
        }
    }
    if let (Some(topic), Some(observer)) = (image.deleted_topic(id), state.observer.get()) {
        observer.topic_deleted(image, topic);
    }
    if let Some(topic) = image
        .deleted_topic(id)
        .filter(|_| image.has_folders(id, state.node_id()))
    {
        if hosted.is_none() {
            // Its name may be that of another topic by now, whose folders must not be touched.
            remove_later(state, topic.clone());
        } else {
            retire_topic(state, topic);
            tracing::info!(event = "topic_deleted", topic = %topic.name, "topic deleted");
        }
    }
}

/// The resolved settings of a topic.
pub fn settings_of(state: &HostState, image: &MetadataImage, topic: &TopicImage) -> TopicSettings {
    let mut settings =
        TopicSettings::resolve(&topic.configs, image, state.node_id(), &state.settings());
    if image.mirrored(topic.id).is_some() {
        // Until the cut-over, the log start follows that of the source.
        (settings.log.retention_ms, settings.log.retention_bytes) = (None, None);
    }
    settings
}

/// Applies the current settings to all logs. Settings of the server are part of them.
pub fn settings_of_logs(state: &Arc<HostState>) {
    for topic in state.partitions.topics() {
        {
            let _changing = state.partitions.changing.topic(&topic.name);
            apply_settings(state, &topic.name);
            apply_roles(state, &state.image(), topic.id);
        }
        // Retention and compaction also depend on settings of the server, such as the expiry of producers.
        for partition in topic.partitions() {
            partition.changed();
        }
    }
    state.remote.settings_changed();
    if let Err(error) = compaction::adjust_threads(&state.compaction) {
        tracing::warn!(event = "settings_not_applied", %error, "fewer compaction threads run than log.cleaner.threads asks for");
    }
}

/// Applies the current settings to a topic. The caller holds the lock of its name, so that no partition is opened with
/// older settings meanwhile.
pub(crate) fn apply_settings(state: &HostState, name: &str) {
    let Some(hosted) = state.partitions.topic(name) else {
        return;
    };
    let image = state.image();
    let Some(topic) = image.topic_by_id(hosted.id) else {
        return;
    };
    let settings = settings_of(state, &image, topic);
    for partition in hosted.partitions() {
        // Compare with the settings of each log: one may have refused settings that the topic already has.
        if let Ok(log) = partition.log()
            && *log.config() != settings.log
        {
            if let Err(error) = log.set_config(settings.log.clone()) {
                tracing::warn!(event = "settings_not_applied", topic = %hosted.name, partition = partition.index, %error, "the log keeps its old settings");
                if error.is_shortage() || error.is_disk_full() {
                    state.partitions.retry_later(&hosted.name);
                }
            }
            partition.changed();
        }
    }
    let tiering = settings.tiering;
    if hosted.settings.swap(Arc::new(settings)).tiering != tiering {
        hosted.partitions().iter().for_each(|it| it.changed());
    }
}
