//! Chooses the partition of a key exactly as other clients do: a hash of the key's bytes, modulo the number of partitions.

/// The hash that chooses the partition of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitioner {
    /// The default of Java, franz-go, KafkaJS and kafka-python.
    #[default]
    Murmur2,
    /// The default of librdkafka. An empty key goes to partition 0; librdkafka chooses a random one.
    Crc32,
    /// The default of Sarama.
    Fnv1a,
}

impl Partitioner {
    /// All partitioners.
    pub const ALL: &[Self] = &[Self::Murmur2, Self::Crc32, Self::Fnv1a];

    /// The partition of a key; `partitions` is at least 1.
    pub fn partition(self, key: &[u8], partitions: i32) -> i32 {
        let count = partitions.max(1);
        match self {
            Self::Murmur2 => partition_for_key(key, count),
            Self::Crc32 => (crc32fast::hash(key) % count.cast_unsigned()).cast_signed(),
            Self::Fnv1a => (fnv1a(key).cast_signed() % count).abs(),
        }
    }
}

fn fnv1a(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}

/// Java's `Utils.murmur2` (Austin Appleby's MurmurHash2, 32 bits, seed 0x9747b28c).
pub fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    let mut hash = SEED ^ bytes.len() as u32;
    let (words, tail) = bytes.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        let rest = tail
            .iter()
            .rev()
            .fold(0_u32, |rest, byte| rest << 8 | u32::from(*byte));
        hash = (hash ^ rest).wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ hash >> 15
}

/// The partition of a key with Java's client; `partitions` is at least 1.
pub fn partition_for_key(key: &[u8], partitions: i32) -> i32 {
    let positive = (murmur2(key) & 0x7fff_ffff) as i32;
    positive % partitions.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_as_java_does() {
        // From the tests of Java's Utils.murmur2.
        let expected: [(&str, i32); 6] = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            ("abc", 479_470_107),
        ];
        for (key, hash) in expected {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
        }
    }

    #[test]
    fn keys_land_where_the_java_client_puts_them() {
        let fixture = include_str!("../../../tests/compat/murmur2.json");
        let cases: Vec<serde_json::Value> = serde_json::from_str(fixture).unwrap();
        assert!(!cases.is_empty());
        for case in cases {
            let hex = case["key_hex"].as_str().unwrap();
            let key: Vec<u8> = (0..hex.len())
                .step_by(2)
                .map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap())
                .collect();
            let partitions = case["partitions"].as_i64().unwrap() as i32;
            let expected = case["partition"].as_i64().unwrap() as i32;
            assert_eq!(
                partition_for_key(&key, partitions),
                expected,
                "{hex} of {partitions}"
            );
        }
    }
}
