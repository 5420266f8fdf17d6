//! Frames between nodes: a length and as many bytes.

use std::io;

use bytes::{Bytes, BytesMut};
use dlog_protocol::frame::frame_len;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The first byte of a connection that carries these frames. No frame of Kafka begins with it: it would be longer than
/// any that is allowed. So one port serves both.
pub const GREETING: u8 = 0xD1;

/// The largest frame: a snapshot of the metadata of a million partitions fits.
const MAX_BYTES: u32 = 1 << 30;

/// Memory that is allocated at once. More is allocated as data arrives, so that a length alone costs nothing.
const ALLOCATION_BYTES: usize = 256 << 10;

/// Reads a frame; `None` at the end of the stream.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Bytes>> {
    let len = match stream.read_u32().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        len => len?,
    };
    let len = frame_len(len.to_be_bytes(), MAX_BYTES)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let mut frame = BytesMut::new();
    while frame.len() < len {
        let missing = len - frame.len();
        frame.reserve(missing.min(ALLOCATION_BYTES));
        let mut limited = (&mut *stream).take(missing as u64);
        if limited.read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Some(frame.freeze()))
}

/// Writes a frame.
pub async fn write(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let len = u32::try_from(frame.len()).ok();
    let len = len.filter(|len| *len <= MAX_BYTES).ok_or_else(|| {
        let reason = format!(
            "the frame has {} bytes, and the limit is {MAX_BYTES}",
            frame.len()
        );
        io::Error::new(io::ErrorKind::InvalidInput, reason)
    })?;
    // In one write where it is small, so that it leaves in one packet.
    if frame.len() < ALLOCATION_BYTES {
        let mut whole = Vec::with_capacity(4 + frame.len());
        whole.extend(len.to_be_bytes());
        whole.extend(frame);
        stream.write_all(&whole).await?;
    } else {
        stream.write_all(&len.to_be_bytes()).await?;
        stream.write_all(frame).await?;
    }
    stream.flush().await
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may fail that way")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_follow_each_other_and_invalid_lengths_are_refused() {
        let mut sent = Vec::new();
        for len in [0, 5, ALLOCATION_BYTES * 2 + 1] {
            write(&mut sent, &vec![7; len]).await.unwrap();
        }
        let mut stream = sent.as_slice();
        for len in [0, 5, ALLOCATION_BYTES * 2 + 1] {
            assert_eq!(read(&mut stream).await.unwrap().unwrap(), vec![7; len]);
        }
        assert_eq!(read(&mut stream).await.unwrap(), None);
        let mut huge = [0xff; 9].as_slice();
        assert_eq!(
            read(&mut huge).await.unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );
        let mut cut = [0, 0, 0, 9, 1].as_slice();
        assert!(read(&mut cut).await.is_err());
    }
}
