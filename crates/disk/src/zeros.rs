//! Fills buffers with zeros, also quickly in the builds for tests.

static ZEROS: [u8; 4096] = [0; 4096];

/// Equals `buffer.resize(len, 0)`. Without optimisation, that call writes single bytes, and dominates the time of many tests.
#[inline]
pub fn resize(buffer: &mut Vec<u8>, len: usize) {
    if cfg!(debug_assertions) {
        buffer.reserve(len.saturating_sub(buffer.len()));
        while buffer.len() < len {
            let count = ZEROS.len().min(len - buffer.len());
            buffer.extend_from_slice(&ZEROS[..count]);
        }
    }
    buffer.resize(len, 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_capacity_are_those_of_a_plain_resize() {
        for len in [0, 2, 3, 4, 4099, 10_000] {
            let (mut buffer, mut plain) = (vec![7_u8; 3], vec![7_u8; 3]);
            resize(&mut buffer, len);
            plain.resize(len, 0);
            assert_eq!(buffer, plain);
            assert_eq!(buffer.capacity(), plain.capacity());
        }
    }
}
