//! How many zeros to write behind an append, so that later appends and flushes are cheaper.
//!
//! Invariants: zeros never exceed the segment size, and no append fails because there is no room for them.
//!
//! A log writes no zeros while the journal is in use, or before its first flush. Zeros speed up only direct flushes, and 1,000
//! partitions would write 256 MiB of them.

use crate::config::{FlushPolicy, LogConfig};

pub(super) static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// How many times its own size a bulk append may write ahead.
const BULK_ZEROS: u64 = 16;

/// How many zeros to write behind `len` bytes at `start`, if the next flush has about `flush_bytes`.
///
/// When each flush covers few bytes, zeros save it from writing file metadata: the file length and its
/// blocks change once for many appends. When the operating system decides about flushes, zeros up to an
/// aligned end let the page cache use one large folio instead of many small ones, which are half of the
/// cost of a bulk append.
pub(super) fn zeros_ahead(
    config: &LogConfig,
    written_ahead: u64,
    start: u64,
    len: u64,
    flush_bytes: u64,
) -> usize {
    let ahead = u64::from(config.zero_ahead_bytes).min(ZEROS.len() as u64);
    let end = start + len;
    if end <= written_ahead || ahead == 0 {
        return 0;
    }
    let zeros = match config.flush {
        // A large flush spends its time on data, not on metadata, and zeros would double the data.
        FlushPolicy::Always | FlushPolicy::Messages(_) if flush_bytes * 8 > ahead => 0,
        FlushPolicy::Always | FlushPolicy::Messages(_) => ahead,
        // In proportion to the append, so that the files of quiet partitions stay small.
        FlushPolicy::Interval(_) | FlushPolicy::Os => {
            let unit = (len * BULK_ZEROS).next_power_of_two().min(ahead);
            end.next_multiple_of(unit) - end
        }
    };
    zeros.min(config.segment_bytes.saturating_sub(end)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zeros(flush: FlushPolicy, written_ahead: u64, start: u64, len: u64) -> usize {
        let config = LogConfig {
            flush,
            zero_ahead_bytes: 256 << 10,
            segment_bytes: 1 << 20,
            ..LogConfig::default()
        };
        zeros_ahead(&config, written_ahead, start, len, len)
    }

    #[test]
    fn small_durable_appends_have_zeros_ahead_and_bulk_ones_have_not() {
        assert_eq!(zeros(FlushPolicy::Always, 0, 0, 1_000), 256 << 10);
        assert_eq!(zeros(FlushPolicy::Always, 5_000, 1_000, 1_000), 0);
        assert_eq!(zeros(FlushPolicy::Always, 0, 0, 64_000), 0);
    }

    #[test]
    fn bulk_appends_end_aligned() {
        assert_eq!(zeros(FlushPolicy::Os, 0, 0, 16_000), (256 << 10) - 16_000);
        assert_eq!(zeros(FlushPolicy::Os, 256 << 10, 16_000, 16_000), 0);
        let start = (256 << 10) - 1_000;
        let end = start + 16_000;
        assert_eq!(
            zeros(FlushPolicy::Os, 256 << 10, start, 16_000) as u64 + end,
            512 << 10
        );
        assert_eq!(zeros(FlushPolicy::Os, 0, 0, 100), 2_048 - 100);
    }

    #[test]
    fn zeros_stay_in_the_segment() {
        assert_eq!(zeros(FlushPolicy::Always, 0, (1 << 20) - 1_500, 1_000), 500);
        assert_eq!(zeros(FlushPolicy::Os, 0, (1 << 20) - 1_500, 1_500), 0);
    }
}
