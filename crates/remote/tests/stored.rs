//! Footers as version 1 of the format has them. Stores keep such objects for years, so these texts never change.

use dlog_remote::object::{self, Footer};
use dlog_remote::{
    Backup, BackupPart, DeletedMark, Manifest, MetadataFooter, RecoveredMark, SegmentFooter,
    StoreMark, Tail,
};
use serde_json::Value;

/// Builds the object by hand, with a field of a later release, and reads it. Writing it again must give the same fields.
fn check<F: Footer>(kind: u8, json: &str) {
    let json = json.replace("ID", "\"00000000-0000-4000-8000-000000000003\"");
    let mut bytes =
        zstd::bulk::compress(json.replacen('{', "{\"later\":[1],", 1).as_bytes(), 3).unwrap();
    bytes.extend((bytes.len() as u32).to_be_bytes());
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes.extend([0, kind, 0, 1, b'd', b'l', b'o', b'g']);
    let (footer, _) = object::open::<F>(&bytes).unwrap();
    assert_eq!(
        serde_json::to_value(footer).unwrap(),
        serde_json::from_str::<Value>(&json).unwrap()
    );
}

#[test]
fn each_kind_of_object_keeps_its_form() {
    check::<SegmentFooter>(
        1,
        r#"{"topic":ID,"partition":1,"offsets":{"start":2,"end":3},"crc32c":4}"#,
    );
    check::<Manifest>(
        2,
        r#"{"leader_epoch":1,"change":ID,"topic":{"name":"t","partitions":2,"replicas":3,"configs":{"a":"b"}},
        "epochs":[{"epoch":1,"offset":0}],"log_end":9007199254740993,"lineage":7,"holes_before":1,"compacted_before":2,
        "deleted_before":3,"copied_whole_ms":4,"log_start":5,"segments":[{"base_offset":5,"change":ID,"end_offset":9,
        "size_bytes":200,"batch_bytes":100,"crc32c":6,"last":{"epoch":1,"crc32c":8}}],
        "garbage":[[{"base_offset":0,"change":ID},{"since_ms":1,"size_bytes":2}]]}"#,
    );
    check::<Tail>(
        3,
        r#"{"node":1,"complete_until_ms":2,"next_within_ms":3,"entries":[{"topic":ID,"partition":1,"lineage":7,"epoch":1,
        "offsets":{"start":2,"end":3},"bytes":{"start":0,"end":70},"crc32c":4}]}"#,
    );
    check::<MetadataFooter>(4, r#"{"crc32c":4}"#);
    check::<Backup>(
        5,
        r#"{"id":ID,"name":"b","kind":"automatic","created_ms":1,"expires_ms":2,"is_atomic":true,"topics":3,"size_bytes":4,
        "parts":[{"object":"o","last":{"topic":ID,"partition":1}}],"crc32c":5}"#,
    );
    check::<BackupPart>(
        6,
        r#"{"partitions":[{"topic":ID,"partition":1,"offsets":{"start":2,"end":3},"used_end":4,"leader_epoch":5,"holes_before":0,
        "deleted_before":0,"pieces":[{"object":"o","object_bytes":9,"bytes":{"start":0,"end":5},"crc32c":1,
        "offsets":{"start":2,"end":3}}]}]}"#,
    );
    check::<DeletedMark>(7, r#"{"noticed_ms":1}"#);
    check::<RecoveredMark>(8, r#"{"cluster":"c"}"#);
}

#[test]
fn the_fields_about_losses_keep_their_form() {
    check::<Tail>(
        3,
        r#"{"node":1,"complete_until_ms":2,"next_within_ms":3,"entries":[],
        "ends":[{"topic":ID,"partition":1,"lineage":7,"epoch":1,"offset":3}]}"#,
    );
    check::<BackupPart>(
        6,
        r#"{"partitions":[{"topic":ID,"partition":1,"offsets":{"start":2,"end":3},"used_end":4,"leader_epoch":5,"holes_before":0,
        "deleted_before":0,"pieces":[],"lacks_records":true}]}"#,
    );
    check::<RecoveredMark>(8, r#"{"cluster":"c","lacking_partitions":1}"#);
}

#[test]
fn the_fields_of_tiered_storage_keep_their_form() {
    check::<SegmentFooter>(
        1,
        r#"{"topic":ID,"partition":1,"offsets":{"start":2,"end":3},"crc32c":4,"index":{"chunks":[{"end_offset":3,"end":70,
        "max_timestamp_ms":5,"crc32c":4}],"aborted":[{"last_offset":2,"first_offset":0,"producer_id":6}],
        "previous":{"epoch":1,"crc32c":7},"last":{"epoch":1,"crc32c":8},"max_timestamp_ms":5,"leaves_open":true,"gaps":[1,2]}}"#,
    );
    check::<Manifest>(
        2,
        r#"{"leader_epoch":1,"change":ID,"topic":{"name":"t","partitions":2,"replicas":3,"configs":{}},
        "epochs":[{"epoch":1,"offset":0}],"log_end":9,"lineage":7,"holes_before":0,"compacted_before":0,
        "deleted_before":0,"copied_whole_ms":4,"log_start":5,"segments":[{"base_offset":5,"change":ID,"end_offset":9,
        "size_bytes":200,"batch_bytes":100,"crc32c":6,"last":{"epoch":1,"crc32c":8},"summary":{"max_timestamp_ms":5}}],
        "released":[{"decided_at":12,"aborted_later":[{"last_offset":11,"first_offset":6,"producer_id":6}],"lender":"c",
        "is_forgotten":true}],"held":[{"base_offset":9,"change":ID,"end_offset":10,"size_bytes":200,"batch_bytes":100,"crc32c":6,
        "last":{"epoch":1,"crc32c":8}}],"garbage":[]}"#,
    );
    check::<Backup>(
        5,
        r#"{"id":ID,"name":"b","kind":"automatic","created_ms":1,"expires_ms":2,"is_atomic":true,"topics":3,"size_bytes":4,
        "parts":[],"crc32c":5,"has_released":true,"borrows":true}"#,
    );
    check::<BackupPart>(
        6,
        r#"{"partitions":[{"topic":ID,"partition":1,"offsets":{"start":2,"end":3},"used_end":4,"leader_epoch":5,"holes_before":0,
        "deleted_before":0,"epochs":[{"epoch":1,"offset":0}],"pieces":[{"object":"o","object_bytes":9,"bytes":{"start":0,"end":5},
        "crc32c":1,"offsets":{"start":2,"end":3},"released":{"last":{"epoch":1,"crc32c":8},"summary":{"max_timestamp_ms":5},
        "release":{"decided_at":3}}}]}]}"#,
    );
    check::<StoreMark>(9, r#"{"id":ID}"#);
}
