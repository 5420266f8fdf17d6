//! A checksum of the metadata, to find nodes whose metadata differ at the same entry of the log.
//!
//! *Nodes of different releases that have applied the same entries have the same checksum, or do not compare it.* Fields that
//! earlier releases drop are not included. A change of the included data, also of the encoding of a record, must raise `VERSION`.

use serde::{Deserialize, Serialize};

use crate::image::{MetadataError, MetadataImage, Result};
use crate::mirror::{SeenAtSource, SeenOfTopic};
use crate::record::MetadataRecord;
use crate::snapshot;

/// Version of the included data and their encoding.
const VERSION: u32 = 1;

/// A checksum of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    version: u32,
    crc32c: u32,
}

impl Checksum {
    /// Computes the checksum of an image. Takes as long as writing a snapshot.
    ///
    /// # Errors
    /// [`MetadataError::Encoding`] when serialization fails.
    pub fn of(image: &MetadataImage) -> Result<Self> {
        let mut crc = 0;
        for mut change in snapshot::changes(image) {
            change.iter_mut().for_each(drop_newer_fields);
            let text = serde_json::to_vec(&change)
                .map_err(|error| MetadataError::Encoding(error.to_string()))?;
            crc = crc32c::crc32c_append(crc, &text);
        }
        Ok(Self {
            version: VERSION,
            crc32c: crc,
        })
    }

    /// Whether two images certainly differ. Checksums of different versions cannot be compared.
    pub fn contradicts(&self, other: &Self) -> bool {
        self.version == other.version && self.crc32c != other.crc32c
    }
}

fn drop_newer_fields(record: &mut MetadataRecord) {
    match record {
        MetadataRecord::BrokerRegistered { run, .. } => *run = None,
        MetadataRecord::MirrorChanged {
            mirror: Some(it), ..
        } => it.seen = SeenAtSource::default(),
        MetadataRecord::MirroredChanged {
            mirrored: Some(it), ..
        } => it.seen = SeenOfTopic::default(),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test may fail that way")]

    use uuid::Uuid;

    use super::*;
    use crate::record::{BrokerLife, ConfigResource, Endpoint, PartitionState};

    /// An image with all kinds of records that a snapshot can have.
    fn image(run: Option<Uuid>, name: &str) -> MetadataImage {
        let records = [
            MetadataRecord::ClusterId {
                cluster_id: "c".to_owned(),
            },
            MetadataRecord::LevelRaised { level: 3 },
            MetadataRecord::BrokerRegistered {
                node_id: 1,
                endpoints: vec![Endpoint {
                    listener: "PLAINTEXT".to_owned(),
                    host: "h".to_owned(),
                    port: 9092,
                }],
                rack: None,
                directory_id: Some(Uuid::from_u128(7)),
                epoch: 4,
                reads: 3,
                run,
            },
            MetadataRecord::BrokerLifeChanged {
                node_id: 1,
                epoch: 4,
                life: BrokerLife::Active,
            },
            MetadataRecord::TopicCreated {
                topic_id: Uuid::from_u128(9),
                name: name.to_owned(),
                has_given_replicas: false,
            },
            MetadataRecord::PartitionsAdded {
                topic_id: Uuid::from_u128(9),
                first: 0,
                partitions: vec![PartitionState::new(vec![1]); 2],
            },
            MetadataRecord::ConfigChanged {
                resource: ConfigResource::Broker(None),
                name: "log.flush".to_owned(),
                value: Some("os".to_owned()),
            },
            MetadataRecord::ProducerIdsAllocated { next: 1000 },
        ];
        let mut image = MetadataImage::default();
        for record in &records {
            image.apply(record).unwrap();
        }
        image
    }

    #[test]
    fn fields_that_earlier_releases_drop_do_not_count() {
        let sum = |run, name| Checksum::of(&image(run, name)).unwrap();
        let run = Some(Uuid::from_u128(1));
        assert!(!sum(run, "t").contradicts(&sum(None, "t")));
        assert!(sum(run, "t").contradicts(&sum(run, "u")));
        let newer = Checksum {
            version: VERSION + 1,
            crc32c: 0,
        };
        assert!(!newer.contradicts(&sum(run, "t")));
    }

    #[test]
    fn what_a_mirror_has_seen_does_not_count() {
        let sum = |seen: &str| {
            let id = Uuid::from_u128(9);
            let text = format!(
                r#"[{{"type":"mirror_changed","name":"m","mirror":{{"id":"{id}","cluster_id":"c","deleted":[],"seen":{seen},
                "plan":{{"source":{{"file":"f"}},"topics":[],"exclude":[],"groups":[]}},"is_paused":false,"is_finished":false}}}},
                {{"type":"mirrored_changed","topic_id":"{id}","mirrored":{{"mirror":"m","source_id":"{id}","state":"copying",
                "stopped":[],"complete_ms":0,"may_lack_tombstones":false,"ends":[],"seen":{seen}}}}}]"#
            );
            let mut image = image(None, "t");
            for record in serde_json::from_str::<Vec<MetadataRecord>>(&text).unwrap() {
                image.apply(&record).unwrap();
            }
            Checksum::of(&image).unwrap()
        };
        assert_eq!(
            sum("{}"),
            sum(r#"{"left_out":{"topics":[]},"missed":[[0,[3,5]]]}"#)
        );
    }

    /// If this fails, the encoding of records has changed. Raise [`VERSION`]. Otherwise nodes of this release and the last
    /// one get different checksums for the same metadata, and stop.
    #[test]
    fn the_checksum_changes_only_with_its_version() {
        let sum = Checksum::of(&image(None, "t")).unwrap();
        assert_eq!((sum.version, sum.crc32c), (1, 3_201_817_011));
    }
}
