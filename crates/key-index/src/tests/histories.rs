//! Random histories of a log, with searches after each change. `DLOG_SEEDS` sets their number.

use bytes::Bytes;
use dlog_storage::EndMarker;
use dlog_storage::disk::{SimDisk, SplitMix, each_seed};
use dlog_storage::record::{BatchBuilder, Compression};

use super::Fixture;
use crate::{Query, Scope};

const KEYS: u64 = 60;

/// Some keys are frequent, and one is empty.
fn any_key(random: &mut SplitMix) -> Vec<u8> {
    let keys = if random.chance(40) { 3 } else { KEYS };
    match random.below(keys) {
        0 => Vec::new(),
        number => vec![0xff, 0, number as u8 | 0x80],
    }
}

fn append(fixture: &mut Fixture, random: &mut SplitMix) {
    let keys = (0..=random.below(6)).map(|_| {
        let ending: &[u8] = if random.chance(10) { b"!" } else { b"" };
        random
            .chance(95)
            .then(|| [&any_key(random), ending].concat())
    });
    let keys: Vec<_> = keys.collect();
    let codec = [Compression::None, Compression::Lz4, Compression::Zstd][random.index(3)];
    let mut builder = BatchBuilder::new().compression(codec, None);
    if random.chance(30) {
        // Each batch has its own producer, so that a truncation cannot break a sequence.
        builder = builder.producer(fixture.now_ms, 0, 0).transactional(true);
    }
    fixture.append_to(builder, &Vec::from_iter(keys.iter().map(Option::as_deref)));
}

fn end_transactions(fixture: &Fixture, random: &mut SplitMix) {
    let mut open = fixture.log.open_transactions();
    open.sort_by_key(|it| it.0);
    for (producer_id, ..) in open {
        if random.chance(70) {
            let marker = EndMarker {
                producer_id,
                producer_epoch: 0,
                committed: random.chance(60),
                coordinator_epoch: 0,
                timestamp_ms: fixture.now_ms,
                strict_epoch: false,
            };
            fixture.log.append_end_marker(marker, 0).unwrap();
        }
    }
}

fn change(mut fixture: Fixture, random: &mut SplitMix) -> Fixture {
    let (log, stable) = (fixture.log.clone(), fixture.stable());
    let any_offset = stable.start + random.below((stable.end - stable.start) as u64 + 1) as i64;
    match random.below(100) {
        0..45 => (0..=random.below(4)).for_each(|_| append(&mut fixture, random)),
        45..60 => end_transactions(&fixture, random),
        60..80 => {
            let scope = [Scope::Recent, Scope::RecentWithTail, Scope::Backlog][random.index(3)];
            fixture.indexer.step(&log, scope).unwrap();
        }
        80..85 => fixture.index_all(),
        85..89 => fixture.compact(),
        89..91 => drop(
            log.delete_records_before(stable.start.midpoint(any_offset))
                .unwrap(),
        ),
        91..94 => drop(log.truncate_to(stable.end.midpoint(any_offset)).unwrap()),
        94 if random.chance(30) => log.reset_to(any_offset).unwrap(),
        94..96 => return fixture.reopen(SimDisk::process_kill),
        96..98 => return fixture.reopen(|disk| disk.power_loss(random.next())),
        _ => {
            let files = fixture.files();
            if let Some(file) = files.get(random.index(files.len() + 1)) {
                let bits = 8 * fixture.disk.content(file).unwrap().len();
                fixture.disk.flip_bit(file, random.index(bits));
            }
        }
    }
    fixture
}

#[test]
fn a_search_returns_what_a_scan_of_committed_records_does() {
    let seeds = std::env::var("DLOG_SEEDS").map_or(40, |it| it.parse().unwrap());
    each_seed(0..seeds, |seed| {
        let mut random = SplitMix(seed);
        let mut fixture = Fixture::new([700, 3_000, 1 << 20][random.index(3)]);
        for _ in 0..200 {
            fixture = change(fixture, &mut random);
            let (key, stable) = (any_key(&mut random), fixture.stable());
            let mut query = Query::new(Bytes::from(key.clone()));
            query.is_newest_first = random.chance(50);
            query.max_records = [1, 3, usize::MAX][random.index(3)];
            if random.chance(20) {
                query.max_timestamp_ms = random.below(fixture.now_ms as u64 + 1) as i64;
            }
            let mut margin = || random.below(4) as i64;
            let offsets = stable.start + margin()..stable.end - margin();
            let mut expected = fixture.scan(&key);
            expected.retain(|it| offsets.contains(&it.0) && it.1 <= query.max_timestamp_ms);
            if query.is_newest_first {
                expected.reverse();
            }
            let page_bytes = [1, 200, usize::MAX][random.index(3)];
            let (found, _) = fixture.search(&fixture.indexer.index(), query, offsets, page_bytes);
            assert_eq!(found, expected);
        }
        fixture.index_all();
        let index = fixture.indexer.index();
        assert_eq!((index.unindexed_bytes, index.superseded.len()), (0, 0));
        assert_eq!(
            fixture.files().len(),
            index.current.len(),
            "no file is left over"
        );
    });
}
