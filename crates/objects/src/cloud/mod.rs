//! S3, GCS and Azure, through the crate `object_store`.
//!
//! Requests run on threads of their own. Signing and encrypting 32 MiB takes long enough to delay clients.

mod client;
mod failure;

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt, PutMode, UpdateVersion};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use self::failure::{failure, is_beyond_end};
use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::error::{ErrorKind, Failure};
use crate::keys::Keys;
use crate::location::Location;
use crate::store::REQUEST_TIMEOUT;

/// Time after which the keys are read again.
const KEYS_INTERVAL: Duration = Duration::from_secs(1);

/// Largest number of threads for requests.
const MAX_THREADS: usize = 4;

/// Requests of clients come first where they compete for a processor.
const NICENESS: i32 = 5;

static THREADS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.min(MAX_THREADS))
        .thread_name("dlog-store")
        .on_thread_start(|| {
            // On Linux this is about the calling thread. Requests work without it, too.
            let _ = rustix::process::setpriority_process(None, NICENESS);
        })
        .enable_all()
        .build()
});

type Client = Arc<dyn ObjectStore>;

/// A bucket.
pub(crate) struct Cloud {
    location: Location,
    /// The client, its keys, and the time at which they were read.
    client: Mutex<Option<(Client, Keys, Instant)>>,
}

impl fmt::Debug for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.location.url())
    }
}

impl Cloud {
    pub(crate) fn new(location: Location) -> Self {
        Self {
            location,
            client: Mutex::default(),
        }
    }

    /// The client with the current keys. Waits for the disk.
    fn client(&self) -> Result<Client, Failure> {
        let mut known = self.client.lock();
        if let Some((client, _, read_at)) = &*known
            && read_at.elapsed() < KEYS_INTERVAL
        {
            return Ok(client.clone());
        }
        let keys = Keys::load(&self.location.options.credentials)?;
        let client = match known.take() {
            Some((client, before, _)) if before == keys => client,
            _ => client::build(&self.location, &keys)?,
        };
        *known = Some((client.clone(), keys, Instant::now()));
        Ok(client)
    }

    /// Runs a request on the threads for stores. It ends when the result is dropped.
    fn run<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
        self: Arc<Self>,
        name: &str,
        request: impl FnOnce(Client, Path) -> F + Send + 'static,
    ) -> Pending<T> {
        let unavailable = |detail: String| Failure::new(ErrorKind::Unavailable, detail);
        let path = Path::parse(format!("{}/{name}", self.location.prefix));
        async move {
            let path = path.map_err(|error| unavailable(error.to_string()))?;
            let threads = THREADS
                .as_ref()
                .map_err(|error| unavailable(format!("no thread can be started: {error}")))?;
            let mut task = JoinSet::new();
            task.spawn_on(
                async move { request(self.client()?, path).await },
                threads.handle(),
            );
            match task.join_next().await {
                Some(Ok(result)) => result,
                _ => Err(unavailable(
                    "the request could not be made: check the keys for stray characters".to_owned(),
                )),
            }
        }
        .boxed()
    }
}

impl Backend for Cloud {
    fn put(
        self: Arc<Self>,
        name: String,
        bytes: Bytes,
        replaces: Option<Version>,
    ) -> Pending<Version> {
        let mode = replaces.map_or(PutMode::Create, |version| {
            PutMode::Update(UpdateVersion {
                e_tag: version.tag,
                version: version.generation,
            })
        });
        self.run(&name, async move |client, path| {
            let written = client.put_opts(&path, bytes.into(), mode.into()).await;
            let written = written.map_err(|error| match failure(&error) {
                gone if gone.kind == ErrorKind::NotFound => Failure::conflict(),
                other => other,
            })?;
            Ok(Version {
                tag: written.e_tag,
                generation: written.version,
            })
        })
    }

    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        self.run(&name, async move |client, path| {
            let options = GetOptions {
                range: range.map(Into::into),
                ..GetOptions::default()
            };
            let found = match client.get_opts(&path, options).await {
                Err(error) if is_beyond_end(&error) => {
                    return Ok(Object {
                        bytes: Bytes::new(),
                        version: Version::default(),
                        written_ms: 0,
                    });
                }
                found => found.map_err(|error| failure(&error))?,
            };
            let meta = found.meta.clone();
            Ok(Object {
                bytes: found.bytes().await.map_err(|error| failure(&error))?,
                version: Version {
                    tag: meta.e_tag,
                    generation: meta.version,
                },
                written_ms: meta.last_modified.timestamp_millis(),
            })
        })
    }

    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>> {
        let prefix = self.location.prefix.clone();
        self.run(&folder, async move |client, path| {
            let (mut objects, mut listed) = (client.list(Some(&path)), Vec::new());
            let silent = |_| Failure::new(ErrorKind::Unavailable, "the store does not answer");
            while let Some(meta) = tokio::time::timeout(REQUEST_TIMEOUT, objects.next())
                .await
                .map_err(silent)?
            {
                let meta = meta.map_err(|error| failure(&error))?;
                let name = meta
                    .location
                    .as_ref()
                    .strip_prefix(&prefix)
                    .unwrap_or_default();
                listed.push(Listed {
                    name: name.trim_start_matches('/').to_owned(),
                    size_bytes: meta.size,
                    written_ms: meta.last_modified.timestamp_millis(),
                });
            }
            Ok(listed)
        })
    }

    fn folders(self: Arc<Self>, folder: String) -> Pending<Vec<String>> {
        self.run(&folder, async move |client, path| {
            let listed = client.list_with_delimiter(Some(&path)).await;
            let folders = listed.map_err(|error| failure(&error))?.common_prefixes;
            Ok(folders
                .iter()
                .filter_map(Path::filename)
                .map(str::to_owned)
                .collect())
        })
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.run(&name, async move |client, path| {
            client.delete(&path).await.map_err(|error| failure(&error))
        })
    }
}
