//! Frames: a length of four bytes, then a request or a response of that length.
//!
//! Invariant: the length is compared with a limit before memory is allocated for the frame.

use std::fmt;

use thiserror::Error;

/// Bytes of the length in front of a frame.
pub const PREFIX_BYTES: usize = 4;

/// The length in front of a frame is negative or above the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub struct FrameSizeError {
    /// The length.
    pub claimed: i32,
    /// The limit.
    pub limit: u32,
}

impl fmt::Display for FrameSizeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claimed, limit } = self;
        match other_protocol(claimed.to_be_bytes()) {
            Some(name) => write!(f, "the other side speaks {name}: check the port"),
            None => write!(
                f,
                "a frame has a length of {claimed} bytes, but the limit is {limit}"
            ),
        }
    }
}

/// Names the protocol whose requests or answers begin with these bytes. As a length, they mean more than 300 MB.
pub fn other_protocol(prefix: [u8; PREFIX_BYTES]) -> Option<&'static str> {
    match &prefix {
        b"HTTP" | b"GET " | b"HEAD" | b"POST" | b"PUT " | b"PATC" | b"DELE" | b"OPTI" => {
            Some("HTTP")
        }
        b"PRI " => Some("gRPC or HTTP/2"),
        b"SSH-" => Some("SSH"),
        [0x15 | 0x16, 3, 0..=4, _] => Some("TLS"),
        text if text.iter().all(|byte| matches!(byte, b' '..=b'~')) => Some("a text protocol"),
        _ => None,
    }
}

/// The length in a prefix. Call this before allocating memory for the frame.
///
/// # Errors
/// [`FrameSizeError`].
pub fn frame_len(prefix: [u8; PREFIX_BYTES], limit: u32) -> Result<usize, FrameSizeError> {
    let claimed = i32::from_be_bytes(prefix);
    match u32::try_from(claimed) {
        Ok(len) if len <= limit => Ok(len as usize),
        _ => Err(FrameSizeError { claimed, limit }),
    }
}

/// The prefix of a frame of `len` bytes; `None` if a frame cannot be that long.
pub fn frame_prefix(len: usize) -> Option<[u8; PREFIX_BYTES]> {
    i32::try_from(len).ok().map(i32::to_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_protocol_is_named() {
        for (prefix, expected) in [
            (b"HTTP", "speaks HTTP:"),
            (b"GET ", "speaks HTTP:"),
            (b"PRI ", "speaks gRPC"),
            (b"SSH-", "speaks SSH"),
            (b"-ERR", "speaks a text protocol"),
            (&[0x15, 3, 3, 0], "speaks TLS"),
            (&[0, 0, 1, 0], "256 bytes"),
        ] {
            let text = frame_len(*prefix, 9).unwrap_err().to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_length_is_from_0_to_the_limit() {
        assert_eq!(frame_len([0, 0, 0, 0], 9), Ok(0));
        assert_eq!(frame_len([0, 0, 0, 9], 9), Ok(9));
        for claimed in [10, i32::MAX, -1, i32::MIN] {
            let refused = frame_len(claimed.to_be_bytes(), 9);
            assert_eq!(refused, Err(FrameSizeError { claimed, limit: 9 }));
        }
        assert_eq!(frame_prefix(258), Some([0, 0, 1, 2]));
        assert_eq!(frame_prefix(usize::MAX), None);
    }
}
