//! Single situations, and the cost of a search in them.

use std::path::Path;

use bytes::Bytes;
use dlog_storage::AppendMode;
use dlog_storage::disk::{Disk, SimDisk, SimFault};
use dlog_storage::record::{BatchBuilder, crc32c};

use super::{Fixture, INDEX_DIR};
use crate::{Error, Query, Scope};

/// A log with an index, in which the key `wanted` has one record among 2,000 of the key `other`.
fn haystack(segment_bytes: u64) -> Fixture {
    let mut fixture = Fixture::new(segment_bytes);
    for batch in 0..200 {
        let mut keys = ["other"; 10];
        keys[3] = if batch == 77 { "wanted" } else { "other" };
        fixture.append(&keys);
        fixture
            .indexer
            .step(&fixture.log, Scope::RecentWithTail)
            .unwrap();
    }
    fixture.index_all();
    fixture
}

/// Whether a search for `wanted` reads only its batch.
fn is_fast(fixture: &Fixture) -> bool {
    fixture.check(b"wanted") < 300
}

#[test]
fn a_search_reads_only_the_batches_of_its_key_also_after_a_restart() {
    for segment_bytes in [4_000, 1 << 20] {
        let fixture = haystack(segment_bytes);
        assert!(is_fast(&fixture));
        assert!(
            fixture.files().len() <= fixture.log.segment_count() + 8,
            "runs are merged"
        );
        let files = fixture.files();
        let fixture = fixture.reopen(SimDisk::process_kill);
        assert!(is_fast(&fixture));
        assert_eq!(fixture.files(), files);
        fixture.check(b"other");
    }
}

#[test]
fn keys_with_the_same_hash_are_told_apart() {
    let mut fixture = Fixture::new(1 << 20);
    let keys: Vec<_> = (0..100).map(|it| it.to_string()).collect();
    keys.iter().for_each(|key| fixture.append(&[key]));
    fixture.index_all();
    let most_bytes = keys.iter().map(|key| fixture.check(key.as_bytes())).max();
    assert!(
        most_bytes > Some(2 * fixture.log.size_bytes() / 100),
        "some hashes collide"
    );
}

#[test]
fn an_empty_key_is_not_a_missing_one_and_a_key_can_have_a_megabyte() {
    let (mut fixture, large) = (Fixture::new(4 << 20), vec![0xfe; 1 << 20]);
    fixture.append_to(
        BatchBuilder::new(),
        &[None, Some(b""), Some(&large), Some(&large[1..]), None],
    );
    fixture.index_all();
    assert_eq!(fixture.indexer.index().current[0].footer.entries, 3);
    for key in [&[][..], &large] {
        fixture.check(key);
        assert_eq!(fixture.scan(key).len(), 1);
    }
}

#[test]
fn the_latest_of_a_million_records_of_a_key_takes_one_batch() {
    let mut fixture = Fixture::new(1 << 30);
    fixture.append(&["first"]);
    (0..100).for_each(|_| fixture.append_to(BatchBuilder::new(), &[Some(&b"hot"[..]); 10_000]));
    fixture.index_all();
    let mut query = Query::new(Bytes::from_static(b"hot"));
    (query.is_newest_first, query.max_records) = (true, 1);
    let mut search = crate::Search::new(
        query.into(),
        (&fixture.log, Some(fixture.indexer.index())),
        0..654_321,
        1,
    );
    while search
        .step(&fixture.disk, &mut super::Local(&fixture.log))
        .unwrap()
        != crate::Step::Finished
    {}
    assert_eq!(search.matches[0].offset, 654_320);
    assert!(search.read_bytes < fixture.log.size_bytes() / 50);
    let (found, bytes) = fixture.search(
        &fixture.indexer.index(),
        Query::new("first".into()),
        fixture.stable(),
        1,
    );
    assert!(found.len() == 1 && bytes < 300, "{bytes}");
}

#[test]
fn a_damaged_or_missing_file_is_scanned_over_and_built_again() {
    let damages: [fn(&SimDisk, &Path); 3] = [
        |disk, file| disk.set_content(file, vec![0; disk.content(file).unwrap().len()]),
        |disk, file| disk.set_content(file, Vec::new()),
        |disk, file| disk.remove_file(file).unwrap(),
    ];
    for damage in damages {
        let mut fixture = haystack(4_000);
        fixture
            .files()
            .iter()
            .for_each(|file| damage(&fixture.disk, file));
        assert!(!is_fast(&fixture));
        fixture.index_all();
        assert!(is_fast(&fixture));
    }
}

#[test]
fn runs_serve_after_a_compaction_until_they_are_replaced() {
    let mut fixture = Fixture::new(2_000);
    for number in 0..300 {
        fixture.append(&["wanted", &format!("key {number}")][usize::from(number != 77)..]);
        fixture.append(&["other"]);
    }
    fixture.index_all();
    let (before, read_bytes) = (fixture.files(), fixture.check(b"wanted"));
    fixture.compact();
    fixture.indexer.step(&fixture.log, Scope::Recent).unwrap();
    assert!(fixture.indexer.index().unindexed_bytes > 0);
    assert!(fixture.check(b"wanted") <= read_bytes);
    fixture.index_all();
    assert!(!fixture.files().contains(&before[0]));
}

/// This is what a release without key indexes does to them.
#[test]
fn runs_are_discarded_if_their_segments_were_changed_while_no_indexer_ran() {
    let changes: [fn(&mut Fixture); 3] = [
        |fixture| fixture.compact(),
        |fixture| {
            fixture.log.delete_records_before(1_990).unwrap();
        },
        |fixture| {
            fixture.log.truncate_to(0).unwrap();
            (0..200).for_each(|_| {
                fixture.append(&[
                    "other", "other", "wanted", "other", "other", "other", "other", "other",
                    "other", "other",
                ]);
            });
        },
    ];
    for change in changes {
        let mut fixture = haystack(4_000);
        let oldest = fixture.files().remove(0);
        change(&mut fixture);
        let fixture = fixture.reopen(SimDisk::process_kill);
        assert!(!fixture.files().contains(&oldest));
        fixture.check(b"wanted");
    }
}

#[test]
fn a_full_disk_delays_the_index_and_leaves_no_partial_file() {
    let mut fixture = Fixture::new(1 << 20);
    (0..20).for_each(|_| fixture.append(&["wanted", "other"]));
    fixture.disk.create_dir_all(Path::new(INDEX_DIR)).unwrap();
    fixture.disk.set_fault(SimFault {
        capacity_bytes: Some(fixture.log.size_bytes()),
        ..SimFault::default()
    });
    let failed = fixture.indexer.step(&fixture.log, Scope::RecentWithTail);
    assert!(matches!(failed, Err(Error::Io(_))), "{failed:?}");
    assert!(
        fixture.files().is_empty() && fixture.indexer.is_idle(&fixture.log, Scope::RecentWithTail)
    );
    fixture.check(b"wanted");
    fixture.disk.set_fault(SimFault::default());
    fixture.indexer.retry_failed();
    fixture.index_all();
    assert!(!fixture.files().is_empty());
}

#[test]
fn a_damaged_batch_is_not_indexed_and_fails_a_search() {
    // These bits lie in the second batch: in its base offset, which its checksum does not cover, and in its record.
    for bit in [63, 8 * 66] {
        let mut fixture = Fixture::new(1 << 20);
        fixture.append_to(BatchBuilder::new(), &[Some(b"first")]);
        let second = fixture.log.size_bytes() as usize;
        (0..3).for_each(|_| fixture.append_to(BatchBuilder::new(), &[Some(b"later")]));
        fixture.disk.flip_bit(
            Path::new("/log/00000000000000000000.log"),
            8 * second + bit - 7,
        );
        assert!(
            fixture
                .indexer
                .step(&fixture.log, Scope::RecentWithTail)
                .is_err()
        );
        let query = Query::new("later".into()).into();
        let mut search =
            crate::Search::new(query, (&fixture.log, None), fixture.stable(), usize::MAX);
        let mut steps =
            std::iter::repeat_with(|| search.step(&fixture.disk, &mut super::Local(&fixture.log)));
        assert!(
            steps
                .find(|it| !matches!(it, Ok(crate::Step::Continues)))
                .unwrap()
                .is_err()
        );
    }
}

/// After a start, a replica does not know its high watermark yet.
#[test]
fn existing_records_are_backlog_although_they_become_stable_later() {
    let mut fixture = Fixture::new(4_000);
    fixture.log.lead(0, true).unwrap();
    (0..200).for_each(|_| fixture.append(&["key"]));
    let (disk, log) = (std::sync::Arc::new(fixture.disk), &fixture.log);
    let mut indexer = crate::Indexer::open(disk, INDEX_DIR.into(), log, ([1, 2], 3)).unwrap();
    log.advance_high_watermark(200).unwrap();
    assert_eq!(indexer.step(log, Scope::Recent).unwrap().read_bytes, 0);
    assert!(indexer.step(log, Scope::Backlog).unwrap().read_bytes > 0);
}

#[test]
fn a_scan_for_a_recent_record_does_not_read_old_ones() {
    let mut fixture = Fixture::new(1 << 20);
    (0..200).for_each(|_| fixture.append(&["other"]));
    fixture.append(&["wanted"]);
    fixture
        .disk
        .flip_bit(Path::new("/log/00000000000000000000.log"), 8 * 66);
    let mut query = Query::new("wanted".into());
    (query.is_newest_first, query.max_records) = (true, 1);
    let mut search = crate::Search::new(
        query.into(),
        (&fixture.log, None),
        fixture.stable(),
        usize::MAX,
    );
    while search
        .step(&fixture.disk, &mut super::Local(&fixture.log))
        .unwrap()
        != crate::Step::Finished
    {}
    assert_eq!(search.matches[0].offset, 200);
}

#[test]
fn indexing_continues_after_its_directory_was_deleted() {
    let mut fixture = haystack(4_000);
    fixture.disk.remove_dir_all(Path::new(INDEX_DIR)).unwrap();
    (0..100).for_each(|_| fixture.append(&["other"]));
    fixture.index_all();
    assert!(!fixture.files().is_empty());
    fixture.check(b"wanted");
}

#[test]
fn a_malformed_batch_is_indexed_and_searched_as_if_it_had_no_records() {
    let mut fixture = Fixture::new(1 << 20);
    fixture.append(&["k"]);
    let mut builder = BatchBuilder::new();
    for _ in 0..2 {
        builder.push(1, Some(b"k"), Some(b"bad"), &[]).unwrap();
    }
    let mut bytes = builder.build().unwrap().to_vec();
    let value_length_at = bytes.len() - 5;
    bytes[value_length_at] = 100;
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    let mode = AppendMode::Leader {
        leader_epoch: 0,
        log_append_time: None,
    };
    fixture.log.append_batches(bytes.into(), mode).unwrap();
    fixture.append(&["k"]);
    for _ in 0..2 {
        let query = Query::new(Bytes::from_static(b"k"));
        let index = fixture.indexer.index();
        let (found, _) = fixture.search(&index, query, 0..4, 1 << 20);
        let mut offsets: Vec<_> = found.iter().map(|it| it.0).collect();
        offsets.sort_unstable();
        assert_eq!(offsets, [0, 3]);
        fixture.index_all();
    }
}
