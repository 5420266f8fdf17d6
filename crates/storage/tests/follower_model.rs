//! Everything that happens to a follower's log, in any order: appends, truncations, new beginnings, trims,
//! compaction, restarts, lost power, missing descriptors. A map of records says what has to be there.
//!
//! A failure prints its seed: `DLOG_SEED=n cargo test -p dlog-storage --test all follower_model::` repeats it.

#![allow(clippy::unwrap_used)]

use crate::common;

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_storage::disk::{BoundedDisk, Disk, SimDisk, SimFault};
use dlog_storage::record::BatchBuilder;
use dlog_storage::{
    AppendMode, CompactionOptions, Flusher, Log, LogConfig, LogEnv, StorageError, Unhurried,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use common::env;

const DIR: &str = "/data/t-0";
const SEEDS: u64 = 400;

/// A record's key and value, and the epoch of its leader.
type Stored = (u8, Vec<u8>, i32);

struct Run {
    random: StdRng,
    disk: SimDisk,
    log: Arc<Log>,
    flusher: Arc<Flusher>,
    config: LogConfig,
    /// The records that were appended and not removed, by offset.
    records: BTreeMap<i64, Stored>,
    /// Producer and last sequence number of each batch that was not cut off, by last offset.
    sequences: BTreeMap<i64, (i64, i32)>,
    start: i64,
    end: i64,
    epoch: i32,
    /// Compaction removed older values before this, and a truncation the newer ones.
    poor_before: i64,
}

fn open(disk: &SimDisk, config: &LogConfig, what: &str) -> (Arc<Log>, Arc<Flusher>) {
    let env = env(disk);
    let bounded: Arc<dyn Disk> = Arc::new(BoundedDisk::with_limits(env.disk.clone(), 4, 12));
    let env = LogEnv {
        disk: bounded,
        ..env
    };
    let opened = Log::open_with(&env, DIR, config.clone());
    let (log, _) = opened.unwrap_or_else(|error| panic!("{what}: {error}"));
    (log, env.flusher)
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut config = LogConfig {
            segment_bytes: random.random_range(600..1_500),
            index_interval_bytes: 100,
            checkpoint_bytes: 4_096,
            zero_ahead_bytes: 512,
            retention_ms: None,
            retention_bytes: random.random_bool(0.3).then_some(4_000),
            ..LogConfig::default()
        };
        config.cleanup.compact = random.random_bool(0.5);
        let disk = SimDisk::new();
        let (log, flusher) = open(&disk, &config, "first");
        Self {
            random,
            disk,
            log,
            flusher,
            config,
            records: BTreeMap::new(),
            sequences: BTreeMap::new(),
            start: 0,
            end: 0,
            epoch: 0,
            poor_before: 0,
        }
    }

    fn append(&mut self) {
        self.epoch += i32::from(self.random.random_bool(0.1));
        let producer = self.random.random_range(0..4);
        let first = self.last_sequence(producer).map_or(0, |(_, last)| last + 1);
        let mut builder = BatchBuilder::new().producer(producer, 0, first);
        let mut records = Vec::new();
        for _ in 0..self.random.random_range(1..4) {
            let key = self.random.random_range(0..6);
            let value = vec![self.random.random(); self.random.random_range(1..120)];
            builder.push(1, Some(&[key]), Some(&value), &[]).unwrap();
            records.push((key, value, self.epoch));
        }
        let mode = AppendMode::Leader {
            leader_epoch: self.epoch,
            log_append_time: None,
        };
        let appended = self.log.append_batches(builder.build().unwrap(), mode);
        let Some(appended) = self.done(appended) else {
            return;
        };
        assert_eq!(appended.base_offset, self.end);
        let last = first + records.len() as i32 - 1;
        for record in records {
            self.records.insert(self.end, record);
            self.end += 1;
        }
        self.sequences.insert(self.end - 1, (producer, last));
    }

    /// Of a producer's newest batch, with its last offset.
    fn last_sequence(&self, producer: i64) -> Option<(i64, i32)> {
        let mut newest = self.sequences.iter().rev();
        let found = newest.find(|(_, (id, _))| *id == producer)?;
        Some((*found.0, found.1.1))
    }

    /// From `end` on all is gone.
    fn cut(&mut self, end: i64) {
        self.records.split_off(&end);
        self.sequences.split_off(&end);
        // The next leader may have more records of the last remaining epoch.
        if let Some((_, (.., epoch))) = self.records.last_key_value() {
            self.epoch = *epoch;
        }
        self.end = end;
    }

    /// The result of an operation; `None` if it failed for lack of a resource, and had no effect.
    fn done<T>(&self, result: Result<T, StorageError>) -> Option<T> {
        match result {
            Ok(done) => Some(done),
            Err(error) if error.is_shortage() => {
                assert_eq!(self.log.offline_reason(), None, "{error}");
                None
            }
            Err(error) => panic!("{error}"),
        }
    }

    fn step(&mut self) -> String {
        let is_short = self.random.random_bool(0.1);
        let from = self.random.random_range(0..8);
        self.disk.set_fault(SimFault {
            no_descriptors: is_short.then_some((from, from + 1)),
            ..SimFault::default()
        });
        let what = match self.random.random_range(0..40) {
            0..20 => {
                self.append();
                "append".to_owned()
            }
            20..23 => {
                self.flusher.run_pending();
                "background".to_owned()
            }
            23 | 24 => {
                self.done(self.log.checkpoint());
                "checkpoint".to_owned()
            }
            25 | 26 => {
                self.done(self.log.flush());
                "flush".to_owned()
            }
            27..30 => {
                let to = self.random.random_range(self.start..=self.end);
                let compacted = self.log.holes_before();
                if let Some(end) = self.done(self.log.truncate_to(to)) {
                    if end < compacted {
                        self.poor_before = end;
                        // The same goes for what batches say of their producers.
                        let known = self.log.producers().into_iter();
                        let known = known.map(|one| (one.producer_id, one.last_sequence));
                        self.sequences = (-9..).zip(known).collect();
                    }
                    assert!(end <= to && to - end < 3);
                    self.cut(end);
                    self.start = self.start.min(end);
                }
                format!("truncate to {to}")
            }
            30 => {
                let to = self.random.random_range(0..self.end + 20);
                if self.done(self.log.reset_to(to)).is_some() {
                    self.cut(-9);
                    (self.start, self.end) = (to, to);
                }
                format!("reset to {to}")
            }
            31 | 32 => {
                let to = self.random.random_range(self.start..=self.end);
                let durable = self.done(self.log.flush());
                if durable.is_some() && self.done(self.log.delete_records_before(to)).is_some() {
                    self.start = to;
                }
                format!("delete records before {to}")
            }
            33 => {
                self.done(self.log.apply_retention(i64::MAX / 2));
                "retention".to_owned()
            }
            34..37 => {
                let options = CompactionOptions {
                    map_bytes: 1 << 16,
                    ..CompactionOptions::default()
                };
                if self.config.cleanup.compact {
                    let compacted = self.log.compact(i64::MAX / 2, &options, &Unhurried);
                    self.done(compacted);
                }
                "compact".to_owned()
            }
            _ => self.restart(),
        };
        self.disk.set_fault(SimFault::default());
        what
    }

    fn restart(&mut self) -> String {
        self.disk.set_fault(SimFault::default());
        let durable = self.log.durable_end();
        let kind = self.random.random_range(0..4);
        let seed = self.random.random();
        let what = format!("restart {kind}, durable {durable}");
        match kind {
            0 => self.log.close().unwrap(),
            1 => self.disk = self.disk.process_kill(),
            _ => self.disk = self.disk.power_loss(seed),
        }
        self.log.abandon();
        (self.log, self.flusher) = open(&self.disk, &self.config, &what);
        let end = self.log.log_end_offset();
        match kind {
            0 | 1 => assert_eq!(end, self.end, "{what}"),
            _ => assert!((durable..=self.end).contains(&end), "{what}: end {end}"),
        }
        self.cut(end);
        what
    }

    fn check(&mut self) {
        let start = self.log.log_start_offset();
        // Retention moves it, and a trim that was refused when it was decided already.
        assert!(start >= self.start && start <= self.end, "start {start}");
        self.start = start;
        assert_eq!(self.log.log_end_offset(), self.end);
        for known in self.log.producers() {
            let expected = self.last_sequence(known.producer_id).map(|(_, last)| last);
            assert_eq!(Some(known.last_sequence), expected, "{known:?}");
        }
        for producer in 0..4 {
            let is_there = self
                .last_sequence(producer)
                .is_some_and(|(at, _)| at >= start);
            let known = self.log.producers();
            let is_known = known.iter().any(|known| known.producer_id == producer);
            assert!(is_known || !is_there, "producer {producer} of {known:?}");
        }
        let mut found = BTreeMap::new();
        self.log.flush().unwrap();
        for record in self.log.read(start).unwrap() {
            let record = record.unwrap();
            let epoch = self.log.epoch_at(record.offset).unwrap();
            let (key, value) = (record.key.unwrap()[0], record.value.unwrap().to_vec());
            found.insert(record.offset, (key, value, epoch));
        }
        let there = self.records.range(start..);
        if !self.config.cleanup.compact {
            let expected = there.map(|(at, record)| (*at, record.clone())).collect();
            assert_eq!(found, expected);
            return;
        }
        let mut newest = BTreeMap::new();
        for (at, record) in there {
            newest.insert(record.0, *at);
        }
        for at in newest.values().filter(|at| **at >= self.poor_before) {
            assert!(found.contains_key(at), "{at} is the newest of its key");
        }
        for (at, record) in &found {
            assert_eq!(self.records.get(at), Some(record), "{at}");
        }
    }
}

fn run_seed(seed: u64) {
    let mut run = Run::new(seed);
    let mut history = Vec::new();
    for _ in 0..120 {
        let step = std::panic::AssertUnwindSafe(|| {
            let what = run.step();
            if run.random.random_bool(0.2) {
                run.check();
                return format!("{what}, checked");
            }
            what
        });
        match std::panic::catch_unwind(step) {
            Ok(what) => history.push(what),
            Err(panic) => {
                eprintln!("failed with DLOG_SEED={seed} after {history:#?}");
                std::panic::resume_unwind(panic);
            }
        }
    }
}

#[test]
fn a_follower_has_what_it_was_given_whatever_happens_to_its_log() {
    let seeds = match std::env::var("DLOG_SEED") {
        Ok(seed) => {
            let seed = seed.parse().unwrap();
            seed..seed + 1
        }
        Err(_) => 0..SEEDS,
    };
    seeds.for_each(run_seed);
}
