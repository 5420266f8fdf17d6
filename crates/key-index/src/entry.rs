//! The entry of one record: the hash of its key in the upper 32 bits, and its offset within its segment in the lower 32 bits.
//!
//! Entries therefore sort by hash and then by offset. With four billion records, a lookup reads about one batch in vain.

use dlog_storage::HashKey;
use siphasher::sip::SipHasher13;

/// The number of offsets of a segment that entries can address.
pub(crate) const MAX_OFFSETS: i64 = 1 << 32;

/// The hash of a record's key. Clients do not know `hash_key`, so they cannot choose keys that collide.
pub(crate) fn hash(hash_key: HashKey, key: &[u8]) -> u32 {
    // The tests need collisions, so they keep few bits.
    let mask = if cfg!(test) { 0xf800_0000 } else { u32::MAX };
    SipHasher13::new_with_keys(hash_key[0], hash_key[1]).hash(key) as u32 & mask
}

/// The entry of a record whose offset is `delta` above the base offset of its segment.
pub(crate) fn new(hash: u32, delta: i64) -> u64 {
    debug_assert!((0..MAX_OFFSETS).contains(&delta));
    u64::from(hash) << 32 | delta as u64
}

/// The hash in an entry.
pub(crate) fn hash_of(entry: u64) -> u32 {
    (entry >> 32) as u32
}

/// The offset in an entry, relative to the base offset of its segment.
pub(crate) fn delta_of(entry: u64) -> i64 {
    i64::from(entry as u32)
}
