//! The five operations, with counters and a limit of parallel requests.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::counters::{Counts, Operation};
use crate::error::{ErrorKind, Failure, StoreError};
use crate::limiter::{Limiter, MAX_PARALLEL};

type Result<T> = std::result::Result<T, StoreError>;

/// A store. Clones share the counters and the limit of parallel requests.
#[derive(Clone, Debug)]
pub struct Store {
    url: Arc<str>,
    backend: Arc<dyn Backend>,
    limiter: Arc<Limiter>,
    counts: Arc<Mutex<Counts>>,
}

impl Store {
    /// Largest number of requests that a store sends at a time. Further ones wait.
    pub const MAX_PARALLEL: usize = MAX_PARALLEL;

    /// A store with this URL in its messages.
    pub fn new(url: &str, backend: Arc<dyn Backend>) -> Self {
        Self {
            url: url.into(),
            backend,
            limiter: Arc::default(),
            counts: Arc::default(),
        }
    }

    /// The same store with a limit of its own, for requests that must not wait behind others.
    pub fn lane(&self) -> Self {
        Self {
            limiter: Arc::default(),
            ..self.clone()
        }
    }

    /// The URL of the store.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The URL of an object or folder.
    pub fn url_of(&self, name: &str) -> String {
        format!("{}/{name}", self.url)
    }

    /// Waits until an object that was just written may be written again. Returns whether the store needs such a pause.
    pub(crate) async fn until_rewritable(&self) -> bool {
        let interval = self.backend.write_interval();
        if !interval.is_zero() {
            tokio::time::sleep(interval).await;
        }
        !interval.is_zero()
    }

    /// The requests so far.
    pub fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Writes a new object.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`] if the name exists, or if another write of it is under way. The object may be that of this call,
    /// because a request is repeated when its answer is lost.
    pub async fn create(&self, name: &str, bytes: Bytes) -> Result<Version> {
        self.put(Operation::Create, name, bytes, None).await
    }

    /// Writes an object again, if it still has this version.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`] if it has another version or is gone. That may be the effect of this call.
    pub async fn replace(&self, name: &str, bytes: Bytes, version: Version) -> Result<Version> {
        self.put(Operation::Replace, name, bytes, Some(version))
            .await
    }

    async fn put(
        &self,
        operation: Operation,
        name: &str,
        bytes: Bytes,
        replaces: Option<Version>,
    ) -> Result<Version> {
        let size_bytes = bytes.len() as u64;
        let put = |backend: Arc<dyn Backend>| backend.put(name.to_owned(), bytes, replaces);
        let version = self.send(operation, name, put).await?;
        self.counts.lock().uploaded_bytes += size_bytes;
        Ok(version)
    }

    /// Reads a small object. `None` if it does not exist.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn read(&self, name: &str) -> Result<Option<Object>> {
        self.get(name, None).await
    }

    /// Reads a range that is not empty. `None` if the object does not exist.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Option<Object>> {
        self.get(name, Some(range)).await
    }

    async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Object>> {
        let get = |backend: Arc<dyn Backend>| backend.get(name.to_owned(), range);
        match self.send(Operation::Read, name, get).await {
            Ok(object) => {
                self.counts.lock().downloaded_bytes += object.bytes.len() as u64;
                Ok(Some(object))
            }
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists all objects below a folder, by name.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>> {
        let list = |backend: Arc<dyn Backend>| backend.list(folder.to_owned());
        let mut listed = self.send(Operation::List, folder, list).await?;
        listed.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    /// Lists the last parts of the folders directly below a folder, by name. The empty name is the top of the store.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>> {
        let list = |backend: Arc<dyn Backend>| backend.folders(folder.to_owned());
        let mut folders = self.send(Operation::List, folder, list).await?;
        folders.sort_unstable();
        Ok(folders)
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn delete(&self, name: &str) -> Result<()> {
        let delete = |backend: Arc<dyn Backend>| backend.delete(name.to_owned());
        match self.send(Operation::Delete, name, delete).await {
            Err(error) if error.kind != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn send<T>(
        &self,
        operation: Operation,
        name: &str,
        request: impl FnOnce(Arc<dyn Backend>) -> Pending<T>,
    ) -> Result<T> {
        let _turn = self.limiter.turn().await;
        let answer = request(self.backend.clone()).await;
        let kind = answer.as_ref().err().map(|failure| failure.kind);
        let has_failed = !matches!(kind, None | Some(ErrorKind::NotFound | ErrorKind::Conflict));
        if kind == Some(ErrorKind::SlowDown) {
            self.limiter.slow_down();
        } else if !has_failed {
            self.limiter.succeeded();
        }
        let counts = &mut self.counts.lock().operations[operation as usize];
        counts.requests += 1;
        counts.failed += u64::from(has_failed);
        answer.map_err(|Failure { kind, detail }| StoreError {
            operation,
            url: self.url_of(name),
            kind,
            detail,
        })
    }
}
