//! CRC32C, computed by the library that is faster for the size of the input.

use crc_fast::{CrcAlgorithm, Digest};

/// From this size on, `crc-fast` is faster than `crc32c`: about twice as fast from 16 KiB on.
const LARGE_BYTES: usize = 2 << 10;

/// The checksum of `bytes` appended to the bytes that have the checksum `crc`. No bytes have the checksum 0.
pub(crate) fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    if bytes.len() < LARGE_BYTES {
        return ::crc32c::crc32c_append(crc, bytes);
    }
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, (!crc).into());
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_does_not_depend_on_where_the_input_is_split() {
        let bytes: Vec<u8> = (0..=250).cycle().take(3 * LARGE_BYTES).collect();
        for at in (0..=bytes.len()).step_by(37) {
            let (front, back) = bytes.split_at(at);
            let crc = crc32c_append(crc32c_append(0, front), back);
            assert_eq!(crc, ::crc32c::crc32c(&bytes), "{at}");
        }
    }
}
