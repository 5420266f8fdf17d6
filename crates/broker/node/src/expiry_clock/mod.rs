//! The clock for everything that is deleted by age: records, tombstones, offsets of groups, producer ids and
//! transactional ids.
//!
//! It ignores a jump of the wall clock until that has lasted for `dlog.clock.jump.delay.ms`, so that a wrong time
//! deletes nothing. [`rule`] decides; this module reports jumps, and saves the time in the data directory, where the next start
//! compares it with the wall clock. The methods that take a `NodeState` are defined in `state`.
//!
//! Invariants: data that is old enough to be deleted by this clock is old enough by the wall clock, too; reading the clock
//! takes no lock; only the upkeep thread and the shutdown write the file.

pub mod rule;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_metadata::configs::split_list;
use dlog_storage::disk::{self, Disk};
use parking_lot::Mutex;

pub use rule::{Bounds, Reading};
use rule::{Change, Saved, Step, TrustedTime};

/// Name of the file in the data folder.
pub const FILE: &str = "expiry-clock";

/// How often the time is saved. Less than [`rule::TOLERANCE_MS`], or a quick restart after a crash would seem to be a
/// jump.
const SAVE_INTERVAL_MS: i64 = 5 * 60_000;

/// Larger files are not the clock's.
const MAX_FILE_BYTES: u64 = 4 << 10;

/// The clock of one data folder.
#[derive(Debug)]
pub struct ExpiryClock {
    path: PathBuf,
    /// Where the trusted time began; see [`rule::bounds`].
    origin_ms: AtomicI64,
    time: Mutex<ObservedTime>,
}

#[derive(Debug)]
struct ObservedTime {
    trusted: TrustedTime,
    /// Monotonic time of the last attempt to save; `None` before the first one.
    saved_ms: Option<i64>,
}

impl ExpiryClock {
    /// Continues from the time that is saved in the data folder.
    pub fn open(disk: &dyn Disk, data_dir: &Path, now: Reading) -> Self {
        let path = data_dir.join(FILE);
        let trusted = TrustedTime::start(now, load(disk, &path));
        Self {
            path,
            origin_ms: AtomicI64::new(trusted.origin_ms()),
            time: Mutex::new(ObservedTime {
                trusted,
                saved_ms: None,
            }),
        }
    }

    /// The bounds of the current time.
    pub fn bounds(&self, now: Reading) -> Bounds {
        rule::bounds(self.origin_ms.load(Ordering::Relaxed), now)
    }

    /// As [`ExpiryClock::check`]. A jump is accepted when it has lasted for `accept_after_ms`.
    pub(crate) fn check_at(&self, disk: &dyn Disk, now: Reading, accept_after_ms: i64) -> bool {
        let mut time = self.time.lock();
        let change = time.trusted.observe(now, accept_after_ms);
        self.origin_ms
            .store(time.trusted.origin_ms(), Ordering::Relaxed);
        if let Some(change) = change {
            report(change);
        }
        let is_due = time
            .saved_ms
            .is_none_or(|saved_ms| now.monotonic_ms - saved_ms >= SAVE_INTERVAL_MS);
        if is_due || change.is_some() {
            self.save(&mut time, disk, now);
        }
        change.is_some()
    }

    /// As [`ExpiryClock::close`]. `clocks` is called while the time is locked.
    pub(crate) fn close_at(&self, disk: &dyn Disk, clocks: impl FnOnce() -> Reading) {
        self.save(&mut self.time.lock(), disk, clocks());
    }

    fn save(&self, time: &mut ObservedTime, disk: &dyn Disk, now: Reading) {
        time.saved_ms = Some(now.monotonic_ms);
        let content = encode(&time.trusted.save(now));
        if let Err(error) = disk::replace_file(disk, &self.path, content.as_bytes()) {
            // An older time only delays deletion after the next start.
            tracing::debug!(path = %self.path.display(), %error, "the time is not saved");
        }
    }
}

fn report(change: Change) {
    match change {
        Change::Jumped {
            by_ms,
            accepted_in_ms,
        } => {
            let meaning = if by_ms > 0 {
                "the clock jumped ahead, or the server was stopped for a long time: time-based retention ignores the jump until the \
                 server has run for dlog.clock.jump.delay.ms (0 accepts it now)"
            } else {
                "the clock was set back: records and offsets are deleted later until it has caught up. If it is wrong, correct it within dlog.clock.jump.delay.ms"
            };
            tracing::warn!(
                event = "clock_jumped",
                jumped_by_s = by_ms / 1000,
                accepted_in_s = accepted_in_ms / 1000,
                "{meaning}"
            );
        }
        Change::Returned => tracing::info!(
            event = "clock_returned",
            "the clock shows the expected time again: the jump deleted nothing"
        ),
        Change::Accepted { by_ms } => tracing::warn!(
            event = "clock_accepted",
            jumped_by_s = by_ms / 1000,
            "time-based retention has accepted a clock jump: the new time has lasted for dlog.clock.jump.delay.ms"
        ),
    }
}

fn load(disk: &dyn Disk, path: &Path) -> Option<Saved> {
    let text = match disk::read_file(disk, path, MAX_FILE_BYTES) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(event = "file_damaged", path = %path.display(), %error, "the time of the last run cannot be read: the clock is trusted as it is");
            return None;
        }
    };
    let saved = decode(&String::from_utf8_lossy(&text));
    if saved.is_none() {
        tracing::warn!(event = "file_damaged", path = %path.display(), "the time of the last run is damaged: the clock is trusted as it is");
    }
    saved
}

fn encode(saved: &Saved) -> String {
    let steps = |steps: &[Step]| {
        let steps = steps.iter().map(|step| {
            let Step {
                distance_ms,
                waited_ms,
            } = step;
            format!("{distance_ms}:{waited_ms}")
        });
        steps.collect::<Vec<_>>().join(",")
    };
    let Saved {
        trusted_ms,
        ahead,
        behind,
    } = saved;
    let (ahead, behind) = (steps(ahead), steps(behind));
    format!("trusted.ms={trusted_ms}\nahead.ms={ahead}\nbehind.ms={behind}\n")
}

/// Ignores lines that later versions may add.
fn decode(text: &str) -> Option<Saved> {
    let value = |name| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
    };
    let number = |text: &str| text.parse::<i64>().ok().filter(|ms| *ms >= 0);
    let step = |text: &str| {
        let (distance, waited) = text.split_once(':')?;
        Some(Step {
            distance_ms: number(distance)?,
            waited_ms: number(waited)?,
        })
    };
    let steps = |text: &str| split_list(text).map(step).collect::<Option<Vec<_>>>();
    Some(Saved {
        trusted_ms: number(value("trusted.ms")?)?,
        ahead: steps(value("ahead.ms")?)?,
        behind: steps(value("behind.ms")?)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_time_is_read_back_and_a_damaged_one_is_not_believed() {
        let saved = Saved {
            trusted_ms: 1_767_225_600_000,
            ahead: [(2_592_000_000, 1_800_000), (2_678_400_000, 7)]
                .map(|(distance_ms, waited_ms)| Step {
                    distance_ms,
                    waited_ms,
                })
                .to_vec(),
            behind: Vec::new(),
        };
        let text = encode(&saved);
        assert_eq!(decode(&text).as_ref(), Some(&saved));
        assert_eq!(decode(&format!("new=1\n{text}")), Some(saved));
        for damaged in [
            "",
            "\0\0\0",
            "trusted.ms=1\nahead.ms=1\nbehind.ms=\n",
            &text.replace('7', "-"),
        ] {
            assert_eq!(decode(damaged), None, "{damaged:?}");
        }
    }
}
