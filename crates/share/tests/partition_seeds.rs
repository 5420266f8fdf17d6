//! Random members, acknowledgements, failed writes, lost sessions, deleted records, new settings and crashes, under many seeds. The
//! model remembers each offset by itself, and knows only what was delivered and what was stored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use dlog_coordination::Time;
use dlog_disk::{SplitMix, each_seed};
use dlog_share::{
    AcknowledgementBatch, Acquire, AcquireMode, Acquired, Content, Delay, Delivered, DeliveryState,
    Offer, Reading, Rules, Scanned, ShareLimits, SharePartition, Span, StateBatch, StateWrite,
    combine,
};

const SEEDS: u64 = 300;
const STEPS: usize = 300;
const MAX_BATCH: i64 = 12;
const READINGS: [Reading; 3] = [Reading::Batches, Reading::Records, Reading::OrderedRecords];

const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Records,
    Aborted,
    Unreadable,
}

#[derive(Clone, Debug)]
struct Batch {
    span: Span,
    kind: Kind,
    records: Vec<Scanned>,
}

/// A write without a result.
struct OpenWrite {
    number: u64,
    write: StateWrite,
    /// The locks that hold again if it fails.
    locks: Vec<(i64, Lock)>,
}

/// A member, and the end of its lock.
type Lock = (&'static str, i64);

struct Run {
    random: SplitMix,
    rules: Rules,
    reading: Reading,
    /// Whether the settings change. Delays and order then hold only from the change on, so they are not checked.
    changes: bool,
    now_ms: i64,
    partition: SharePartition,
    log: Vec<Batch>,
    log_start: i64,
    /// All records that were ever appended and are not aborted, with the kind of their batch.
    appended: BTreeMap<i64, (Scanned, Kind)>,
    deleted: BTreeSet<i64>,
    locks: BTreeMap<i64, Lock>,
    /// Offsets with a sent acceptance, and those with a written letter.
    accepted: BTreeSet<i64>,
    letters: BTreeSet<i64>,
    /// Offsets whose release the member has seen confirmed, with the earliest next delivery.
    retries: BTreeMap<i64, i64>,
    /// Offsets that this leader knows to be finished.
    finished: BTreeSet<i64>,
    writes: VecDeque<OpenWrite>,
    stored: (i64, Vec<StateBatch>),
    handed_out: usize,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix(seed);
        let mut rules = Rules {
            limits: ShareLimits {
                max_deliveries: 1 + random.below(6) as u16,
                lock_ms: 50 + random.below(100) as i64,
                max_in_flight: 10 + random.below(60) as i64,
                may_renew: random.chance(80),
            },
            window: 1 + random.below(80) as i64,
            backoff_ms: [0, 20, 90][random.index(3)],
            max_backoff_ms: 300,
            max_delay_ms: 400,
            has_dead_letters: random.chance(70),
            rejects_invalid_delays: false,
        };
        rules.rejects_invalid_delays = rules.has_dead_letters && random.chance(60);
        let reading = READINGS[random.index(3)];
        Self {
            changes: random.chance(25),
            random,
            partition: SharePartition::load(0, &[], (reading, &rules), time(0)).unwrap(),
            rules,
            reading,
            now_ms: 0,
            log: Vec::new(),
            log_start: 0,
            appended: BTreeMap::new(),
            deleted: BTreeSet::new(),
            locks: BTreeMap::new(),
            accepted: BTreeSet::new(),
            letters: BTreeSet::new(),
            retries: BTreeMap::new(),
            finished: BTreeSet::new(),
            writes: VecDeque::new(),
            stored: (0, Vec::new()),
            handed_out: 0,
        }
    }

    fn below(&mut self, bound: i64) -> i64 {
        self.random.below(bound.cast_unsigned()).cast_signed()
    }

    fn member(&mut self) -> &'static str {
        ["a", "b", "c"][self.random.index(3)]
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |it| it.span.last_offset + 1)
    }

    fn append(&mut self) {
        let base_offset = self.end() + [0, 0, 0, 0, 3][self.random.index(5)];
        let last_offset = base_offset + self.below(MAX_BATCH);
        let kind = match self.below(40) {
            0 => Kind::Unreadable,
            1..=5 => Kind::Aborted,
            _ => Kind::Records,
        };
        let record = |offset| Scanned {
            offset,
            key: Some(self.random.below(9)).filter(|key| *key > 0),
            delay: match self.below(20) {
                0 => Delay::Invalid,
                1..=4 => Delay::Until(time(self.now_ms + self.below(500)).wall_ms),
                _ => Delay::None,
            },
        };
        let records: Vec<_> = (base_offset..=last_offset).map(record).collect();
        if kind != Kind::Aborted {
            self.appended
                .extend(records.iter().map(|it| (it.offset, (*it, kind))));
        }
        let span = Span {
            base_offset,
            last_offset,
        };
        self.log.push(Batch {
            span,
            kind,
            records,
        });
    }

    fn exists(&self, offset: i64) -> bool {
        self.appended.contains_key(&offset) && !self.deleted.contains(&offset)
    }

    fn batches_from(&mut self, from: i64) -> Vec<Batch> {
        let count = 1 + self.random.index(5);
        let later = self.log.iter().filter(|it| it.span.last_offset >= from);
        later.take(count).cloned().collect()
    }

    fn scan(&mut self) {
        let Some(scan) = self.partition.next_scan(&self.rules) else {
            return;
        };
        let mut from = scan.from;
        for mut batch in self.batches_from(from) {
            batch.records.retain(|it| self.exists(it.offset));
            let content = match batch.kind {
                Kind::Records => Content::Records(&batch.records),
                Kind::Aborted => Content::Skipped,
                Kind::Unreadable => Content::Unreadable,
            };
            if !self
                .partition
                .admit((from, batch.span), content, &self.rules, time(self.now_ms))
            {
                break;
            }
            from = batch.span.last_offset + 1;
        }
    }

    fn pick(&mut self, member: &Arc<str>, max_records: i64) -> Vec<Acquired> {
        self.scan();
        for offset in Vec::from_iter(self.partition.ready(0)) {
            if !self.exists(offset) {
                self.partition.drop_deleted(offset, offset);
            }
        }
        let (random, deleted) = (&mut self.random, &self.deleted);
        let offer = |offset| match random.below(30) {
            0 => Offer::Stop,
            1..=3 => Offer::SkipTo(offset + 3),
            _ if deleted.contains(&offset) => Offer::SkipTo(offset),
            _ => Offer::Take,
        };
        self.partition
            .pick((member, max_records), &self.rules, self.now_ms, offer)
    }

    fn acquire_batches(&mut self, member: &Arc<str>, max_records: i64) -> Vec<Acquired> {
        let Some(fetch_offset) = self.partition.next_fetch_offset(&self.rules) else {
            return Vec::new();
        };
        let batches = self.batches_from(fetch_offset);
        let aborted = batches.iter().filter(|it| it.kind == Kind::Aborted);
        let mode = [AcquireMode::RecordLimit, AcquireMode::BatchOptimized][self.random.index(2)];
        let request = Acquire {
            member,
            mode,
            max_records,
            batch_size: 1 + self.below(10),
            fetch_offset,
            spans: &Vec::from_iter(batches.iter().map(|it| it.span)),
            aborted: &Vec::from_iter(aborted.map(|it| (it.span.base_offset, it.span.last_offset))),
        };
        let taken = self.partition.acquire(request, &self.rules, self.now_ms);
        let count: i64 = taken.iter().map(|it| it.last - it.first + 1).sum();
        assert!(mode == AcquireMode::BatchOptimized || count <= max_records);
        taken
    }

    fn fetch(&mut self, max_records: i64) {
        let member = self.member();
        self.partition.raise_start(self.log_start);
        let held = self.locks.values().filter(|it| it.0 == member).count();
        assert_eq!(self.partition.held_by(member), held as i64);
        let mut taken = self.pick(&member.into(), max_records);
        if taken.is_empty() {
            taken = self.acquire_batches(&member.into(), max_records);
        }
        assert!(taken.is_sorted_by(|a, b| a.last < b.first), "{taken:?}");
        for range in taken {
            assert!(
                range.delivery_count <= self.rules.limits.max_deliveries,
                "{range:?}"
            );
            for offset in range.first..=range.last {
                self.check_delivery(offset);
                let lock = (member, self.now_ms + self.rules.limits.lock_ms);
                assert_eq!(
                    self.locks.insert(offset, lock),
                    None,
                    "{offset} has two locks"
                );
                self.handed_out += 1;
            }
        }
    }

    fn check_delivery(&self, offset: i64) {
        assert!(!self.finished.contains(&offset), "{offset} is finished");
        let aborted = self.log.iter().filter(|it| it.kind == Kind::Aborted);
        assert!(
            aborted
                .flat_map(|it| &it.records)
                .all(|it| it.offset != offset)
        );
        assert!(
            self.retries.get(&offset) <= Some(&self.now_ms),
            "{offset} has a backoff"
        );
        if self.changes || self.reading == Reading::Batches {
            return;
        }
        let (record, kind) = self.appended[&offset];
        if let (Delay::Until(at_ms), Kind::Records) = (record.delay, kind) {
            let left_ms = at_ms - time(self.now_ms).wall_ms;
            // A distant time is delivered at once, so it may come again when it is no longer distant.
            assert!(
                left_ms <= 0 || !self.rules.rejects_invalid_delays && left_ms + self.now_ms > 400
            );
        }
        let same_batch = self
            .log
            .iter()
            .find(|it| it.span.last_offset >= offset)
            .unwrap()
            .span;
        for (earlier, (other, other_kind)) in self.appended.range(..offset) {
            let is_barrier = [kind, *other_kind].contains(&Kind::Unreadable)
                && *earlier < same_batch.base_offset;
            let is_of_key =
                kind == Kind::Records && record.key.is_some() && record.key == other.key;
            if self.reading == Reading::OrderedRecords && (is_barrier || is_of_key) {
                let stored = self.stored_at(*earlier);
                // The key of a deleted record is unknown, but a record that waits for its letter is not delivered again.
                let is_archiving = stored.is_some_and(|it| it.state != DeliveryState::Available);
                assert!(
                    stored == Some(Delivered::FINISHED) || is_archiving && !self.exists(*earlier),
                    "{offset} comes before the end of {earlier}: {stored:?}"
                );
            }
        }
    }

    fn stored_at(&self, offset: i64) -> Option<Delivered> {
        let (start, batches) = &self.stored;
        let batch = batches
            .iter()
            .find(|it| (it.first..=it.last).contains(&offset));
        batch
            .map(|it| it.delivered)
            .or((offset < *start).then_some(Delivered::FINISHED))
    }

    /// Acknowledges a range, mostly one that the member holds.
    fn acknowledge_some(&mut self) {
        let held = Vec::from_iter(self.locks.iter().map(|(offset, lock)| (*offset, lock.0)));
        let (first, mut member) = match held.len() {
            0 => (self.below(self.end() + 1), "a"),
            count => held[self.random.index(count)],
        };
        if self.random.chance(10) {
            member = self.member();
        }
        let (mut last, wanted) = (first, self.below(15));
        while last - first < wanted && (self.holds(member, last + 1) || self.random.chance(3)) {
            last += 1;
        }
        let all = [ACCEPT, ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT, RENEW];
        let kinds = (first..=last)
            .map(|_| all[self.random.index(all.len())])
            .collect();
        self.acknowledge(member, first, kinds);
    }

    fn holds(&self, member: &str, offset: i64) -> bool {
        self.locks.get(&offset).is_some_and(|lock| lock.0 == member)
    }

    fn acknowledge(&mut self, member: &'static str, first: i64, kinds: Vec<i8>) {
        let (start, last) = (
            self.partition.start_offset(),
            first + kinds.len() as i64 - 1,
        );
        let each = Vec::from_iter((first..).zip(kinds.clone()).filter(|it| it.0 >= start));
        let is_allowed = |(offset, kind): &(i64, i8)| {
            self.holds(member, *offset) && (*kind != RENEW || self.rules.limits.may_renew)
        };
        let batch = [AcknowledgementBatch { first, last, kinds }];
        let is_right = each.iter().all(is_allowed);
        let result = self
            .partition
            .acknowledge(member, &batch, &self.rules, time(self.now_ms));
        assert_eq!(
            result.is_ok(),
            is_right,
            "{batch:?} of {member}: {result:?}"
        );
        let Ok(write) = result else { return };
        let mut locks = Vec::new();
        for (offset, kind) in each {
            if kind == RENEW {
                self.locks
                    .insert(offset, (member, self.now_ms + self.rules.limits.lock_ms));
                continue;
            }
            locks.extend(self.locks.remove_entry(&offset));
            self.accepted
                .extend([ACCEPT, GAP].contains(&kind).then_some(offset));
        }
        assert_eq!(write.is_some(), !locks.is_empty());
        self.writes.extend(write.map(|(number, write)| OpenWrite {
            number,
            write,
            locks,
        }));
    }

    fn take_writes(&mut self) {
        while let Some((number, write)) = self.partition.next_write(time(self.now_ms)) {
            let locks = Vec::new();
            self.writes.push_back(OpenWrite {
                number,
                write,
                locks,
            });
        }
    }

    /// The oldest open write ends. One that is reported as failed may be stored.
    fn end_write(&mut self, is_stored: bool) {
        let Some(open) = self.writes.pop_front() else {
            return;
        };
        if is_stored || self.random.chance(30) {
            self.store(&open.write);
        }
        self.partition
            .persisted(open.number, is_stored, time(self.now_ms));
        if !is_stored {
            return self.locks.extend(open.locks);
        }
        for (offset, _) in open.locks {
            let batch = open
                .write
                .batches
                .iter()
                .find(|it| (it.first..=it.last).contains(&offset));
            let delivered = batch.map_or(Delivered::FINISHED, |it| it.delivered);
            self.finished
                .extend((delivered == Delivered::FINISHED).then_some(offset));
            if delivered.state == DeliveryState::Available {
                assert_eq!(delivered.retry_at_ms.is_some(), self.rules.backoff_ms > 0);
                let retry_ms = delivered.retry_at_ms.map(|at_ms| at_ms - time(0).wall_ms);
                self.retries.extend(retry_ms.map(|at_ms| (offset, at_ms)));
            }
        }
    }

    fn store(&mut self, write: &StateWrite) {
        let start = write.start_offset.max(self.stored.0);
        self.stored = (start, combine(&self.stored.1, &write.batches, start));
        let bound = 2 * (self.rules.window + MAX_BATCH) + 1;
        assert!(self.stored.1.len() as i64 <= bound, "{:?}", self.stored);
    }

    fn write_letters(&mut self) {
        for letters in Vec::from_iter(self.partition.letters().take(3)) {
            let state = self.stored_at(letters.first).map(|it| it.state);
            assert!(state.is_some(), "a letter comes before its state is stored");
            self.letters.extend(letters.first..=letters.last);
            self.partition.archive(letters.first, letters.last);
        }
    }

    fn release(&mut self) {
        let (member, lost_at) = (
            self.member(),
            self.random.chance(50).then_some(time(self.now_ms)),
        );
        self.partition.release_member(member, &self.rules, lost_at);
        self.locks.retain(|_, lock| lock.0 != member);
    }

    fn pass_time(&mut self, ms: i64) {
        let (deadline, now_ms) = (
            self.partition.next_deadline_ms(time(self.now_ms)),
            self.now_ms + ms,
        );
        let earliest = self.locks.values().map(|lock| lock.1).min();
        assert!(
            earliest.is_none() || deadline.is_some() && deadline <= earliest,
            "a lock is forgotten"
        );
        self.now_ms = now_ms;
        if deadline.is_some_and(|at_ms| at_ms <= now_ms) {
            self.partition.tick(&self.rules, time(now_ms));
            self.locks.retain(|_, lock| lock.1 > now_ms);
        }
    }

    /// Retention deletes the first batch, or compaction one record.
    fn delete(&mut self) {
        if self.log.len() > 1 && self.random.chance(50) {
            self.log_start = self.log.remove(0).span.last_offset + 1;
            self.deleted.extend(0..self.log_start);
            return;
        }
        let offset = self.below(self.end() + 1);
        if self
            .appended
            .get(&offset)
            .is_some_and(|it| it.1 == Kind::Records)
        {
            self.deleted.insert(offset);
        }
    }

    /// The leader is killed. The first open writes may be stored.
    fn crash(&mut self) {
        let count = self.random.index(self.writes.len() + 1);
        for open in std::mem::take(&mut self.writes).into_iter().take(count) {
            self.store(&open.write);
        }
        let ((start, batches), rules) = (&self.stored, (self.reading, &self.rules));
        self.partition = SharePartition::load(*start, batches, rules, time(self.now_ms)).unwrap();
        self.locks.clear();
    }

    fn step(&mut self) {
        match self.below(100) {
            0..=11 => self.append(),
            12..=36 => {
                let max_records = 1 + self.below(30);
                self.fetch(max_records);
            }
            37..=58 => self.acknowledge_some(),
            59..=80 => {
                let is_stored = self.random.chance(85);
                self.end_write(is_stored);
            }
            81..=84 => self.write_letters(),
            85..=86 => self.release(),
            87..=94 => {
                let ms = self.below(80);
                self.pass_time(ms);
            }
            95..=96 => self.delete(),
            97..=98 if self.changes => {
                self.reading = READINGS[self.random.index(3)];
                self.partition
                    .configure(self.reading, &self.rules, time(self.now_ms));
            }
            _ => self.crash(),
        }
        self.take_writes();
        assert!(self.locks.len() as i64 <= self.rules.limits.max_in_flight + MAX_BATCH);
    }

    /// All members accept their records without faults. No record may be left.
    fn finish(&mut self) {
        self.append();
        for _ in 0..20_000 {
            for (offset, (member, _)) in self.locks.clone() {
                self.acknowledge(member, offset, vec![ACCEPT]);
            }
            self.write_letters();
            self.take_writes();
            while !self.writes.is_empty() {
                self.end_write(true);
            }
            if self.partition.start_offset() >= self.end() {
                break;
            }
            self.pass_time(10);
            self.fetch(1_000);
        }
        assert_eq!(
            self.partition.start_offset(),
            self.end(),
            "{:?}",
            self.partition
        );
        assert!(!self.partition.has_work());
        assert_eq!(self.partition.counts(&self.rules), Default::default());
        for offset in self.appended.keys().filter(|_| self.rules.has_dead_letters) {
            let ends = [&self.accepted, &self.letters, &self.deleted];
            assert!(
                ends.iter().any(|it| it.contains(offset)),
                "{offset} is lost"
            );
        }
    }
}

/// The wall clock is a constant ahead.
#[test]
fn a_backoff_from_a_clock_that_was_far_ahead_does_not_begin_again() {
    let mut rules = Run::new(1).rules;
    (rules.backoff_ms, rules.max_backoff_ms) = (100, 100);
    let not_due = |left_ms| {
        let delivered = Delivered {
            retry_at_ms: Some(time(left_ms).wall_ms),
            ..Delivered::new(DeliveryState::Available, 1)
        };
        let batch = StateBatch {
            first: 0,
            last: 0,
            delivered,
        };
        let loaded = SharePartition::load(0, &[batch], (Reading::Batches, &rules), time(0));
        loaded.unwrap().counts(&rules).not_due
    };
    assert_eq!([0, 100, 200, 201, 3_600_000].map(not_due), [0, 1, 1, 0, 0]);
}

fn time(monotonic_ms: i64) -> Time {
    let wall_ms = monotonic_ms + 1_700_000_000_000;
    Time {
        monotonic_ms,
        wall_ms,
        expiry_ms: wall_ms,
    }
}

#[test]
fn no_record_is_lost_early_out_of_order_or_held_twice() {
    let mut handed_out = 0;
    let ran_all = each_seed(0..SEEDS, |seed| {
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.step();
        }
        run.finish();
        handed_out += run.handed_out;
    });
    assert!(
        !ran_all || handed_out > 20_000,
        "the test did little: {handed_out}"
    );
}
