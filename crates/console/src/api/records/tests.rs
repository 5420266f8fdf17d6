//! Queries against a model of logs, from seeds. Each matching record must be delivered once, in order, by requests that all make progress.

use std::collections::BTreeMap;

use dlog_client::FetchAt;
use dlog_storage::record::{Batch, BatchBuilder, Compression};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cursor::Range;
use super::filter::{Field, Filter, Matcher, Test};
use super::lane::{Gap, GapReason, Order, Piece};
use super::scan::{Outcome, Scan};

/// Partition, offset and timestamp of a record.
type Found = (i32, i64, i64);

#[derive(Default)]
struct Log {
    batches: Vec<Batch>,
    start: i64,
    end: i64,
    /// The records with the key `wanted`.
    wanted: Vec<Found>,
    all: Vec<Found>,
}

/// A log with batches of very different sizes, gaps of compaction, and ascending timestamps.
fn random_log(random: &mut StdRng, partition: i32) -> Log {
    let (mut log, mut time_ms) = (Log::default(), 0);
    for _ in 0..random.random_range(0..30) {
        log.end += [0, 0, 0, 7, 1 << 33][random.random_range(0..5)];
        let mut builder = BatchBuilder::new().base_offset(log.end);
        let value = vec![b'x'; [0, 100, 3000, 40_000][random.random_range(0..4)]];
        for _ in 0..random.random_range(1..12) {
            time_ms += random.random_range(0..50);
            let is_wanted = random.random_range(0..8) == 0;
            let key: &[u8] = if is_wanted { b"wanted" } else { b"other" };
            builder.push(time_ms, Some(key), Some(&value), &[]).unwrap();
            log.all.push((partition, log.end, time_ms));
            log.wanted
                .extend(is_wanted.then_some((partition, log.end, time_ms)));
            log.end += 1;
        }
        log.batches
            .push(Batch::from_bytes(builder.build().unwrap()).unwrap());
    }
    log.end += [0, 0, 500][random.random_range(0..3)];
    log
}

/// Answers as a broker does: whole batches up to each limit, and the first batch of the answer in any case.
fn fetch(logs: &[Log], fetches: &[FetchAt]) -> Vec<Outcome> {
    let mut is_first = true;
    let outcomes = fetches.iter().map(|at| {
        let log = &logs[at.partition as usize];
        if at.offset < log.start {
            return Outcome::OutOfRange(log.start, log.end);
        }
        let mut room = i64::from(at.max_bytes);
        let later = log
            .batches
            .iter()
            .filter(|it| it.header().next_offset() > at.offset);
        let fitting = later.take_while(|batch| {
            room -= batch.bytes().len() as i64;
            std::mem::take(&mut is_first) || room >= 0
        });
        let batches: Vec<Batch> = fitting.cloned().collect();
        Outcome::Piece(Piece {
            next: batches
                .last()
                .map_or(at.offset, |it| it.header().next_offset()),
            end: log.end,
            high_watermark: log.end,
            uncommitted: BTreeMap::new(),
            batches,
        })
    });
    outcomes.collect()
}

fn only_wanted() -> Matcher {
    let filter = Filter {
        field: Field::Key,
        name: None,
        test: Test::Is,
        text: "wanted".to_owned(),
        is_hex: false,
        ignores_case: false,
    };
    Matcher::new(vec![filter], None, None).unwrap()
}

/// Sends requests until the query is finished. Each has time for a random number of rounds; `between` runs after each.
fn run(
    logs: &mut [Log],
    (order, matcher): (Order, &Matcher),
    random: &mut StdRng,
    mut between: impl FnMut(&mut [Log]),
) -> (Vec<Found>, Vec<Gap>) {
    let mut ranges: Vec<_> = (0..)
        .zip(&*logs)
        .map(|(at, log)| Range::new(at, log.start, log.end))
        .collect();
    let (mut found, mut gaps) = (Vec::new(), Vec::new());
    for _ in 0..5000 {
        if ranges.iter().all(|range| range.len() == 0) {
            return (found, gaps);
        }
        let limit = [1, 5, 500][random.random_range(0..3)];
        let mut scan = Scan::new(order, matcher.clone(), limit, &ranges);
        for _ in 0..random.random_range(1..4) {
            let fetches = scan.next_fetches();
            scan.take(fetch(logs, &fetches));
        }
        assert!(scan.records.len() <= limit);
        ranges = scan.rest();
        found.extend(
            scan.records
                .iter()
                .map(|it| (it.partition, it.offset.0, it.timestamp_ms.0)),
        );
        gaps.extend(scan.gaps);
        between(logs);
    }
    panic!("the query does not end: {ranges:?}");
}

fn random_logs(random: &mut StdRng) -> Vec<Log> {
    let partitions = [1, 3, 12][random.random_range(0..3)];
    (0..partitions).map(|at| random_log(random, at)).collect()
}

#[test]
fn each_match_is_delivered_once_and_in_order() {
    for seed in 0..90 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut logs = random_logs(random);
        let order = [Order::Newest, Order::Oldest, Order::Live][seed as usize % 3];
        let is_search = random.random();
        let matcher = if is_search {
            only_wanted()
        } else {
            Matcher::default()
        };
        let (mut found, gaps) = run(&mut logs, (order, &matcher), random, |_| ());
        assert_eq!(gaps, [], "seed {seed}");
        if order == Order::Newest {
            found.reverse();
        }
        assert!(
            order == Order::Live || found.is_sorted_by_key(|it| it.2),
            "seed {seed}"
        );
        // The sort is stable, so the order within each partition is compared, too.
        found.sort_by_key(|it| it.0);
        let expected = logs
            .iter()
            .flat_map(|log| if is_search { &log.wanted } else { &log.all });
        assert_eq!(found, expected.copied().collect::<Vec<_>>(), "seed {seed}");
    }
}

#[test]
fn records_that_retention_deletes_meanwhile_are_delivered_or_in_a_gap() {
    let mut gap_count = 0;
    for seed in 0..40 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut logs = random_logs(random);
        let order = [Order::Newest, Order::Oldest][seed as usize % 2];
        let delete_oldest = |logs: &mut [Log]| {
            for log in logs.iter_mut().filter(|log| log.batches.len() > 3) {
                log.start = log.batches.remove(0).header().next_offset();
            }
        };
        let (found, gaps) = run(
            &mut logs,
            (order, &Matcher::default()),
            random,
            delete_oldest,
        );
        for record in logs.iter().flat_map(|log| &log.all) {
            let has = |gap: &&Gap| {
                gap.partition == record.0
                    && (gap.from.unwrap().0..gap.to.unwrap().0).contains(&record.1)
            };
            let times =
                found.iter().filter(|it| *it == record).count() + gaps.iter().filter(has).count();
            assert_eq!(times, 1, "seed {seed}: {record:?}");
        }
        gap_count += gaps.len();
    }
    assert!(gap_count > 0);
}

#[test]
fn a_batch_that_unpacks_to_too_much_is_a_gap_between_delivered_records() {
    let batch = |offset, bytes| {
        let mut builder = BatchBuilder::new()
            .base_offset(offset)
            .compression(Compression::Lz4, None);
        builder
            .push(offset, None, Some(&vec![0; bytes]), &[])
            .unwrap();
        Batch::from_bytes(builder.build().unwrap()).unwrap()
    };
    let mut logs = [Log {
        batches: vec![batch(0, 1), batch(1, super::MAX_BATCH_BYTES), batch(2, 1)],
        end: 3,
        ..Log::default()
    }];
    let random = &mut StdRng::seed_from_u64(0);
    let (found, gaps) = run(
        &mut logs,
        (Order::Oldest, &Matcher::default()),
        random,
        |_| (),
    );
    assert_eq!(found, [(0, 0, 0), (0, 2, 2)]);
    assert_eq!(
        gaps.iter().map(|gap| gap.reason).collect::<Vec<_>>(),
        [GapReason::TooLarge]
    );
}

#[test]
fn an_open_transaction_is_named_and_only_a_live_tail_waits_for_it() {
    for order in [Order::Newest, Order::Oldest, Order::Live] {
        let mut scan = Scan::new(order, Matcher::default(), 10, &[Range::new(0, 5, 9)]);
        scan.next_fetches();
        let piece = Piece {
            batches: Vec::new(),
            next: 5,
            end: 5,
            high_watermark: 9,
            uncommitted: BTreeMap::new(),
        };
        scan.take(vec![Outcome::Piece(piece)]);
        assert_eq!(scan.gaps, [Gap::of(0, GapReason::OpenTransaction, 5, 9)]);
        assert_eq!((scan.rest()[0].from, scan.next_fetches()), (5, Vec::new()));
    }
}
