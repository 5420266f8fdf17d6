//! Offers a TLS connection as a [`Stream`](crate::Stream), for programs that call [`TlsServer::accept`](super::TlsServer::accept).
//! The ports of a node use the [`TlsConnection`] itself.

use std::io;
use std::pin::pin;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixStream, unix};

use super::connection::{Closer, TlsConnection};

/// Bytes that are copied at once.
const BUFFER_BYTES: usize = 16 << 10;

/// A TLS connection whose decrypted bytes are at the other end of a socket pair.
pub struct Relay {
    pub(super) connection: TlsConnection,
    pub(super) closer: Closer,
    pub(super) inner: UnixStream,
}

impl Relay {
    /// Copies until both directions have ended. The end of one direction is passed on, and the other one continues.
    ///
    /// # Errors
    /// When the connection breaks, or when the client does not read for too long.
    pub async fn run(self) -> io::Result<()> {
        {
            let (reading, writing) = self.inner.into_split();
            let inward = decrypt(self.connection.clone(), writing);
            let mut outward = pin!(encrypt(reading, self.connection));
            tokio::select! {
                ended = inward => {
                    ended?;
                    // The server answers what it has read, and then ends the connection.
                    outward.await?;
                }
                ended = &mut outward => ended?,
            }
        }
        self.closer.run().await
    }
}

/// Copies what the client sends. The drop of `inner` passes the end of the stream on.
async fn decrypt(mut tls: TlsConnection, mut inner: unix::OwnedWriteHalf) -> io::Result<()> {
    let mut is_read = true;
    while tls.peek().await?.is_some() {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        tls.read_buf(&mut buffer).await?;
        // When the server reads no more, the rest is dropped: the connection must stay open until the client has the last answer.
        is_read = is_read && inner.write_all(&buffer).await.is_ok();
    }
    Ok(())
}

/// Copies what the server sends.
async fn encrypt(inner: unix::OwnedReadHalf, mut tls: TlsConnection) -> io::Result<()> {
    loop {
        tls.flush().await?;
        inner.readable().await?;
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        match inner.try_read_buf(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(_) => tls.write_all(&buffer).await?,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // The server closed its end before it had read everything. All that it sent has left.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
