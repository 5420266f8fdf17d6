//! The share coordinator: tables of requests, then random ones with failed writes and crashes.

use std::collections::BTreeMap;

use dlog_coordination::{PersistError, Record, StateMachine, Time, WriteId};
use dlog_disk::{SplitMix, each_seed};
use dlog_share::{
    Delivered, DeliveryState, Effect, PartitionState, Reply, ShareKey, StateBatch, StateConfig,
    StateCoordinator, StateError, StateWrite, combine,
};
use uuid::Uuid;

const CONFIG: StateConfig = StateConfig {
    updates_per_snapshot: 3,
    cold_snapshot_interval_ms: 1000,
};

fn key(partition: i32) -> ShareKey {
    ShareKey {
        group: "workers".into(),
        topic_id: Uuid::from_u128(1),
        partition,
    }
}

fn batch(first: i64, last: i64, state: DeliveryState, count: u16) -> StateBatch {
    let delivered = Delivered::new(state, count);
    StateBatch {
        first,
        last,
        delivered,
    }
}

fn write(start_offset: i64, batches: &[StateBatch]) -> StateWrite {
    StateWrite {
        start_offset,
        delivery_complete_count: 0,
        batches: batches.to_vec(),
    }
}

/// A coordinator with its log.
struct Shell {
    machine: StateCoordinator,
    log: Vec<Record>,
    /// First offset that was not deleted.
    log_start: usize,
    open: Vec<(WriteId, usize, usize)>,
    replies: BTreeMap<u64, Reply>,
    token: u64,
    now_ms: i64,
}

impl Shell {
    fn new() -> Self {
        let mut shell = Self {
            machine: StateCoordinator::new(CONFIG),
            log: Vec::new(),
            log_start: 0,
            open: Vec::new(),
            replies: BTreeMap::new(),
            token: 0,
            now_ms: 0,
        };
        let time = shell.time();
        shell.machine.finish_loading(time, &mut Vec::new());
        shell
    }

    fn time(&self) -> Time {
        Time {
            monotonic_ms: self.now_ms,
            wall_ms: self.now_ms + 1_000_000_000_000,
            expiry_ms: self.now_ms + 1_000_000_000_000,
        }
    }

    fn carry_out(&mut self, out: Vec<Effect>) {
        for effect in out {
            match effect {
                Effect::Reply { token, reply } => {
                    assert!(
                        self.replies.insert(token, reply).is_none(),
                        "answered twice"
                    );
                }
                Effect::Persist { write, records } => {
                    let first = self.log.len();
                    self.machine.appended(write, first as i64);
                    self.log.extend(records);
                    self.open.push((write, first, self.log.len()));
                }
                Effect::Prune { before } => {
                    assert!(before as usize <= self.log.len());
                    self.log_start = before as usize;
                }
            }
        }
    }

    fn ask(&mut self, f: impl FnOnce(&mut StateCoordinator, Time, u64, &mut Vec<Effect>)) -> u64 {
        self.token += 1;
        let mut out = Vec::new();
        let time = self.time();
        f(&mut self.machine, time, self.token, &mut out);
        self.carry_out(out);
        self.token
    }

    /// Ends the oldest write. A failed one leaves nothing in the log.
    fn end(&mut self, result: Result<(), PersistError>) {
        let (write, first, end) = self.open.remove(0);
        if result.is_err() {
            // Their places stay, so that the offsets of later records do.
            for record in &mut self.log[first..end] {
                record.key = bytes::Bytes::from_static(&[0, 99]);
                record.value = None;
            }
        }
        let mut out = Vec::new();
        let time = self.time();
        self.machine.persisted(time, write, result, &mut out);
        self.carry_out(out);
    }

    fn end_all(&mut self) {
        while !self.open.is_empty() {
            self.end(Ok(()));
        }
    }

    fn done(
        &mut self,
        f: impl FnOnce(&mut StateCoordinator, Time, u64, &mut Vec<Effect>),
    ) -> Result<(), StateError> {
        let token = self.ask(f);
        self.end_all();
        match self.replies.remove(&token).unwrap() {
            Reply::Done(result) => result,
            Reply::State(_) => panic!("another answer was expected"),
        }
    }

    fn initialize(&mut self, of: i32, epoch: i32, start: i64) -> Result<(), StateError> {
        self.done(|m, now, token, out| {
            m.initialize(now, &key(of), true, (epoch, start), token, out);
        })
    }

    fn write(&mut self, of: i32, epochs: (i32, i32), what: &StateWrite) -> Result<(), StateError> {
        self.done(|m, now, token, out| m.write(now, (&key(of), true), epochs, what, token, out))
    }

    fn read(&mut self, of: i32, leader_epoch: i32) -> Result<PartitionState, StateError> {
        let token =
            self.ask(|m, now, token, out| m.read(now, &key(of), true, leader_epoch, token, out));
        self.end_all();
        match self.replies.remove(&token).unwrap() {
            Reply::State(result) => result,
            Reply::Done(_) => panic!("another answer was expected"),
        }
    }

    /// Restarts the coordinator with the first `len` records of the log.
    fn restart(&mut self, len: usize) {
        self.log.truncate(len);
        self.open.clear();
        self.replies.clear();
        self.machine = StateCoordinator::new(CONFIG);
        for (offset, record) in self.log.iter().enumerate().skip(self.log_start) {
            self.machine
                .apply_record(&record.key, record.value.as_deref(), offset as i64)
                .unwrap();
        }
        let time = self.time();
        self.machine.finish_loading(time, &mut Vec::new());
    }

    fn snapshots(&self) -> usize {
        self.log.iter().filter(|record| record.key[1] == 0).count()
    }
}

#[test]
fn epochs_fence_and_unknown_partitions_are_refused() {
    let mut shell = Shell::new();
    let some = write(0, &[batch(0, 4, DeliveryState::Acknowledged, 1)]);
    let invalid =
        |result: Result<(), StateError>| matches!(result, Err(StateError::InvalidRequest(_)));
    assert!(invalid(shell.write(0, (0, 0), &some)));
    assert!(matches!(
        shell.read(0, 0),
        Err(StateError::InvalidRequest(_))
    ));
    assert!(invalid(shell.initialize(0, -1, 0)));
    assert!(invalid(shell.initialize(-1, 0, 0)));
    let unknown =
        shell.done(|m, now, token, out| m.initialize(now, &key(0), false, (0, 0), token, out));
    assert_eq!(unknown, Err(StateError::UnknownTopicOrPartition));
    assert_eq!(shell.initialize(0, 2, 10), Ok(()));
    assert_eq!(
        shell.initialize(0, 1, 10),
        Err(StateError::FencedStateEpoch)
    );
    assert_eq!(
        shell.write(0, (1, 0), &some),
        Err(StateError::FencedStateEpoch)
    );
    assert_eq!(shell.read(0, 5).unwrap().start_offset, 10);
    assert_eq!(
        shell.write(0, (2, 4), &some),
        Err(StateError::FencedLeaderEpoch)
    );
    assert_eq!(shell.read(0, 4), Err(StateError::FencedLeaderEpoch));
    // The same after a restart: the fences are in the log.
    shell.restart(usize::MAX);
    assert_eq!(
        shell.write(0, (2, 4), &some),
        Err(StateError::FencedLeaderEpoch)
    );
    assert_eq!(
        shell.write(0, (1, 5), &some),
        Err(StateError::FencedStateEpoch)
    );
    assert_eq!(shell.write(0, (2, 5), &some), Ok(()));
    let summary = shell.machine.summary(&key(0), true).unwrap();
    assert_eq!(
        (summary.start_offset, summary.leader_epoch),
        (10, 5),
        "the start never goes back"
    );
    assert_eq!(
        shell.machine.summary(&key(9), true).unwrap().start_offset,
        -1
    );
}

#[test]
fn snapshots_come_after_updates_and_make_the_log_before_them_redundant() {
    let mut shell = Shell::new();
    shell.initialize(0, 0, 0).unwrap();
    shell.initialize(1, 0, 0).unwrap();
    for at in 0..10 {
        let what = write(at, &[batch(at, at, DeliveryState::Acknowledged, 1)]);
        shell.write(0, (0, 0), &what).unwrap();
    }
    assert_eq!(shell.snapshots(), 2 + 2, "one after every three updates");
    assert_eq!(
        shell.machine.redundant_before(),
        Some(1),
        "nobody has written to the other"
    );
    shell.now_ms += 2000;
    for _ in 0..2 {
        let mut out = Vec::new();
        let time = shell.time();
        shell.machine.tick(time, &mut out);
        shell.carry_out(out);
        shell.end_all();
        shell.now_ms += 1000;
    }
    assert!(shell.log_start > 5, "{}", shell.log_start);
    let before = shell.read(0, 0).unwrap();
    shell.restart(usize::MAX);
    assert_eq!(shell.read(0, 0).unwrap(), before);
    assert_eq!(shell.machine.len(), 2);
}

#[test]
fn deleted_state_can_be_initialized_again() {
    let mut shell = Shell::new();
    shell.initialize(0, 3, 0).unwrap();
    assert_eq!(
        shell.done(|m, _, token, out| m.delete(&key(0), true, token, out)),
        Ok(())
    );
    assert!(shell.machine.is_empty());
    assert_eq!(
        shell.done(|m, _, token, out| m.delete(&key(0), true, token, out)),
        Ok(())
    );
    assert_eq!(shell.initialize(0, 1, 5), Ok(()), "the fence went with it");
    let mut out = Vec::new();
    shell
        .machine
        .topics_deleted(|id| id == key(0).topic_id, &mut out);
    shell.carry_out(out);
    shell.end_all();
    assert!(shell.machine.is_empty());
    shell.restart(usize::MAX);
    assert!(shell.machine.is_empty());
}

#[test]
fn a_failed_write_changes_nothing() {
    let mut shell = Shell::new();
    shell.initialize(0, 0, 0).unwrap();
    let what = write(0, &[batch(0, 4, DeliveryState::Acknowledged, 1)]);
    let token =
        shell.ask(|m, now, token, out| m.write(now, (&key(0), true), (0, 0), &what, token, out));
    assert!(
        !shell.replies.contains_key(&token),
        "answered before it is stored"
    );
    shell.end(Err(PersistError::Failed));
    let failed = Reply::Done(Err(StateError::CoordinatorNotAvailable));
    assert_eq!(shell.replies[&token], failed);
    assert_eq!(shell.read(0, 0).unwrap().batches, []);
}

/// The expected stored state of one share-partition.
#[derive(Clone, Default)]
struct ExpectedState {
    start: i64,
    batches: Vec<StateBatch>,
}

fn run(seed: u64) {
    let mut random = SplitMix(seed);
    let mut shell = Shell::new();
    let mut known: Vec<ExpectedState> = Vec::new();
    for of in 0..3 {
        shell.initialize(of, 0, 0).unwrap();
        known.push(ExpectedState::default());
    }
    let mut pending: Vec<(usize, StateWrite)> = Vec::new();
    for _ in 0..120 {
        match random.below(10) {
            0..=4 => {
                let of = random.below(3) as usize;
                let first = known[of].start + random.below(20) as i64;
                let states = [
                    DeliveryState::Available,
                    DeliveryState::Acknowledged,
                    DeliveryState::Archived,
                ];
                let state = states[random.below(3) as usize];
                let last = first + random.below(6) as i64;
                let one = batch(first, last, state, 1 + random.below(3) as u16);
                let what = write(known[of].start + random.below(3) as i64, &[one]);
                shell.ask(|m, now, token, out| {
                    m.write(now, (&key(of as i32), true), (0, 0), &what, token, out);
                });
                pending.push((of, what));
            }
            5..=7 if !pending.is_empty() => {
                let (of, what) = pending.remove(0);
                // An append is refused at once, before anything is built on it. (When a flush fails
                // the log is offline, and everything after it fails too.)
                let stored = !pending.is_empty() || random.below(6) > 0;
                shell.end(if stored {
                    Ok(())
                } else {
                    Err(PersistError::Unavailable)
                });
                if stored {
                    let known = &mut known[of];
                    known.start = known.start.max(what.start_offset);
                    known.batches = combine(&known.batches, &what.batches, known.start);
                }
            }
            8 => {
                // The server is killed; of the open writes a part is in the log.
                let kept = random.below(pending.len() as u64 + 1) as usize;
                let len = shell
                    .open
                    .get(kept)
                    .map_or(shell.log.len(), |(_, first, _)| *first);
                for (of, what) in pending.drain(..).take(kept) {
                    let known = &mut known[of];
                    known.start = known.start.max(what.start_offset);
                    known.batches = combine(&known.batches, &what.batches, known.start);
                }
                shell.restart(len);
                for (of, known) in known.iter().enumerate() {
                    let state = shell.read(of as i32, 0).unwrap();
                    // A failed write may have moved the start of a later one, which is no loss.
                    assert!(state.start_offset >= known.start, "{of}");
                    let start = state.start_offset;
                    assert_eq!(state.batches, combine(&known.batches, &[], start), "{of}");
                }
            }
            _ => {
                shell.now_ms += random.below(700) as i64;
                // Only without open writes, because they are identified by their order.
                if pending.is_empty() {
                    let mut out = Vec::new();
                    let time = shell.time();
                    shell.machine.tick(time, &mut out);
                    shell.carry_out(out);
                    shell.end_all();
                }
            }
        }
    }
}

#[test]
fn the_state_is_what_was_stored() {
    each_seed(0..1500, run);
}

#[test]
fn a_read_waits_for_the_writes_before_it() {
    let mut shell = Shell::new();
    shell
        .ask(|states, time, token, out| states.initialize(time, &key(0), true, (0, 0), token, out));
    let accepted = write(0, &[batch(0, 0, DeliveryState::Acknowledged, 1)]);
    shell.ask(|states, time, token, out| {
        states.write(time, (&key(0), true), (0, 0), &accepted, token, out);
    });
    let read =
        shell.ask(|states, time, token, out| states.read(time, &key(0), true, 0, token, out));
    assert!(
        !shell.replies.contains_key(&read),
        "the acceptance is not committed"
    );
}

#[test]
fn results_in_any_order_give_the_state_of_the_log() {
    let mut shell = Shell::new();
    shell
        .ask(|states, time, token, out| states.initialize(time, &key(0), true, (0, 0), token, out));
    // The fourth write is a snapshot.
    let finished = [1, 3, 5, 7, 9].map(|at| batch(at, at, DeliveryState::Archived, 1));
    for one in finished {
        shell.ask(|states, time, token, out| {
            states.write(time, (&key(0), true), (0, 0), &write(0, &[one]), token, out);
        });
    }
    for (write, ..) in std::mem::take(&mut shell.open).into_iter().rev() {
        shell.ask(|states, time, _, out| states.persisted(time, write, Ok(()), out));
    }
    let read =
        shell.ask(|states, time, token, out| states.read(time, &key(0), true, 0, token, out));
    assert!(matches!(&shell.replies[&read], Reply::State(Ok(state)) if state.batches == finished));
}
