//! The isolation of last attempts, and the counts of a share-partition.

use dlog_coordination::Time;
use dlog_share::{
    AcknowledgementBatch, Acquire, AcquireMode, Content, Delay, Offer, Reading, Rules, Scanned,
    ShareLimits, SharePartition, Span,
};

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const READINGS: [Reading; 2] = [Reading::Batches, Reading::Records];

/// The only batch of the log.
const BATCH: Span = Span {
    base_offset: 0,
    last_offset: 3,
};

struct Queue {
    partition: SharePartition,
    rules: Rules,
    time: Time,
}

impl Queue {
    fn new(reading: Reading, max_deliveries: u16) -> Self {
        let rules = Rules {
            limits: ShareLimits {
                max_deliveries,
                lock_ms: 100,
                max_in_flight: 100,
                may_renew: true,
            },
            window: 100,
            backoff_ms: 0,
            max_backoff_ms: 0,
            max_delay_ms: 1_000,
            has_dead_letters: true,
            rejects_invalid_delays: true,
        };
        let time = Time {
            monotonic_ms: 0,
            wall_ms: 0,
            expiry_ms: 0,
        };
        let partition = SharePartition::load(0, &[], (reading, &rules), time).unwrap();
        Self {
            partition,
            rules,
            time,
        }
    }

    fn scan(&mut self, delay_of: impl Fn(i64) -> Delay) {
        let records = [0, 1, 2, 3].map(|offset| Scanned {
            offset,
            key: None,
            delay: delay_of(offset),
        });
        let content = Content::Records(&records);
        self.partition
            .admit((0, BATCH), content, &self.rules, self.time);
    }

    /// Returns the offsets and delivery counts.
    fn fetch(&mut self) -> Vec<(i64, u16)> {
        self.scan(|_| Delay::None);
        let (member, now_ms) = (&"a".into(), self.time.monotonic_ms);
        let mut taken = self
            .partition
            .pick((member, 10), &self.rules, now_ms, |_| Offer::Take);
        if let Some(fetch_offset) = self.partition.next_fetch_offset(&self.rules) {
            let request = Acquire {
                member,
                mode: AcquireMode::BatchOptimized,
                max_records: 10,
                batch_size: 10,
                fetch_offset,
                spans: &[BATCH],
                aborted: &[],
            };
            taken = self.partition.acquire(request, &self.rules, now_ms);
        }
        let ranges = taken.into_iter();
        ranges
            .flat_map(|it| (it.first..=it.last).map(move |offset| (offset, it.delivery_count)))
            .collect()
    }

    fn acknowledge(&mut self, first: i64, last: i64, kind: i8) {
        let kinds = vec![kind];
        let batches = [AcknowledgementBatch { first, last, kinds }];
        let write = self
            .partition
            .acknowledge("a", &batches, &self.rules, self.time);
        let (number, _) = write.unwrap().unwrap();
        self.partition.persisted(number, true, self.time);
    }

    /// Ends the member's deliveries by a lost connection or by expired locks.
    fn lose_records(&mut self, is_expiry: bool) {
        if is_expiry {
            self.time.monotonic_ms += self.rules.limits.lock_ms;
            self.partition.tick(&self.rules, self.time);
        } else {
            self.partition
                .release_member("a", &self.rules, Some(self.time));
        }
        while let Some((number, _)) = self.partition.next_write(self.time) {
            self.partition.persisted(number, true, self.time);
        }
    }

    fn dead_letters(&self) -> Vec<i64> {
        let ranges = self.partition.letters();
        ranges.flat_map(|it| it.first..=it.last).collect()
    }
}

#[test]
fn only_the_record_that_fails_alone_becomes_a_dead_letter() {
    for reading in READINGS {
        for (is_expiry, is_released_first) in [(false, false), (true, false), (false, true)] {
            let mut queue = Queue::new(reading, 2);
            assert_eq!(queue.fetch().len(), 4);
            if is_released_first {
                queue.acknowledge(0, 3, RELEASE);
                assert_eq!(queue.partition.next_isolated(&queue.rules), None);
                assert_eq!(queue.fetch(), [(0, 2), (1, 2), (2, 2), (3, 2)]);
            }
            queue.lose_records(is_expiry);
            for offset in 0..4 {
                assert_eq!(queue.partition.next_isolated(&queue.rules), Some(offset));
                assert_eq!(queue.fetch(), [(offset, 2)]);
                if offset == 1 {
                    queue.lose_records(is_expiry);
                } else {
                    queue.acknowledge(offset, offset, ACCEPT);
                }
            }
            assert_eq!(queue.dead_letters(), [1]);
            let events = queue.partition.take_events();
            assert_eq!(events.expired_locks, if is_expiry { 5 } else { 0 });
            assert_eq!(events.redeliveries, if is_released_first { 8 } else { 4 });
        }
    }
}

#[test]
fn a_limit_of_one_delivery_repeats_no_attempt() {
    for reading in READINGS {
        let mut queue = Queue::new(reading, 1);
        assert_eq!(queue.fetch().len(), 4);
        queue.lose_records(false);
        assert_eq!(queue.dead_letters(), [0, 1, 2, 3]);
    }
}

#[test]
fn deleted_records_count_even_if_they_were_never_read() {
    for reading in READINGS {
        let mut queue = Queue::new(reading, 2);
        queue.fetch();
        queue.acknowledge(1, 2, ACCEPT);
        queue.lose_records(false);
        queue.partition.raise_start(10);
        assert_eq!(queue.partition.take_events().deleted, 8);
        queue.partition.raise_start(10);
        assert_eq!(queue.partition.take_events().deleted, 0);
    }
}

#[test]
fn delayed_records_are_not_ready_and_can_block_later_ones() {
    let mut queue = Queue::new(Reading::Records, 2);
    queue.scan(|_| Delay::Until(500));
    assert_eq!(queue.partition.ready_records(&queue.rules, 4), 0);
    assert_eq!(queue.partition.ready_records(&queue.rules, 10), 6);
    queue.rules.window = 4;
    assert_eq!(queue.partition.ready_records(&queue.rules, 10), 0);
    queue.time.wall_ms = 500;
    queue.partition.tick(&queue.rules, queue.time);
    assert_eq!(queue.partition.ready_records(&queue.rules, 10), 10);
}
