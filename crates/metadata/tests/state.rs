//! The state machine, its log, and the settings.

use std::collections::BTreeMap;

use dlog_metadata::configs::{self, ConfigError, ConfigSource, StaticConfigs};
use dlog_metadata::record::{
    BrokerLife, ENCODING_VERSION, PartitionChange, PartitionState, decode_change, encode_change,
};
use dlog_metadata::{ConfigResource, Endpoint, MetadataImage, MetadataRecord};
use uuid::Uuid;

fn partition() -> PartitionState {
    PartitionState::new(vec![1])
}

fn topic(id: u128, name: &str, partitions: usize) -> Vec<MetadataRecord> {
    let topic_id = Uuid::from_u128(id);
    vec![
        MetadataRecord::TopicCreated {
            topic_id,
            name: name.to_owned(),
            has_given_replicas: false,
        },
        MetadataRecord::PartitionsAdded {
            topic_id,
            first: 0,
            partitions: vec![partition(); partitions],
        },
    ]
}

fn set(resource: ConfigResource, name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::ConfigChanged {
        resource,
        name: name.to_owned(),
        value: value.map(str::to_owned),
    }
}

fn apply(image: &mut MetadataImage, records: &[MetadataRecord]) {
    for record in records {
        image.apply(record).expect("the record fits");
    }
}

#[test]
fn records_make_the_state() {
    let mut image = MetadataImage::default();
    apply(&mut image, &topic(1, "a", 2));
    apply(&mut image, &topic(2, "b", 1));
    let before = image.clone();
    apply(
        &mut image,
        &[
            set(ConfigResource::Topic("a".into()), "retention.ms", Some("5")),
            set(ConfigResource::Broker(None), "log.retention.ms", Some("7")),
            MetadataRecord::PartitionsAdded {
                topic_id: Uuid::from_u128(1),
                first: 2,
                partitions: vec![partition()],
            },
            MetadataRecord::TopicDeleted {
                topic_id: Uuid::from_u128(2),
            },
            MetadataRecord::ProducerIdsAllocated { next: 1000 },
            MetadataRecord::ClusterId {
                cluster_id: "c".into(),
            },
        ],
    );
    assert_eq!(image.topic("a").unwrap().partitions.len(), 3);
    assert_eq!(
        image.topic_by_id(Uuid::from_u128(1)).unwrap().configs["retention.ms"],
        "5"
    );
    assert!(image.topic("b").is_none());
    assert_eq!(
        (
            image.topic_count(),
            image.partition_count(),
            image.next_producer_id()
        ),
        (1, 3, 1000)
    );
    assert_eq!(
        before.topic("a").unwrap().partitions.len(),
        2,
        "an older image does not change"
    );
    assert!(before.topic("b").is_some());
}

#[test]
fn names_that_metrics_cannot_tell_apart_are_found() {
    let mut image = MetadataImage::default();
    for (id, name) in [(1, "a.b"), (2, "a-b"), (3, "c")] {
        apply(&mut image, &topic(id, name, 1));
    }
    assert_eq!(image.colliding_topic("a_b"), Some("a.b"));
    assert_eq!(image.colliding_topic("a_b.c"), None);
    assert_eq!(image.colliding_topic("c"), None);
    let topic_id = Uuid::from_u128(1);
    apply(&mut image, &[MetadataRecord::TopicDeleted { topic_id }]);
    assert_eq!(image.colliding_topic("a_b"), None);
}

#[test]
fn a_deleted_topic_is_remembered_until_it_is_forgotten() {
    let mut image = MetadataImage::default();
    apply(&mut image, &topic(1, "a", 3));
    let topic_id = Uuid::from_u128(1);
    apply(&mut image, &[MetadataRecord::TopicDeleted { topic_id }]);
    apply(&mut image, &topic(2, "a", 1));
    assert_eq!(image.partition_count(), 1);
    let deleted = image.deleted_topic(topic_id).unwrap();
    assert_eq!((&*deleted.name, deleted.partitions.len()), ("a", 3));
    let forgotten = MetadataRecord::DeletedTopicForgotten {
        topic_id,
        node: None,
    };
    apply(&mut image, std::slice::from_ref(&forgotten));
    assert!(image.deleted_topics().next().is_none());
    assert!(image.apply(&forgotten).is_err(), "it is not known any more");
    let bytes = encode_change(&[forgotten]).unwrap();
    assert!(bytes.starts_with(br#"{"v":2,"#), "older releases refuse it");
}

#[test]
fn partitions_change_only_from_the_state_that_was_planned_on() {
    let mut image = MetadataImage::default();
    apply(&mut image, &topic(1, "a", 2));
    let before = image.topic("a").unwrap().partitions[1].clone();
    let next = before.elect(|_| false);
    let changed = MetadataRecord::PartitionsChanged {
        topic_id: Uuid::from_u128(1),
        partitions: vec![PartitionChange {
            index: 1,
            from: before.partition_epoch,
            state: next.clone(),
        }],
    };
    apply(&mut image, std::slice::from_ref(&changed));
    let partitions = image.topic("a").unwrap().partitions.clone();
    assert_eq!((&partitions[0], &partitions[1]), (&before, &next));
    assert!(
        image.apply(&changed).is_err(),
        "it has another epoch by now"
    );
    assert_eq!(image.topic("a").unwrap().partitions, partitions);
}

#[test]
fn registrations_are_told_apart_by_their_epochs() {
    let register = |epoch| MetadataRecord::BrokerRegistered {
        node_id: 7,
        endpoints: Vec::new(),
        rack: None,
        directory_id: None,
        epoch,
        reads: 3,
        run: None,
    };
    let life = |epoch, life| MetadataRecord::BrokerLifeChanged {
        node_id: 7,
        epoch,
        life,
    };
    let mut image = MetadataImage::default();
    apply(&mut image, &[register(1), life(1, BrokerLife::Active)]);
    assert!(image.is_active(7));
    apply(&mut image, &[register(2)]);
    assert!(!image.is_active(7), "it has just started");
    assert!(image.apply(&life(1, BrokerLife::Active)).is_err());
    apply(&mut image, &[life(2, BrokerLife::Active)]);
    apply(&mut image, &[MetadataRecord::LevelRaised { level: 3 }]);
    let mut copy = MetadataImage::default();
    for change in dlog_metadata::snapshot::changes(&image) {
        apply(&mut copy, &change);
    }
    assert_eq!(copy, image);
    apply(&mut image, &[MetadataRecord::BrokerRemoved { node_id: 7 }]);
    assert_eq!((image.broker(7), image.last_broker_epoch()), (None, 2));
}

#[test]
fn records_that_contradict_the_state_change_nothing() {
    let mut image = MetadataImage::default();
    apply(&mut image, &topic(1, "a", 2));
    apply(
        &mut image,
        &[MetadataRecord::ProducerIdsAllocated { next: 10 }],
    );
    apply(
        &mut image,
        &[MetadataRecord::ClusterId {
            cluster_id: "c".into(),
        }],
    );
    let before = image.clone();
    let unknown = Uuid::from_u128(9);
    for wrong in [
        MetadataRecord::TopicCreated {
            topic_id: unknown,
            name: "a".into(),
            has_given_replicas: false,
        },
        MetadataRecord::TopicCreated {
            topic_id: Uuid::from_u128(1),
            name: "b".into(),
            has_given_replicas: false,
        },
        MetadataRecord::TopicDeleted { topic_id: unknown },
        MetadataRecord::PartitionsAdded {
            topic_id: unknown,
            first: 0,
            partitions: vec![],
        },
        MetadataRecord::PartitionsAdded {
            topic_id: Uuid::from_u128(1),
            first: 1,
            partitions: vec![],
        },
        set(ConfigResource::Topic("b".into()), "retention.ms", Some("1")),
        MetadataRecord::ProducerIdsAllocated { next: 9 },
        MetadataRecord::ClusterId {
            cluster_id: "d".into(),
        },
    ] {
        assert!(image.apply(&wrong).is_err(), "{wrong:?}");
        assert_eq!(image, before);
    }
}

#[test]
fn changes_survive_their_encoding_and_newer_ones_are_refused() {
    let mut records = topic(1, "a", 1);
    records.push(MetadataRecord::BrokerRegistered {
        node_id: 1,
        endpoints: vec![Endpoint {
            listener: "PLAINTEXT".into(),
            host: "h".into(),
            port: 9092,
        }],
        rack: None,
        directory_id: None,
        epoch: 0,
        reads: 2,
        run: None,
    });
    records.push(set(ConfigResource::Broker(Some(1)), "log.flush", None));
    let bytes = encode_change(&records).unwrap();
    assert_eq!(decode_change(&bytes).unwrap(), records);
    let newer = format!(r#"{{"v":{},"records":[]}}"#, ENCODING_VERSION + 1);
    assert!(
        decode_change(newer.as_bytes())
            .unwrap_err()
            .to_string()
            .contains("newer")
    );
    for len in 0..bytes.len() {
        assert!(decode_change(&bytes[..len]).is_err());
    }
}

#[test]
fn every_default_is_a_value_that_its_setting_allows() {
    let tables = [
        &configs::topic::TOPIC_CONFIGS[..],
        &configs::broker::BROKER_CONFIGS[..],
        &configs::group::GROUP_CONFIGS[..],
        configs::client_metrics::CLIENT_METRICS_CONFIGS,
    ];
    for def in tables.into_iter().flatten() {
        if let Some(default) = def.default
            && !matches!(def.kind, configs::ConfigKind::List if default.is_empty())
        {
            assert_eq!(def.validate(default), Ok(()), "{}", def.name);
        }
        assert!(!def.doc.is_empty());
        if let Some(synonym) = def.synonym {
            assert!(
                configs::broker::find(synonym).is_some(),
                "{} has the unknown synonym {synonym}",
                def.name
            );
        }
    }
    for table in tables {
        let mut names: Vec<&str> = table.iter().map(|def| def.name).collect();
        names.sort_unstable();
        assert!(
            names.windows(2).all(|pair| pair[0] < pair[1]),
            "no name twice"
        );
    }
}

#[test]
fn values_are_judged_as_kafka_judges_them() {
    let ok = |name: &str, value: &str| configs::check_topic_config(name, Some(value)).is_ok();
    for (name, value) in [
        ("retention.ms", "-1"),
        ("cleanup.policy", "compact, delete"),
        ("cleanup.policy", "delete,delete"),
        ("compression.type", "zstd"),
        ("min.cleanable.dirty.ratio", "0.25"),
        ("compression.gzip.level", "-1"),
        ("dlog.flush", "messages:100"),
        ("leader.replication.throttled.replicas", "0:1,1:2"),
        ("preallocate", "TRUE"),
        ("max.message.bytes", " 100 "),
    ] {
        assert!(ok(name, value), "{name}={value}");
    }
    for (name, value) in [
        ("retention.ms", "-2"),
        ("retention.ms", "1h"),
        ("max.message.bytes", "3000000000"),
        ("cleanup.policy", "shred"),
        ("compression.type", "lzma"),
        ("compression.gzip.level", "0"),
        ("min.cleanable.dirty.ratio", "1.5"),
        ("dlog.flush", "sometimes"),
        ("preallocate", "yes"),
        ("leader.replication.throttled.replicas", "all"),
        ("min.insync.replicas", "0"),
    ] {
        assert!(!ok(name, value), "{name}={value}");
    }
    let unknown = configs::check_topic_config("retention", None).unwrap_err();
    assert_eq!(unknown, ConfigError::UnknownTopicConfig("retention".into()));
    assert!(matches!(
        configs::check_broker_config("node.id", Some("3")),
        Err(ConfigError::ReadOnly(_))
    ));
    assert!(configs::check_broker_config("log.retention.ms", Some("3")).is_ok());
}

#[test]
fn the_most_specific_value_is_effective() {
    let mut image = MetadataImage::default();
    let def = configs::topic::find("retention.ms").unwrap();
    let mut statics = StaticConfigs::new();
    let mut topic = BTreeMap::new();
    let resolve =
        |topic: &BTreeMap<String, String>, image: &MetadataImage, statics: &StaticConfigs| {
            let resolved = configs::resolve_topic(def, Some(topic), image, 1, statics);
            (
                resolved.value().map(str::to_owned),
                resolved.source(),
                resolved.synonyms.len(),
            )
        };
    let check = |value: &str, source, places, topic: &_, image: &_, statics: &_| {
        assert_eq!(
            resolve(topic, image, statics),
            (Some(value.to_owned()), source, places)
        );
    };
    check(
        "604800000",
        ConfigSource::Default,
        1,
        &topic,
        &image,
        &statics,
    );
    statics.insert("log.retention.ms".into(), "4".into());
    check("4", ConfigSource::StaticBroker, 2, &topic, &image, &statics);
    image
        .apply(&set(
            ConfigResource::Broker(None),
            "log.retention.ms",
            Some("3"),
        ))
        .unwrap();
    check(
        "3",
        ConfigSource::DynamicDefaultBroker,
        3,
        &topic,
        &image,
        &statics,
    );
    image
        .apply(&set(
            ConfigResource::Broker(Some(1)),
            "log.retention.ms",
            Some("2"),
        ))
        .unwrap();
    check(
        "2",
        ConfigSource::DynamicBroker,
        4,
        &topic,
        &image,
        &statics,
    );
    topic.insert("retention.ms".into(), "1".into());
    check("1", ConfigSource::Topic, 5, &topic, &image, &statics);
}
