//! The interface that each kind of store implements.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::error::Failure;

/// The result of a request. Dropping it gives the request up; a write may still be made.
pub type Pending<T> = BoxFuture<'static, Result<T, Failure>>;

/// The state of an object, as the condition of a *replace*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The ETag. S3 and Azure compare it.
    pub tag: Option<String>,
    /// The generation. GCS compares it.
    pub generation: Option<String>,
}

impl Version {
    pub(crate) fn of_tag(tag: String) -> Self {
        Self {
            tag: Some(tag),
            generation: None,
        }
    }
}

/// An object, or a range of it.
#[derive(Clone, Debug)]
pub struct Object {
    /// The bytes. A range that exceeds the object has fewer than were asked for.
    pub bytes: Bytes,
    /// The version. Only a read of the whole object has a valid one.
    pub version: Version,
    /// The time of the write by the store's clock, in Unix ms.
    pub written_ms: i64,
}

/// An object in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The whole name, below the URL of the store.
    pub name: String,
    /// The size.
    pub size_bytes: u64,
    /// The time of the write by the store's clock, in Unix ms.
    pub written_ms: i64,
}

/// A kind of store. Names have parts that `/` separates. A folder is the beginning of names, without a last `/`.
///
/// Each request fails by itself when it makes no progress.
pub trait Backend: Debug + Send + Sync {
    /// The shortest time between two writes of one name that the store demands, as far as it is known.
    fn write_interval(&self) -> Duration {
        Duration::ZERO
    }

    /// Writes an object if it has the version `replaces`; without a version, if it does not exist.
    fn put(
        self: Arc<Self>,
        name: String,
        bytes: Bytes,
        replaces: Option<Version>,
    ) -> Pending<Version>;

    /// Reads an object, or a range that is not empty.
    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object>;

    /// Lists all objects below a folder, in any order.
    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>>;

    /// Lists the last parts of the folders directly below a folder, in any order.
    fn folders(self: Arc<Self>, folder: String) -> Pending<Vec<String>>;

    /// Deletes an object.
    fn delete(self: Arc<Self>, name: String) -> Pending<()>;
}
