//! The clock for everything that is deleted by age: records, tombstones, offsets of groups, producer ids and
//! transactional ids.
//!
//! It ignores a jump of the [cluster's time](crate::cluster_clock) until that has lasted for `dlog.clock.jump.delay.ms`, so that a wrong time
//! deletes nothing. [`rule`] decides; this module reports jumps, and saves the time in the data directory, where the next start
//! continues from it. The methods that take a `NodeState` are defined in `state`.
//!
//! Invariants: data that is old enough to be deleted by this clock is old enough by the cluster's time, too; reading the clock
//! takes no lock; only the upkeep thread and the shutdown write the file.

pub mod rule;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use dlog_metadata::configs::split_list;
use dlog_storage::disk::{self, Disk};
use parking_lot::Mutex;

use crate::cluster_clock::{Basis, ClusterClock, KnownTime, Times};
pub use rule::{Bounds, Reading};
use rule::{Change, Saved, Step, TrustedTime};

/// Name of the file in the data folder.
pub const FILE: &str = "expiry-clock";

/// How often the time is saved. Less than [`rule::TOLERANCE_MS`], or a quick restart after a crash would seem to be a
/// jump.
const SAVE_INTERVAL_MS: i64 = 5 * 60_000;

/// Larger files are not the clock's.
const MAX_FILE_BYTES: u64 = 4 << 10;

/// In place of the origin while there is no trusted time.
const NO_ORIGIN: i64 = i64::MIN;

/// The clock of one data directory.
#[derive(Debug)]
pub struct ExpiryClock {
    path: PathBuf,
    source: Arc<ClusterClock>,
    /// Where the trusted time began; see [`rule::bounds`].
    origin_ms: AtomicI64,
    time: Mutex<ObservedTime>,
}

#[derive(Debug)]
struct ObservedTime {
    /// `None` until the source has a time for deletion.
    trusted: Option<TrustedTime>,
    /// Whether a majority has ever confirmed a time to this data directory.
    was_confirmed: bool,
    /// Monotonic time of the last attempt to save; `None` before the first one.
    saved_ms: Option<i64>,
}

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stored {
    saved: Saved,
    /// `None` on a single node, and in the files of earlier releases.
    cluster: Option<KnownTime>,
}

impl ExpiryClock {
    /// Continues from the time that is saved in the data directory, at monotonic time 0.
    pub fn open(disk: &dyn Disk, data_dir: &Path, source: Arc<ClusterClock>) -> Self {
        let path = data_dir.join(FILE);
        let stored = load(disk, &path);
        if let Some(stored) = &stored {
            source.resume(stored.cluster.unwrap_or(KnownTime {
                basis: Basis::Unconfirmed,
                time_ms: stored.saved.trusted_ms,
            }));
        }
        let cluster = stored.as_ref().and_then(|it| it.cluster);
        let now = reading(source.read(), 0);
        let trusted = now.map(|now| TrustedTime::start(now, stored.map(|it| it.saved)));
        Self {
            path,
            source,
            origin_ms: AtomicI64::new(trusted.as_ref().map_or(NO_ORIGIN, TrustedTime::origin_ms)),
            time: Mutex::new(ObservedTime {
                trusted,
                was_confirmed: cluster.is_some_and(|it| it.basis > Basis::Unconfirmed),
                saved_ms: None,
            }),
        }
    }

    /// The bounds of the current time. Without a trusted time the earliest one begins in 1970, so nothing is old, but tasks that are
    /// planned by it still become due.
    pub fn bounds(&self, monotonic_ms: i64) -> Bounds {
        let times = self.source.read();
        let trusted = self.trusted_bounds(times, monotonic_ms);
        Bounds {
            earliest_ms: trusted.map_or(monotonic_ms.min(times.now_ms), |it| it.earliest_ms),
            latest_ms: trusted.map_or(times.now_ms, |it| it.latest_ms.max(times.now_ms)),
        }
    }

    /// The size of the jump that deletion by age still ignores.
    pub fn ignored_jump_ms(&self, monotonic_ms: i64) -> i64 {
        let bounds = self.trusted_bounds(self.source.read(), monotonic_ms);
        bounds.map_or(0, |it| it.latest_ms.saturating_sub(it.earliest_ms))
    }

    fn trusted_bounds(&self, times: Times, monotonic_ms: i64) -> Option<Bounds> {
        let origin_ms = self.origin_ms.load(Ordering::Relaxed);
        let now = reading(times, monotonic_ms).filter(|_| origin_ms != NO_ORIGIN)?;
        Some(rule::bounds(origin_ms, now))
    }

    /// As [`ExpiryClock::check`]. A jump is accepted when it has lasted for `accept_after_ms`.
    pub(crate) fn check_at(
        &self,
        disk: &dyn Disk,
        monotonic_ms: i64,
        accept_after_ms: i64,
    ) -> bool {
        let Some(now) = reading(self.source.read(), monotonic_ms) else {
            return false;
        };
        let mut time = self.time.lock();
        let is_dropped = self.drop_outvoted_time(&mut time, now);
        let trusted = time
            .trusted
            .get_or_insert_with(|| TrustedTime::start(now, None));
        let change = trusted.observe(now, accept_after_ms);
        self.origin_ms.store(trusted.origin_ms(), Ordering::Relaxed);
        if let Some(change) = change {
            report(change);
        }
        let is_due = time
            .saved_ms
            .is_none_or(|saved_ms| monotonic_ms - saved_ms >= SAVE_INTERVAL_MS);
        let has_jumped = is_dropped || change.is_some();
        if is_due || has_jumped {
            self.save(&mut time, disk, monotonic_ms);
        }
        has_jumped
    }

    /// A node that ran alone, or ran an earlier release, may trust a time from its own fast clock. The first majority corrects that at
    /// once: during the delay of a jump, queues would deliver delayed records early. Returns whether the time was dropped.
    fn drop_outvoted_time(&self, time: &mut ObservedTime, now: Reading) -> bool {
        let is_confirmed = || {
            self.source
                .known()
                .is_some_and(|it| it.basis == Basis::Confirmed)
        };
        if time.was_confirmed || !is_confirmed() {
            return false;
        }
        time.was_confirmed = true;
        let is_ahead = |trusted: &mut TrustedTime| trusted.origin_ms() > now.origin_ms();
        self.source.own_error_ms() > 0 && time.trusted.take_if(is_ahead).is_some()
    }

    /// As [`ExpiryClock::close`]. `monotonic_ms` is called while the time is locked.
    pub(crate) fn close_at(&self, disk: &dyn Disk, monotonic_ms: impl FnOnce() -> i64) {
        self.save(&mut self.time.lock(), disk, monotonic_ms());
    }

    fn save(&self, time: &mut ObservedTime, disk: &dyn Disk, monotonic_ms: i64) {
        let (Some(trusted), Some(now)) = (&time.trusted, reading(self.source.read(), monotonic_ms))
        else {
            return;
        };
        time.saved_ms = Some(monotonic_ms);
        let content = encode(&Stored {
            saved: trusted.save(now),
            cluster: self.source.known(),
        });
        if let Err(error) = disk::replace_file(disk, &self.path, content.as_bytes()) {
            // An older time only delays deletion after the next start.
            tracing::debug!(path = %self.path.display(), %error, "the time is not saved");
        }
    }
}

/// The input of the rule, if the source has a time for deletion.
fn reading(times: Times, monotonic_ms: i64) -> Option<Reading> {
    Some(Reading {
        wall_ms: times.expiry_ms?,
        monotonic_ms,
    })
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

fn load(disk: &dyn Disk, path: &Path) -> Option<Stored> {
    let text = match disk::read_file(disk, path, MAX_FILE_BYTES) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(event = "file_damaged", path = %path.display(), %error, "the time of the last run cannot be read, so a clock jump since then is not detected");
            return None;
        }
    };
    let saved = decode(&String::from_utf8_lossy(&text));
    if saved.is_none() {
        tracing::warn!(event = "file_damaged", path = %path.display(), "the time of the last run is damaged, so a clock jump since then is not detected");
    }
    saved
}

fn encode(stored: &Stored) -> String {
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
    } = &stored.saved;
    let (ahead, behind) = (steps(ahead), steps(behind));
    let cluster = stored.cluster.map_or_else(String::new, |known| {
        let (time_ms, is_confirmed) = (known.time_ms, known.basis > Basis::Unconfirmed);
        format!("cluster.ms={time_ms}\ncluster.confirmed={is_confirmed}\n")
    });
    format!("trusted.ms={trusted_ms}\nahead.ms={ahead}\nbehind.ms={behind}\n{cluster}")
}

/// Ignores lines that later versions may add.
fn decode(text: &str) -> Option<Stored> {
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
    let saved = Saved {
        trusted_ms: number(value("trusted.ms")?)?,
        ahead: steps(value("ahead.ms")?)?,
        behind: steps(value("behind.ms")?)?,
    };
    let cluster = value("cluster.ms")
        .and_then(number)
        .map(|time_ms| KnownTime {
            basis: match value("cluster.confirmed") {
                Some("true") => Basis::Saved,
                _ => Basis::Unconfirmed,
            },
            time_ms,
        });
    Some(Stored { saved, cluster })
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
        let mut saved = Stored {
            saved,
            cluster: None,
        };
        assert_eq!(decode(&encode(&saved)).as_ref(), Some(&saved));
        saved.cluster = Some(KnownTime {
            basis: Basis::Saved,
            time_ms: 1_767_225_600_001,
        });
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
