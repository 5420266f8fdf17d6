//! The metadata of a recovered cluster and of a restored topic: pure functions.

use std::collections::BTreeMap;

use dlog_metadata::record::PartitionState;
use dlog_metadata::restore::{PlannedEnd, Restore};
use dlog_metadata::{
    ConfigResource, MetadataError, MetadataImage, MetadataRecord, TopicImage, commit_rules,
    snapshot,
};
use dlog_remote::{PartitionId, TopicFacts};
use uuid::Uuid;

/// The topic of transactional ids. A recovery leaves it out: all producers get new ids, so none continues a transaction whose
/// records are partly lost.
pub const TRANSACTION_TOPIC: &str = "__transaction_state";

/// The topic of groups and their offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic of the probe, which is not copied.
pub const PROBE_TOPIC: &str = "__dlog_probe";

/// Topics whose offsets no client knows, so that they need no gap.
const COORDINATOR_TOPICS: [&str; 2] = [OFFSETS_TOPIC, "__share_group_state"];

/// Distance to the newest leader epoch in the store. Clients ignore metadata with a lower epoch than they have seen.
pub const LEADER_EPOCH_GAP: i32 = 100_000;

/// Distance to the newest producer id in the store.
const PRODUCER_ID_GAP: i64 = 1_000_000;

pub use dlog_metadata::restore::OFFSET_GAP;

/// The setting with which a cluster refuses producers.
const READ_ONLY: &str = "dlog.read.only";

/// The setting with which a restore skips damage. An operator decides that again for each recovery.
const SKIP_DAMAGED: &str = "dlog.remote.restore.skip.damaged";

/// Whether a recovery restores the topic.
pub fn is_recovered(topic: &str) -> bool {
    ![TRANSACTION_TOPIC, PROBE_TOPIC].contains(&topic)
}

/// Whether the cluster itself owns the topic.
pub fn is_internal(topic: &str) -> bool {
    COORDINATOR_TOPICS.contains(&topic) || !is_recovered(topic)
}

/// Whether a topic with these settings of its own is not copied.
pub fn is_left_out(configs: &BTreeMap<String, String>) -> bool {
    let value = configs.get("dlog.remote.copy");
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("false"))
}

/// The definition of a topic.
pub fn facts_of(topic: &TopicImage) -> TopicFacts {
    let replicas = topic
        .partitions
        .first()
        .map(|first| first.replicas.len() - first.removing.len());
    TopicFacts {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replicas: replicas
            .and_then(|count| u16::try_from(count).ok())
            .filter(|count| topic.has_given_replicas && *count > 0),
        configs: topic.configs.clone(),
    }
}

/// As [`facts_of`], with the number of replicas that a topic gets after its restore. Until then it has only one.
pub fn facts_in(image: &MetadataImage, topic: &TopicImage) -> TopicFacts {
    debug_assert!(
        image
            .topic_by_id(topic.id)
            .is_some_and(|own| std::ptr::eq(&**own, topic)),
        "the topic must come from the same metadata as its restore"
    );
    let mut facts = facts_of(topic);
    if let Some(restore) = image.restore(topic.id) {
        facts.replicas = restore.replicas;
    }
    facts
}

/// The records that create a topic whose partitions wait for their restore.
pub fn restoring_topic(
    id: Uuid,
    topic: &TopicFacts,
    leader_epoch: i32,
    restore: Restore,
) -> Vec<MetadataRecord> {
    let created = MetadataRecord::TopicCreated {
        topic_id: id,
        name: topic.name.clone(),
        has_given_replicas: restore.replicas.is_some(),
    };
    let partitions = (0..topic.partitions).map(|_| PartitionState::restoring(leader_epoch));
    let added = MetadataRecord::PartitionsAdded {
        topic_id: id,
        first: 0,
        partitions: partitions.collect(),
    };
    let configs = topic
        .configs
        .iter()
        .map(|(name, value)| MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic(topic.name.clone()),
            name: name.clone(),
            value: Some(value.clone()),
        });
    let begun = MetadataRecord::RestoreChanged {
        topic_id: id,
        restore: Some(restore),
    };
    [created, added]
        .into_iter()
        .chain(configs)
        .chain([begun])
        .collect()
}

/// The source of a recovery, and the ids that the old cluster is known to have used.
#[derive(Clone, Debug)]
pub struct Refounding {
    /// The restore of each topic, except for its id and its replicas.
    pub restore: Restore,
    /// The newest leader epoch.
    pub leader_epoch: i32,
    /// The first free producer id.
    pub next_producer_id: i64,
    /// Whether the new cluster refuses producers.
    pub is_read_only: bool,
    /// Whether topics keep their records for ever, whatever their retention was.
    pub keeps_records: bool,
    /// The ends of the partitions.
    pub ends: BTreeMap<PartitionId, PlannedEnd>,
    /// Whether the store has the plan. Otherwise the metadata keep the ends.
    pub is_plan_stored: bool,
}

impl Refounding {
    fn ends_of<'a>(&'a self, topic: &'a TopicImage) -> impl Iterator<Item = PlannedEnd> {
        let end_of = |index| self.ends.get(&(topic.id, index).into()).copied();
        (0..)
            .take(topic.partitions.len())
            .map(move |index| end_of(index).unwrap_or_default())
    }
}

/// The metadata of a new cluster with the topics, settings, users and rights of an old one. They have no cluster id and no brokers.
///
/// # Errors
/// When the old metadata contradict themselves.
pub fn cluster(old: &MetadataImage, source: &Refounding) -> Result<MetadataImage, MetadataError> {
    let mut records: Vec<_> = snapshot::changes(old).flatten().filter(is_kept).collect();
    for topic in old.topics().filter(|topic| is_recovered(&topic.name)) {
        let mut facts = facts_in(old, topic);
        if source.keeps_records && !COORDINATOR_TOPICS.contains(&&*topic.name) {
            lift_retention(&mut facts.configs);
        }
        let planned = (!source.is_plan_stored).then(|| source.ends_of(topic).collect());
        let restore = Restore {
            topic: topic.id,
            planned,
            leaves_gap: source.restore.leaves_gap
                && !COORDINATOR_TOPICS.contains(&&*topic.name)
                && old.mirrored(topic.id).is_none(),
            replicas: facts
                .replicas
                .filter(|count| *count <= source.restore.nodes),
            ..source.restore.clone()
        };
        let epochs = topic.partitions.iter().map(|one| one.leader_epoch);
        let leader_epoch = epochs
            .fold(source.leader_epoch, i32::max)
            .saturating_add(LEADER_EPOCH_GAP);
        records.extend(restoring_topic(topic.id, &facts, leader_epoch, restore));
    }
    records.extend(mirrors(old, source));
    records.extend(commit_rules::is_quorum_default(old).then(commit_rules::quorum_default));
    let next = source
        .next_producer_id
        .max(old.next_producer_id())
        .saturating_add(PRODUCER_ID_GAP);
    records.push(MetadataRecord::ProducerIdsAllocated { next });
    records.extend(source.is_read_only.then(|| MetadataRecord::ConfigChanged {
        resource: ConfigResource::Broker(None),
        name: READ_ONLY.to_owned(),
        value: Some("true".to_owned()),
    }));
    let mut image = MetadataImage::default();
    records.iter().try_for_each(|record| image.apply(record))?;
    Ok(image)
}

/// Removes the limits of age and size from the settings of a topic.
fn lift_retention(configs: &mut BTreeMap<String, String>) {
    let is_paused = configs.get("remote.log.copy.disable");
    let is_paused = is_paused.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    for limit in ["retention.ms", "retention.bytes"] {
        configs.insert(limit.to_owned(), "-1".to_owned());
        if is_paused {
            // That setting requires equal limits.
            configs.insert(format!("local.{limit}"), "-2".to_owned());
        }
    }
}

/// The mirrors of a recovered cluster. They are paused.
fn mirrors(old: &MetadataImage, source: &Refounding) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (name, mirror) in old.mirrors() {
        records.push(mirror.paused().into_record(name));
        for (topic, mirrored) in old.topics_of_mirror(name) {
            let stored = source.ends_of(topic).map(|it| it.used_end);
            records.push(mirrored.recovered(stored).into_record(topic.id));
        }
    }
    records
}

fn is_kept(record: &MetadataRecord) -> bool {
    match record {
        MetadataRecord::ConfigChanged { resource, name, .. } => match resource {
            ConfigResource::Broker(None) => name != SKIP_DAMAGED,
            ConfigResource::Group(_) | ConfigResource::ClientMetrics(_) => true,
            ConfigResource::Broker(Some(_)) | ConfigResource::Topic(_) => false,
        },
        MetadataRecord::LevelRaised { .. }
        | MetadataRecord::BrokerEpochsGiven { .. }
        | MetadataRecord::CredentialSet { .. }
        | MetadataRecord::CredentialRemoved { .. }
        | MetadataRecord::LoginSecretSet { .. }
        | MetadataRecord::AclAdded { .. }
        | MetadataRecord::AclRemoved { .. }
        | MetadataRecord::AccessModeChanged { .. }
        | MetadataRecord::QuotaChanged { .. } => true,
        MetadataRecord::ClusterId { .. }
        | MetadataRecord::BrokerRegistered { .. }
        | MetadataRecord::BrokerLifeChanged { .. }
        | MetadataRecord::BrokerLeaving { .. }
        | MetadataRecord::BrokerRemoved { .. }
        | MetadataRecord::TopicCreated { .. }
        | MetadataRecord::PartitionsAdded { .. }
        | MetadataRecord::PartitionsChanged { .. }
        | MetadataRecord::TopicDeleted { .. }
        | MetadataRecord::DeletedTopicForgotten { .. }
        | MetadataRecord::RestoreChanged { .. }
        | MetadataRecord::MirrorChanged { .. }
        | MetadataRecord::MirroredChanged { .. }
        // The new cluster gets a store id of its own.
        | MetadataRecord::TieringChanged { .. }
        | MetadataRecord::ProducerIdsAllocated { .. } => false,
    }
}
