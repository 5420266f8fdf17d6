//! Decides how much of a partition is downloaded at a time.

/// Largest size of a block, unless one batch is larger.
const MAX_BLOCK_BYTES: u64 = 8 << 20;

/// Size of the window of a reader that has just begun. It may want only one page of records.
const FIRST_WINDOW_BYTES: u64 = 1 << 20;

/// Largest number of blocks that are downloaded ahead.
const MAX_BLOCKS_AHEAD: u64 = 4;

/// The downloads of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// The size of a block. It has at least one chunk.
    pub(super) block_bytes: u64,
    /// Number of blocks after the one that is read.
    pub(super) blocks_ahead: u64,
}

impl Window {
    /// The window grows with the bytes that readers have got, up to the partition's share of the budget.
    pub(super) fn new(share_bytes: u64, sent_bytes: u64) -> Self {
        let wanted_bytes = sent_bytes
            .saturating_mul(MAX_BLOCKS_AHEAD)
            .max(FIRST_WINDOW_BYTES);
        let bytes = wanted_bytes.min(share_bytes);
        // Small blocks cost more requests, so a small window has fewer blocks.
        let least_bytes = FIRST_WINDOW_BYTES
            .min(bytes / 2)
            .max(FIRST_WINDOW_BYTES / 4);
        let block_bytes = (bytes / (MAX_BLOCKS_AHEAD + 1)).clamp(least_bytes, MAX_BLOCK_BYTES);
        Self {
            block_bytes,
            blocks_ahead: (bytes / block_bytes)
                .saturating_sub(1)
                .min(MAX_BLOCKS_AHEAD),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_begins_small_and_stays_within_its_share() {
        for (share_kib, sent_kib, block_kib, blocks_ahead) in [
            (128 << 10, 0, 512, 1),
            (128 << 10, 1 << 10, 1 << 10, 3),
            (128 << 10, 1 << 20, 8 << 10, 4),
            (10 << 10, 1 << 20, 2 << 10, 4),
            (640, 1 << 20, 320, 1),
            (60, 1 << 20, 256, 0),
        ] {
            let expected = Window {
                block_bytes: block_kib << 10,
                blocks_ahead,
            };
            assert_eq!(Window::new(share_kib << 10, sent_kib << 10), expected);
        }
    }
}
