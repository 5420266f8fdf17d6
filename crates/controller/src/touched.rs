//! The parts of the metadata that applied changes have modified, so that a broker checks only those.

use std::collections::BTreeSet;

use dlog_metadata::tiering::TieringChange;
use dlog_metadata::{ConfigResource, MetadataImage, MetadataRecord, verdicts};
use uuid::Uuid;

/// The parts that have changed since the last call of [`take_touched`](crate::Controller::take_touched). Bounded: it has
/// each topic once, however often the topic changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    /// Everything may have changed, because a snapshot has replaced the metadata.
    pub everything: bool,
    /// Topics that were created or deleted, or whose partitions or settings changed.
    pub topics: BTreeSet<Uuid>,
    /// Brokers joined, left, or changed their state, address, verdict or demotion.
    pub brokers: bool,
    /// Settings of brokers, groups or client metrics subscriptions changed.
    pub settings: bool,
    /// A password was set or removed, which can end connections.
    pub users: bool,
}

impl Touched {
    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the parts that a record changes. `image` already includes the record.
    pub(crate) fn note(&mut self, record: &MetadataRecord, image: &MetadataImage) {
        match record {
            MetadataRecord::TopicCreated { topic_id, .. }
            | MetadataRecord::PartitionsAdded { topic_id, .. }
            | MetadataRecord::PartitionsChanged { topic_id, .. }
            | MetadataRecord::TopicDeleted { topic_id } => {
                self.topics.insert(*topic_id);
            }
            MetadataRecord::ConfigChanged {
                resource: ConfigResource::Topic(name),
                ..
            } => self.topics.extend(image.topic(name).map(|topic| topic.id)),
            MetadataRecord::ConfigChanged { resource, .. } if verdicts::is_owner(resource) => {
                self.brokers = true;
            }
            MetadataRecord::ConfigChanged { .. } => self.settings = true,
            MetadataRecord::BrokerRegistered { .. }
            | MetadataRecord::BrokerLifeChanged { .. }
            | MetadataRecord::BrokerLeaving { .. }
            | MetadataRecord::BrokerRemoved { .. } => self.brokers = true,
            MetadataRecord::CredentialSet { .. } | MetadataRecord::CredentialRemoved { .. } => {
                self.users = true;
            }
            MetadataRecord::TieringChanged {
                change: TieringChange::Compared(partitions),
            } => self
                .topics
                .extend(partitions.iter().map(|(topic, _)| topic)),
            MetadataRecord::LoginSecretSet { .. }
            | MetadataRecord::AclAdded { .. }
            | MetadataRecord::AclRemoved { .. }
            | MetadataRecord::AccessModeChanged { .. }
            | MetadataRecord::QuotaChanged { .. }
            | MetadataRecord::ClusterId { .. }
            | MetadataRecord::RestoreChanged { .. }
            | MetadataRecord::MirrorChanged { .. }
            | MetadataRecord::MirroredChanged { .. }
            | MetadataRecord::TieringChanged { .. }
            | MetadataRecord::DeletedTopicForgotten { .. }
            | MetadataRecord::ProducerIdsAllocated { .. }
            | MetadataRecord::LevelRaised { .. }
            | MetadataRecord::BrokerEpochsGiven { .. } => {}
        }
    }
}
