//! The partitions in which the default partitioners of clients put a key.

use std::collections::BTreeSet;

use dlog_client::partitioner::Partitioner;

/// The partitions of a key with Java and franz-go (murmur2), librdkafka (CRC-32), and Sarama (FNV-1a).
pub(super) fn likely_partitions(key: &[u8], partitions: i32) -> BTreeSet<i32> {
    Partitioner::ALL
        .iter()
        .map(|it| it.partition(key, partitions))
        .collect()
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
