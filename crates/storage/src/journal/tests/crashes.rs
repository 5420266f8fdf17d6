//! Histories of three logs with a tiny journal, ended by kills and power losses.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::node::{DATA, GUARD, Node, PASS_INTERVAL, append, buffering, tiny, values};
use crate::disk::{Disk, SimDisk, SimFault, SplitMix, each_seed};
use crate::error::IoContext;
use crate::{Log, ReadLimit, Result};

const LOGS: usize = 3;

/// The states of one log that are allowed after a crash.
#[derive(Clone, Default)]
struct Model {
    /// The records that may be there.
    values: BTreeMap<i64, Vec<u8>>,
    /// The records before this offset must be there, from `deleted_before` on.
    acknowledged: i64,
    deleted_before: i64,
}

impl Model {
    /// Checks a log that was just opened, and continues with what it has.
    fn check(&mut self, log: &Log) {
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        assert!(start <= self.deleted_before, "the log starts at {start}");
        assert!(
            end >= self.acknowledged,
            "{} acknowledged, {end} found",
            self.acknowledged
        );
        let found: BTreeMap<_, _> = (start..).zip(values(log)).collect();
        assert_eq!(found.len() as i64, end - start);
        for (offset, value) in &found {
            assert_eq!(self.values.get(offset), Some(value), "offset {offset}");
        }
        (self.values, self.acknowledged, self.deleted_before) = (found, end, start);
    }
}

/// The life of one process.
struct Life<'a> {
    disk: &'a SimDisk,
    node: Node,
    logs: [Option<Arc<Log>>; LOGS],
    models: &'a mut [Model; LOGS],
    random: SplitMix,
    /// After a failed sync the cache has bytes that the disk lacks, and without descriptors a log cannot be checked.
    may_reopen: bool,
}

impl<'a> Life<'a> {
    fn begin(disk: &'a SimDisk, models: &'a mut [Model; LOGS], seed: u64) -> Result<Self> {
        let options = if seed % 4 == 3 {
            tiny()
        } else {
            buffering(&tiny())
        };
        let node = Node::start(disk, options)?;
        // A read that fails because the power is gone is no damage.
        disk.list(Path::new(DATA))
            .context("list", Path::new(DATA))?;
        assert_eq!(node.report.damage, None, "a crash is no damage");
        node.journal.free_replayed(|_| true)?;
        let mut life = Self {
            disk,
            node,
            logs: Default::default(),
            models,
            random: SplitMix(seed),
            may_reopen: true,
        };
        (0..LOGS).try_for_each(|index| life.open(index))?;
        Ok(life)
    }

    fn open(&mut self, index: usize) -> Result<()> {
        let log = self.node.open(index)?;
        self.disk
            .list(Path::new(DATA))
            .context("list", Path::new(DATA))?;
        self.models[index].check(&log);
        self.logs[index] = Some(log);
        Ok(())
    }

    /// One step of a client or of the background. It may fail.
    fn step(&mut self) -> Result<()> {
        let index = self.random.index(LOGS);
        let done = match (self.random.below(200), self.logs[index].clone()) {
            (0..110, _) => {
                self.node.scheduler.run_one(&mut self.random);
                Ok(())
            }
            (110..112, _) => {
                self.node.scheduler.advance(PASS_INTERVAL);
                Ok(())
            }
            (112..118, None) if self.may_reopen => self.open(index),
            (_, None) => Ok(()),
            (112..192, Some(log)) => self.append(index, &log),
            (_, Some(log)) => self.change(index, &log),
        };
        for (log, model) in self.logs.iter().zip(self.models.iter_mut()) {
            let Some(log) = log.as_ref().filter(|_| done.is_ok()) else {
                continue;
            };
            assert!(log.durable_end() <= log.log_end_offset());
            model.acknowledged = model.acknowledged.max(log.durable_end());
        }
        done
    }

    fn append(&mut self, index: usize, log: &Log) -> Result<()> {
        // Some are too large for an entry.
        let most = if self.random.chance(4) { 3_000 } else { 500 };
        let mut value = self.random.next().to_be_bytes().to_vec();
        value.resize(8 + self.random.index(most), 0xee);
        let offset = log.log_end_offset();
        append(log, &value)?;
        // A follower reads it at once. That fails only with the disk.
        if let Ok(slice) = log.read_range(offset, 0, ReadLimit::End)
            && let Ok(batch) = slice.to_bytes()
        {
            assert!(
                batch[..batch.len() - 1].ends_with(&value),
                "offset {offset}"
            );
        }
        self.models[index].values.insert(offset, value);
        Ok(())
    }

    /// Changes a log in a way other than an append. After an error it is not used again.
    fn change(&mut self, index: usize, log: &Log) -> Result<()> {
        let (model, kept) = (&mut self.models[index], self.logs[index].take());
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        match self.random.below(12) {
            0..3 => log.checkpoint()?,
            3..7 => {
                let offset = start.max(end - 1 - self.random.below(3) as i64);
                model.acknowledged = model.acknowledged.min(offset);
                log.truncate_to(offset)?;
                model.values.split_off(&offset);
            }
            7 => {
                (model.acknowledged, model.deleted_before) = (0, end + 5);
                log.reset_to(end + 5)?;
                model.values.clear();
            }
            8 => {
                let offset = log.high_watermark();
                model.deleted_before = model.deleted_before.max(offset);
                log.delete_records_before(offset)?;
            }
            9 => return log.close(),
            // The log is dropped without a close.
            _ => return Ok(()),
        }
        self.logs[index] = kept;
        Ok(())
    }

    fn stop(mut self) -> Result<()> {
        self.logs
            .iter_mut()
            .filter_map(Option::take)
            .try_for_each(|log| log.close())?;
        if self.node.journal.close()? {
            let _ = self.disk.remove_file(Path::new(GUARD));
        }
        Ok(())
    }
}

fn fail_after(changes: u64) -> SimFault {
    SimFault {
        power_fails_after: Some(changes),
        ..SimFault::default()
    }
}

fn crash(disk: &SimDisk, random: &mut SplitMix) -> SimDisk {
    if random.chance(25) {
        disk.process_kill()
    } else {
        disk.power_loss(random.next())
    }
}

/// Runs one life with a random fault, and returns the disk after its end.
fn live(disk: &SimDisk, models: &mut [Model; LOGS], random: &mut SplitMix) -> SimDisk {
    let mut life = Life::begin(disk, models, random.next()).expect("a crash needs no operator");
    let mut fault = SimFault::default();
    match random.below(6) {
        0 => fault = fail_after(random.below(500)),
        1 => fault.sync_loses_at = Some(random.below(120)),
        2 => fault.capacity_bytes = Some(20_000 + random.below(80_000)),
        3 => fault.no_descriptors = Some(random.below(200)).map(|from| (from, from + 5)),
        _ => {}
    }
    disk.set_fault(fault);
    life.may_reopen = fault.sync_loses_at.is_none() && fault.no_descriptors.is_none();
    for _ in 0..random.below(900) {
        let done = life.step();
        assert!(done.is_ok() || fault != SimFault::default(), "{done:?}");
    }
    if fault.sync_loses_at.is_some() {
        return disk.power_loss(random.next());
    }
    if random.chance(10) {
        let _ = life.stop();
    }
    crash(disk, random)
}

#[test]
pub(super) fn random_histories_lose_nothing_and_bring_nothing_back() {
    let seeds = std::env::var("DLOG_SEEDS").map_or(150, |seeds| seeds.parse().unwrap());
    each_seed(0..seeds, |seed| {
        let (mut random, mut models) = (SplitMix(seed), Default::default());
        let mut disk = SimDisk::new();
        for _ in 0..4 {
            disk = live(&disk, &mut models, &mut random);
        }
        Life::begin(&disk, &mut models, 0).unwrap();
    });
}

/// A fixed history that loses its power at one change. Returns the number of entries, if the history has ended before.
fn interrupted_history(disk: &SimDisk, models: &mut [Model; LOGS], seed: u64) -> Result<u64> {
    let mut life = Life::begin(disk, models, seed)?;
    (0..500).try_for_each(|_| life.step())?;
    let entries = life.node.journal.figures().entries;
    life.stop()?;
    disk.list(Path::new(DATA))
        .context("list", Path::new(DATA))?;
    Ok(entries)
}

#[test]
pub(super) fn power_may_fail_at_every_change_and_again_during_replay() {
    each_seed(0..1, |seed| {
        for changes in 0.. {
            let (disk, mut models) = (SimDisk::new(), Default::default());
            disk.set_fault(fail_after(changes));
            if let Ok(entries) = interrupted_history(&disk, &mut models, seed) {
                assert!(
                    changes > 200 && entries > 16,
                    "{changes} changes, {entries} entries"
                );
                return;
            }
            let mut random = SplitMix(changes);
            let left = crash(&disk, &mut random);
            Life::begin(&left.process_kill(), &mut models.clone(), 0).unwrap();
            // Each change of a replay is tried for one crash in 25, and one change for the others.
            let first = if changes % 25 == 0 {
                0
            } else {
                random.below(40)
            };
            for replayed in first.. {
                let (disk, mut models) = (left.process_kill(), models.clone());
                disk.set_fault(fail_after(replayed));
                let has_started = Life::begin(&disk, &mut models, 0).is_ok();
                Life::begin(&crash(&disk, &mut random), &mut models, 0).unwrap();
                if has_started || changes % 25 != 0 {
                    break;
                }
            }
        }
    });
}
