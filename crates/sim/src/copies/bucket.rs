//! The store that all machines share. The seed determines its intervals and its faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Result;
use bytes::Bytes;
use dlog_backup::Archive;
use dlog_env::{SplitMix, Stores};
use dlog_objects::{SimFaults, SimObjects, Store};
use dlog_remote::Periods;
use parking_lot::Mutex;

use crate::machine::{BEGIN_MS, SimTime};
use crate::{Feature, Features};

const URL: &str = "s3://bucket";

/// Time between two tails, in ms.
const TAIL_MS: u64 = 500;

/// A store, and the settings of the servers that copy to it.
#[derive(Debug)]
pub struct Bucket {
    objects: Arc<SimObjects>,
    now: SimTime,
    /// The settings of all servers.
    pub settings: Vec<(String, String)>,
    faults: Mutex<SimFaults>,
}

impl Bucket {
    /// Time in which a healthy cluster copies its last records, in ms.
    pub const CATCH_UP_MS: u64 = 3 * TAIL_MS;

    /// Longest time of a request with its answer, in ms. A node may misjudge the clock of the store by this much.
    pub const MAX_LATENCY_MS: u64 = 300;

    /// Time after which the servers of a run with an accident delete garbage, in ms.
    pub const SHORT_DELAY_MS: u64 = 16_000;

    /// An empty store without faults.
    pub fn new(features: Features, seed: u64, now: &SimTime) -> Self {
        let mut random = SplitMix(seed);
        let mut one_of = |values: &[u64]| values[random.index(values.len())];
        // Compaction waits for segments, and a changing topic is compacted only for seconds.
        let ages_ms: &[u64] = if features.has(Feature::Changes) {
            &[500, 500, 1_000, 10_000]
        } else {
            &[1_000, 10_000]
        };
        // With the short delay garbage is deleted within a run, and compaction does not wait for long.
        let delays_ms: &[u64] = if features.has(Feature::Accidents) {
            &[Self::SHORT_DELAY_MS]
        } else {
            &[Self::SHORT_DELAY_MS, 600_000]
        };
        let periods = Periods {
            tail_ms: TAIL_MS as i64,
            max_age_ms: one_of(ages_ms) as i64,
            delete_delay_ms: one_of(delays_ms) as i64,
        };
        let settings = [
            ("dlog.remote.url", URL.to_owned()),
            ("dlog.remote.tail.ms", periods.tail_ms.to_string()),
            (
                "dlog.remote.copy.max.age.ms",
                periods.max_age_ms.to_string(),
            ),
            (
                "dlog.remote.delete.delay.ms",
                periods.delete_delay_ms.to_string(),
            ),
            (
                "dlog.remote.copy.buffer.bytes",
                one_of(&[1_024, 65_536]).to_string(),
            ),
            (
                "dlog.backup.interval.ms",
                one_of(&[2_000, 5_000]).to_string(),
            ),
            (
                "dlog.remote.restore.retention.pause.ms",
                one_of(&[0, 86_400_000]).to_string(),
            ),
        ];
        let time = now.clone();
        let clock = move || BEGIN_MS + time.load(Ordering::Relaxed) as i64;
        let objects = SimObjects::new(random.next(), Arc::new(clock));
        // The servers assume that no write takes longer than this period, which is a day by default.
        objects.limit_delay(periods.day_ms() as u64 - 2 * Self::MAX_LATENCY_MS);
        Self {
            objects,
            now: now.clone(),
            settings: settings
                .map(|(name, value)| (name.to_owned(), value))
                .into(),
            faults: Mutex::default(),
        }
    }

    /// The time of the store, in Unix ms. It is always correct.
    pub fn now_ms(&self) -> i64 {
        BEGIN_MS + self.now.load(Ordering::Relaxed) as i64
    }

    /// The store for the environment of a server.
    pub fn stores(&self) -> Stores {
        Stores::Given(self.objects.clone())
    }

    /// The objects of a cluster.
    pub fn archive(&self, cluster: &str) -> Result<Archive> {
        Ok(Archive::new(
            Store::new(URL, self.objects.clone()),
            cluster,
        )?)
    }

    /// All objects, by their names.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        self.objects.objects()
    }

    /// Deletes an object, as another program could.
    pub fn delete(&self, name: &str) {
        self.objects.tamper(name, None);
    }

    /// Replaces all objects, and returns the old ones.
    pub fn exchange(&self, new: BTreeMap<String, Bytes>) -> BTreeMap<String, Bytes> {
        let old = self.objects();
        old.keys().for_each(|name| self.delete(name));
        for (name, bytes) in new {
            self.objects.tamper(&name, Some(bytes));
        }
        old
    }

    /// Replaces the faults.
    pub fn set_faults(&self, faults: SimFaults) {
        *self.faults.lock() = faults;
        self.objects.set_faults(faults);
    }

    /// Makes each write of a manifest fail, or ends that fault.
    pub fn refuse_manifests(&self, is_refusing: bool) {
        self.objects.refuse_manifests(is_refusing);
    }

    /// Random faults.
    pub fn draw_faults(random: &mut SplitMix) -> SimFaults {
        let mut faults = SimFaults {
            latency_ms: random.below(30),
            ..SimFaults::default()
        };
        match random.below(8) {
            0 => faults.latency_ms = Self::MAX_LATENCY_MS / 2,
            1 => faults.is_cut = true,
            2 => faults.refused_percent = 20 + random.below(81),
            3 => faults.lost_answer_percent = 10 + random.below(60),
            4 => faults.delayed_percent = 10 + random.below(90),
            _ => {}
        }
        faults
    }

    /// Reads the store without faults, while the simulated time stands still.
    pub fn inspect<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build()?;
        self.objects.set_faults(SimFaults::default());
        let result = runtime.block_on(read);
        self.objects.set_faults(*self.faults.lock());
        result
    }
}
