//! Runs the merge against partitions in memory, whose leaders search only a few offsets at a time.

use dlog_protocol::key_search::SearchProgress;
use dlog_storage::disk::{SplitMix, each_seed};
use dlog_storage::record::BatchBuilder;

use super::*;

/// For each offset, the timestamp of the record if it has the key.
type Log = Vec<Option<i64>>;

fn search(log: &Log, asked: &Range<i64>, is_newest_first: bool, steps: u64) -> Searched {
    let (mut rest, mut batches) = (asked.start..asked.end.min(log.len() as i64), Vec::new());
    for _ in 0..steps {
        let offset = if is_newest_first {
            rest.next_back()
        } else {
            rest.next()
        };
        if let Some((offset, timestamp_ms)) = offset.and_then(|it| Some((it, log[it as usize]?))) {
            let mut builder = BatchBuilder::new().base_offset(offset);
            builder.push(timestamp_ms, Some(b"k"), None, &[]).unwrap();
            batches.push(Batch::from_bytes(builder.build().unwrap()).unwrap());
        }
    }
    Searched {
        batches,
        progress: SearchProgress {
            rest,
            reached_ms: None,
            compacted_before: 0,
            read_bytes: 0,
            log_bytes: 0,
            unindexed_bytes: None,
            aborted: Vec::new(),
            partition_count: None,
        },
        log_start: 0,
        last_stable: log.len() as i64,
        high_watermark: log.len() as i64,
    }
}

fn merge_of(partitions: i32, is_newest_first: bool) -> Merge {
    Merge {
        is_newest_first,
        partitions: (0..partitions).map(Partition::new).collect(),
        removals: Removals::default(),
        latest: None,
    }
}

#[test]
fn records_come_once_and_by_timestamp_wherever_a_cursor_interrupts() {
    each_seed(0..300, |seed| {
        let mut random = SplitMix(seed);
        let is_newest_first = random.chance(50);
        let mut logs: Vec<Log> = vec![Vec::new(); 1 + random.index(5)];
        let mut expected = Vec::new();
        for step in 0..60 {
            let (at, timestamp_ms) = (random.index(logs.len()), step / 4);
            let has_key = random.chance(40);
            expected.extend(has_key.then_some((timestamp_ms, at as i32, logs[at].len() as i64)));
            logs[at].push(has_key.then_some(timestamp_ms));
        }
        expected.sort_unstable();
        if is_newest_first {
            expected.reverse();
        }
        let (mut merge, mut found) = (merge_of(logs.len() as i32, is_newest_first), Vec::new());
        loop {
            match merge.next() {
                Next::Finished => break,
                Next::Record(index, batch) => found.push((
                    batch.header().max_timestamp,
                    index,
                    batch.header().base_offset,
                )),
                Next::Search(ranges) => {
                    for (index, asked) in ranges {
                        let log = &mut logs[index as usize];
                        merge.take(index, search(log, &asked, is_newest_first, random.below(5)));
                        // A record that arrives after the first response is not part of the result.
                        log.push(Some(1_000));
                    }
                }
            }
            if random.chance(30) {
                let text = cursor::encode(&merge, 7);
                assert_eq!(
                    cursor::decode(&text, 8, is_newest_first),
                    None,
                    "another query"
                );
                merge = cursor::decode(&text, 7, is_newest_first).unwrap();
            }
        }
        assert_eq!(found, expected);
    });
}

#[test]
fn the_latest_record_is_found_although_compaction_overtakes_the_search() {
    let (mut merge, mut log) = (merge_of(1, true), vec![Some(1), None, None]);
    merge.take(0, search(&log, &(0..i64::MAX), true, 1));
    log = vec![None, None, None, Some(2)];
    let record = loop {
        match merge.next() {
            Next::Search(ranges) => {
                let mut searched = search(&log, &ranges[0].1, true, 1);
                searched.progress.compacted_before = 4;
                merge.take(0, searched);
            }
            Next::Record(_, batch) => break Some(batch.header().base_offset),
            Next::Finished => break None,
        }
    };
    assert_eq!(record, Some(3));
    assert!(merge.removals.by_compaction && !merge.removals.by_deletion);
}

/// Each response comes after a further write and a compaction of the whole log, and the lookup continues at a cursor.
#[test]
fn a_lookup_ends_and_finds_a_rewritten_key_although_compaction_never_rests() {
    for rewritten_at in [None, Some(2), Some(6)] {
        let (mut merge, mut log) = (merge_of(1, true), vec![None; 30]);
        log[0] = rewritten_at.map(|_| 1);
        let found = (0..50).find_map(|round| match merge.next() {
            Next::Search(ranges) => {
                let mut searched = search(&log, &ranges[0].1, true, 4);
                let is_rewritten = rewritten_at == Some(round);
                log[0] = log[0].filter(|_| !is_rewritten);
                log.extend((round < 8).then_some(is_rewritten.then_some(2)));
                searched.progress.compacted_before = log.len() as i64;
                merge.take(0, searched);
                if !matches!(merge.clone().next(), Next::Record(..)) {
                    merge = cursor::decode(&cursor::encode(&merge, 7), 7, true).unwrap();
                }
                None
            }
            Next::Record(_, batch) => Some((round, Some(batch.header().max_timestamp))),
            Next::Finished => Some((round, None)),
        });
        let (rounds, timestamp_ms) = found.unwrap();
        assert_eq!(timestamp_ms, rewritten_at.map(|_| 2));
        assert!(rounds <= 11, "no offset is searched twice: {rounds}");
    }
}

#[test]
fn the_progress_of_an_index_is_that_of_all_partitions() {
    for (sizes, expected) in [
        (&[][..], None),
        (&[(10, Some(0)), (10, None)], Some(IndexState::Off)),
        (&[(10, Some(0)), (0, Some(0))], Some(IndexState::Ready)),
        (
            &[(10, Some(0)), (30, Some(10))],
            Some(IndexState::Building(75)),
        ),
        (&[(1 << 60, Some(1))], Some(IndexState::Building(99))),
    ] {
        assert_eq!(IndexState::of(sizes.iter().copied()), expected);
    }
}
