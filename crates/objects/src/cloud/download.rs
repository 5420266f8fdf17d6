//! Reads an object. When an answer breaks off or stalls, the next request begins at its last byte.

use std::ops::Range;
use std::time::Duration;

use futures_util::StreamExt;
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectMeta, ObjectStore};

use super::failure::{failure, is_beyond_end};
use crate::backend::{Object, Version};
use crate::error::{ErrorKind, Failure};
use crate::progress::within;

/// Most memory that is reserved for bytes that have not arrived yet.
const MAX_RESERVED_BYTES: u64 = 64 << 20;

/// The read of one object.
pub(super) struct Download<'a> {
    pub(super) client: &'a dyn ObjectStore,
    pub(super) path: &'a Path,
    pub(super) idle_limit: Duration,
}

impl Download<'_> {
    /// Reads the object, or a range. All bytes are of one version. Each request must bring a byte, or the read fails.
    pub(super) async fn run(&self, range: Option<Range<u64>>) -> Result<Object, Failure> {
        let Some(mut answer) = self.request(range).await? else {
            return Ok(Object {
                bytes: Vec::new().into(),
                version: Version::default(),
                written_ms: 0,
            });
        };
        let (version, Range { start, end }) = (version_of(&answer.meta), answer.range.clone());
        let written_ms = answer.meta.last_modified.timestamp_millis();
        let mut bytes = Vec::with_capacity((end - start).min(MAX_RESERVED_BYTES) as usize);
        loop {
            let before = bytes.len();
            let received = self.receive(answer, &mut bytes).await;
            let rest = start + bytes.len() as u64..end;
            if rest.is_empty() {
                return Ok(Object {
                    bytes: bytes.into(),
                    version,
                    written_ms,
                });
            }
            if bytes.len() == before || version.tag.is_none() {
                received?;
                return Err(broken("the response is truncated"));
            }
            answer = (self.request(Some(rest)).await?)
                .filter(|next| version_of(&next.meta) == version)
                .ok_or_else(|| {
                    broken("the download was interrupted, and the object has changed since")
                })?;
        }
    }

    /// Waits for the head of an answer. `None` if the range begins behind the end of the object.
    async fn request(&self, range: Option<Range<u64>>) -> Result<Option<GetResult>, Failure> {
        let options = GetOptions {
            range: range.map(Into::into),
            ..GetOptions::default()
        };
        let answer = async {
            match self.client.get_opts(self.path, options).await {
                Err(error) if is_beyond_end(&error) => Ok(None),
                answer => answer.map(Some).map_err(|error| failure(&error)),
            }
        };
        within(self.idle_limit, answer).await
    }

    /// Appends the body of an answer, as far as it arrives.
    async fn receive(&self, answer: GetResult, bytes: &mut Vec<u8>) -> Result<(), Failure> {
        let mut body = answer.into_stream();
        while let Some(chunk) = within(self.idle_limit, async { Ok(body.next().await) }).await? {
            bytes.extend_from_slice(&chunk.map_err(|error| failure(&error))?);
        }
        Ok(())
    }
}

fn version_of(meta: &ObjectMeta) -> Version {
    Version {
        tag: meta.e_tag.clone(),
        generation: meta.version.clone(),
    }
}

fn broken(detail: &str) -> Failure {
    Failure::new(ErrorKind::Unavailable, detail)
}
