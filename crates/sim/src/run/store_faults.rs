//! Changes the faults of the store at random times.

use dlog_env::SplitMix;

use super::World;
use crate::copies::Bucket;
use crate::faults::Fault;

/// Longest time for which the faults stay the same, in ms.
const MAX_DURATION_MS: u64 = 3_000;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct StoreFaults {
    /// The time of the next change, in ms.
    next_ms: u64,
}

impl StoreFaults {
    /// Draws new faults if their time has come.
    pub(super) fn update(&mut self, world: &mut World, bucket: &Bucket, random: &mut SplitMix) {
        let now_ms = world.now_ms();
        if now_ms >= self.next_ms {
            self.next_ms = now_ms + random.below(MAX_DURATION_MS);
            let faults = Bucket::draw_faults(random);
            bucket.set_faults(faults);
            world.faults.record(now_ms, Fault::Store(faults), None);
        }
    }
}
