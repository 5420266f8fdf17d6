//! Decides when Kafka is warm. Its virtual machine compiles code that runs often, so it gets faster for a while.

use serde::{Deserialize, Serialize};

use super::figures::{Figures, Measure};
use crate::bench::report::median;

/// Length of one window of a warm-up.
pub const WINDOW_SECONDS: u64 = 4;

/// The shortest warm-up after Kafka's start. Its compiler works in stages, with level stretches between them.
pub const FIRST_SECONDS: u64 = 60;

/// The newest so many windows are compared with as many before them.
const COMPARED_WINDOWS: usize = 3;

/// A steady broker gains at most this factor from one set of windows to the next.
const MAX_GAIN: f64 = 1.05;

/// The outcome of a warm-up.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WarmUp {
    /// Includes the pauses between the windows.
    pub seconds: u64,
    /// False if the warm-up ended at its cap.
    pub is_steady: bool,
}

/// The speed of a broker in a window: its throughput, or at a fixed rate the GiB for each CPU second. Without records, less CPU
/// time is more speed.
pub fn speed(figures: &Figures) -> Option<f64> {
    if figures.contains_key(&Measure::ReachedPercent) {
        return figures.get(&Measure::CpuPerGib).map(|cpu| cpu.recip());
    }
    let idle_speed = || figures.get(&Measure::CpuPercent).map(|cpu| cpu.recip());
    figures.get(&Measure::MbPerS).copied().or_else(idle_speed)
}

/// Whether the speeds of the windows so far have stopped rising. Medians keep a single outlier from deciding.
pub fn is_steady(speeds: &[f64]) -> bool {
    let mut sets = speeds
        .rchunks_exact(COMPARED_WINDOWS)
        .filter_map(|set| median(set.iter().copied()));
    match (sets.next(), sets.next()) {
        (Some(newest), Some(before)) => newest <= before * MAX_GAIN,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_steady_when_its_speed_has_stopped_rising() {
        let cases: [(&[u32], bool, &str); 6] = [
            (&[300, 300, 300, 300, 300], false, "too few windows"),
            (&[300, 310, 295, 305, 300, 312], true, "noise"),
            (&[100, 200, 260, 300, 320, 330], false, "rising"),
            (
                &[100, 200, 260, 300, 50, 330],
                false,
                "rising, with a stall",
            ),
            (&[300, 300, 300, 300, 600, 300], true, "one fast window"),
            (&[100, 200, 320, 330, 325, 335, 330, 328], true, "a plateau"),
        ];
        for (speeds, expected, why) in cases {
            let speeds: Vec<_> = speeds.iter().copied().map(f64::from).collect();
            assert_eq!(is_steady(&speeds), expected, "{why}");
        }
    }

    #[test]
    fn at_a_fixed_rate_less_cpu_time_is_more_speed() {
        let mut figures = Figures::from([(Measure::MbPerS, 4.0), (Measure::CpuPerGib, 8.0)]);
        assert_eq!(speed(&figures), Some(4.0));
        figures.insert(Measure::ReachedPercent, 100.0);
        assert_eq!(speed(&figures), Some(0.125));
        assert_eq!(
            speed(&Figures::from([(Measure::CpuPercent, 2.0)])),
            Some(0.5)
        );
    }
}
