//! Metadata records for small clusters.

use dlog_metadata::record::{BrokerLife, ENCODING_VERSION, PartitionState};
use dlog_metadata::{MetadataImage, MetadataRecord};
use uuid::Uuid;

/// The registration of a broker, in an epoch with the number of its node.
pub fn registered(node_id: i32, rack: Option<&str>) -> MetadataRecord {
    MetadataRecord::BrokerRegistered {
        node_id,
        endpoints: Vec::new(),
        rack: rack.map(str::to_owned),
        directory_id: None,
        epoch: i64::from(node_id),
        reads: ENCODING_VERSION,
        run: None,
    }
}

/// The record after which a broker serves.
pub fn serves(node: i32) -> MetadataRecord {
    MetadataRecord::BrokerLifeChanged {
        node_id: node,
        epoch: i64::from(node),
        life: BrokerLife::Active,
    }
}

/// The records of a topic with the id 0.
pub fn topic_records(name: &str, partitions: Vec<PartitionState>) -> [MetadataRecord; 2] {
    let topic_id = Uuid::nil();
    let created = MetadataRecord::TopicCreated {
        topic_id,
        name: name.to_owned(),
        has_given_replicas: true,
    };
    let added = MetadataRecord::PartitionsAdded {
        topic_id,
        first: 0,
        partitions,
    };
    [created, added]
}

/// Adds changes to metadata.
pub fn apply(image: &mut MetadataImage, records: impl IntoIterator<Item = MetadataRecord>) {
    for record in records {
        image.apply(&record).unwrap();
    }
}
