//! Randomness that follows from a seed, and tests that run under many seeds.

use std::ops::Range;

/// SplitMix64: a few instructions, and the same numbers on every machine. For simulations, not for secrets.
#[derive(Clone, Copy, Debug)]
pub struct SplitMix(pub u64);

impl SplitMix {
    /// The next 64 bits.
    #[expect(clippy::should_implement_trait, reason = "it never ends")]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`, 0 when that is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// An index into something with `len` elements, 0 when it has none.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// True with this probability, in percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Runs a randomised test under each of these seeds, or only under the one in the variable `DLOG_SEED`. A test that
/// fails prints its seed, so that it can be repeated. Returns whether all seeds ran.
///
/// # Panics
/// When `run` does, or `DLOG_SEED` is not a number.
pub fn each_seed(seeds: Range<u64>, mut run: impl FnMut(u64)) -> bool {
    struct NameSeed(u64);
    impl Drop for NameSeed {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("DLOG_SEED={} repeats this failure", self.0);
            }
        }
    }
    let only = std::env::var("DLOG_SEED").ok();
    let only: Option<u64> = only.map(|seed| seed.parse().expect("DLOG_SEED must be a number"));
    for seed in only.map_or(seeds, |seed| seed..seed + 1) {
        let named = NameSeed(seed);
        run(seed);
        drop(named);
    }
    only.is_none()
}
