//! The bytes on the disk, as in `docs/STORAGE_FORMAT.md`. They must stay readable.

use dlog_storage::disk::{Disk, SimDisk};
use openraft::EntryPayload;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};

use super::crashes::membership;
use super::{DIR, append, apply, entry, id, open, with};
use crate::{Vote, codec};

const ONE: &str = r#"{"node":1,"directory":"00000000-0000-0000-0000-000000000001"}"#;
const TWO: &str = r#"{"node":2,"directory":"00000000-0000-0000-0000-000000000002"}"#;

fn text(disk: &SimDisk, name: &str) -> String {
    let path = std::path::Path::new(DIR).join(name);
    String::from_utf8(disk.content(&path).unwrap()).unwrap()
}

#[test]
fn entries() {
    let head = |kind: u8| [1, kind, 0, 0, 0, 0, 0, 0, 1, 2];
    let change = r#"{"v":1,"records":[{"type":"config_changed","resource":{"broker":null},"name":"setting.1","value":"258.7"}]}"#;
    let members = r#"{"voters":[[ONE],[ONE,TWO]],"members":[{"node":1,"directory":"00000000-0000-0000-0000-000000000001","address":"one:9093"},{"node":2,"directory":"00000000-0000-0000-0000-000000000002","address":"two:9093"}]}"#;
    let members = members.replace("ONE", ONE).replace("TWO", TWO);
    let mut joined = membership();
    joined.log_id = id(258, 7);
    let cases = [
        (with(id(258, 7), EntryPayload::Blank), head(0), ""),
        (entry(258, 7), head(1), change),
        (joined, head(2), &members),
    ];
    for (entry, head, json) in cases {
        let bytes = codec::encode(&entry).unwrap();
        assert_eq!(bytes[..10], head);
        assert_eq!(str::from_utf8(&bytes[10..]).unwrap(), json);
        assert_eq!(codec::decode(7, &bytes).unwrap(), entry);
        let newer = [&[2], &bytes[1..]].concat();
        assert!(codec::decode(7, &newer).is_err());
        assert!(codec::decode(7, &bytes[..9]).is_err());
    }
}

#[tokio::test]
async fn files() {
    let disk = SimDisk::new();
    let (mut log, mut states) = open(&disk).unwrap();
    let new = r#"e1984a28 {"v":1,"voter":ONE,"vote":null,"log_begins":0,"purged":null}"#;
    assert_eq!(text(&disk, "voter"), new.replace("ONE", ONE) + "\n");
    log.save_vote(&Vote::new_committed(3, 2.into()))
        .await
        .unwrap();
    let entries = vec![membership(), entry(1, 1)];
    append(&mut log, entries.clone())
        .await
        .unwrap()
        .await
        .unwrap();
    apply(&mut states, entries).await.unwrap();
    let mut builder = states.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    log.purge(id(1, 1)).await.unwrap();
    let voted = r#"8c925727 {"v":1,"voter":ONE,"vote":{"term":3,"voted_for":TWO,"elected":true},"log_begins":2,"purged":{"term":1,"index":1}}"#;
    let voted = voted.replace("ONE", ONE).replace("TWO", TWO);
    assert_eq!(text(&disk, "voter"), voted + "\n");
    let names = disk.list(std::path::Path::new(DIR)).unwrap();
    let names: Vec<_> = names.iter().map(|entry| &*entry.name).collect();
    let snapshot = "snapshot-00000000000000000002.jsonl";
    assert_eq!(
        names,
        ["committed", "durable-end", "log", snapshot, "voter"]
    );
    let end = disk
        .content(&std::path::Path::new(DIR).join("durable-end"))
        .unwrap();
    assert_eq!(end[..16], [1_u64.to_be_bytes(); 2].concat());
    assert_eq!(end[16..], crc32c::crc32c(&end[..16]).to_be_bytes());
    let snapshot = text(&disk, snapshot);
    let about: serde_json::Value = serde_json::from_str(snapshot.lines().next().unwrap()).unwrap();
    let about = &about["about"];
    assert_eq!(about["last"], serde_json::json!({"term": 1, "index": 1}));
    assert_eq!(
        about["membership_at"],
        serde_json::json!({"term": 0, "index": 0})
    );
    assert_eq!(about["membership"]["members"][1]["address"], "two:9093");
}
