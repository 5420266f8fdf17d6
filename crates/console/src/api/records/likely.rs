//! The partitions in which the default partitioners of clients put a key.

use std::collections::BTreeSet;

use dlog_client::partitioner::partition_for_key;

/// The partitions of a key with Java and franz-go (murmur2), librdkafka (CRC-32), and Sarama (FNV-1a).
pub(super) fn likely_partitions(key: &[u8], partitions: i32) -> BTreeSet<i32> {
    let count = partitions.max(1);
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let fnv = key.iter().fold(0x811c_9dc5, step);
    BTreeSet::from([
        partition_for_key(key, count),
        (crc32fast::hash(key) % count.cast_unsigned()).cast_signed(),
        (fnv.cast_signed() % count).abs(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_its_hash() {
        // The hashes of "foobar": murmur2 0xd0e47bbe, CRC-32 0x9ef61f95, FNV-1a 0xbf9cf968.
        assert_eq!(
            Vec::from_iter(likely_partitions(b"foobar", 1000)),
            [69, 166, 576]
        );
    }
}
