//! The byte stream of a connection, with or without TLS.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use dlog_env::tls::TlsConnection;
use dlog_env::{BoxedHalves, Stream, box_halves};

/// A connection that carries requests. Its methods are those of [`Stream`].
pub enum Transport {
    Plain(Arc<Stream>),
    Tls(TlsConnection),
}

impl From<Stream> for Transport {
    fn from(stream: Stream) -> Self {
        Self::Plain(Arc::new(stream))
    }
}

impl Transport {
    pub fn is_encrypted(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// The socket. With TLS it carries the ciphertext.
    pub fn socket(&self) -> &Arc<Stream> {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(tls) => tls.socket(),
        }
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.readable().await,
            Self::Tls(tls) => tls.readable().await,
        }
    }

    pub(super) async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.writable().await,
            Self::Tls(tls) => tls.writable().await,
        }
    }

    pub async fn peek(&self) -> io::Result<Option<u8>> {
        match self {
            Self::Plain(stream) => stream.peek().await,
            Self::Tls(tls) => tls.peek().await,
        }
    }

    pub(super) fn try_read_buf(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.try_read_buf(buffer),
            Self::Tls(tls) => tls.try_read_buf(buffer),
        }
    }

    pub(super) fn finish(&self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.finish(),
            Self::Tls(tls) => tls.finish(),
        }
    }

    /// `None` if a socket without TLS has another owner.
    pub fn into_split(self) -> Option<BoxedHalves> {
        Some(match self {
            Self::Plain(stream) => box_halves(Arc::into_inner(stream)?.into_split()),
            Self::Tls(tls) => tls.into_split(),
        })
    }
}
