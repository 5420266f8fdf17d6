//! S3, GCS and Azure, through the crate `object_store`.
//!
//! Requests run on threads of their own. Signing and encrypting 32 MiB takes long enough to delay clients.
//!
//! An object counts as missing only after `NoSuchKey` or `BlobNotFound`; any other 404 is an error. An interrupted download
//! resumes at its last byte, whereas an upload starts again.

mod address;
mod client;
mod download;
mod failure;
#[cfg(test)]
mod tests;
mod transport;

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, UpdateVersion};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(crate) use self::address::endpoint_in_use;
use self::download::Download;
use self::failure::{delete_failure, failure, is_bad_request, write_failure};
use self::transport::Upload;
use crate::backend::{Backend, Listed, Object, Pending, Version};
use crate::error::{ErrorKind, Failure};
use crate::keys::Keys;
use crate::location::{Location, Provider};
use crate::progress::{IDLE_LIMIT, Progress, drain_time, listing, within};

/// Time after which the keys are read again.
const KEYS_INTERVAL: Duration = Duration::from_secs(1);

/// GCS and R2 take one write of a name in this time.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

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
            // Requests work without it, too.
            let _ = dlog_disk::system::lower_thread_priority(NICENESS);
        })
        .enable_all()
        .build()
});

type Client = Arc<dyn ObjectStore>;

/// A bucket.
pub(crate) struct Cloud {
    location: Location,
    idle_limit: Duration,
    access: Mutex<Option<Access>>,
    /// Whether uploads to S3 have a checksum header. A bucket with Object Lock needs it, and some other stores refuse it.
    sends_checksums: AtomicBool,
    /// Whether the store needs [`WRITE_INTERVAL`]. Any endpoint of S3 may lead to R2 or GCS, so a refused rate also sets this.
    limits_writes: AtomicBool,
}

/// The keys, and all that depends on them.
struct Access {
    keys: Keys,
    read_at: Instant,
    endpoint: String,
    /// The clients without and with checksums. Each is built at its first use.
    clients: [Option<Client>; 2],
}

impl fmt::Debug for Cloud {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.location.url())
    }
}

impl Cloud {
    pub(crate) fn new(location: Location) -> Self {
        Self {
            limits_writes: AtomicBool::new(location.provider == Provider::Gcs),
            location,
            idle_limit: IDLE_LIMIT,
            access: Mutex::default(),
            sends_checksums: AtomicBool::new(true),
        }
    }

    /// The client with the current keys. Waits for the disk.
    fn client(&self) -> Result<Client, Failure> {
        self.client_with(self.sends_checksums.load(Ordering::Relaxed))
    }

    fn client_with(&self, sends_checksums: bool) -> Result<Client, Failure> {
        let mut known = self.access.lock();
        let access = match &mut *known {
            Some(access) if access.read_at.elapsed() < KEYS_INTERVAL => access,
            known => {
                let keys = Keys::load(&self.location)?;
                let before = known.take().filter(|before| before.keys == keys);
                known.insert(Access {
                    endpoint: endpoint_in_use(&self.location, &keys)?,
                    keys,
                    read_at: Instant::now(),
                    clients: before.map(|before| before.clients).unwrap_or_default(),
                })
            }
        };
        match &mut access.clients[usize::from(sends_checksums)] {
            Some(client) => Ok(client.clone()),
            missing => {
                let client = client::build(&self.location, &access.keys, sends_checksums)?;
                Ok(missing.insert(client).clone())
            }
        }
    }

    /// Names the endpoint in a failure whose cause may be a wrong one.
    fn with_endpoint(&self, mut failure: Failure) -> Failure {
        use ErrorKind::{Certificate, Denied, NoBucket, Unavailable};
        if matches!(failure.kind, Certificate | Denied | NoBucket | Unavailable)
            && let Some(access) = &*self.access.lock()
        {
            failure.detail = format!("{} (endpoint {})", failure.detail, access.endpoint);
        }
        failure
    }

    /// Uploads an object. If S3 refuses the form of the request, this tries the other form, and keeps the one that works.
    async fn upload(&self, path: &Path, bytes: Bytes, mode: PutMode) -> Result<Version, Failure> {
        let is_replace = matches!(mode, PutMode::Update(_));
        let send = async |sends_checksums| {
            let client = self.client_with(sends_checksums)?;
            let (mut options, progress) = (PutOptions::from(mode.clone()), Progress::default());
            options.extensions.insert(Upload {
                bytes: bytes.clone(),
                progress: progress.clone(),
            });
            let sent = client.put_opts(path, bytes.clone().into(), options);
            let limit = self.idle_limit + drain_time(bytes.len());
            progress.watch(limit, sent.map(Ok)).await
        };
        let sends_checksums = self.sends_checksums.load(Ordering::Relaxed);
        let mut answer = send(sends_checksums).await?;
        if self.location.provider == Provider::S3 && answer.as_ref().is_err_and(is_bad_request) {
            let other = send(!sends_checksums).await?;
            if other.is_ok() {
                self.sends_checksums
                    .store(!sends_checksums, Ordering::Relaxed);
            }
            if !other.as_ref().is_err_and(is_bad_request) {
                answer = other;
            }
        }
        let written = answer.map_err(|error| write_failure(&error, is_replace))?;
        Ok(Version {
            tag: written.e_tag,
            generation: written.version,
        })
    }

    /// Runs a request on the threads for stores. It ends when the result is dropped.
    fn run<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
        self: Arc<Self>,
        name: &str,
        request: impl FnOnce(Arc<Self>, Path) -> F + Send + 'static,
    ) -> Pending<T> {
        let unavailable = |detail: String| Failure::new(ErrorKind::Unavailable, detail);
        let path = Path::parse(format!("{}/{name}", self.location.prefix));
        async move {
            let path = path.map_err(|error| unavailable(error.to_string()))?;
            let threads = THREADS
                .as_ref()
                .map_err(|error| unavailable(format!("no thread can be started: {error}")))?;
            let (mut task, (has_keys, until_keys)) = (JoinSet::new(), oneshot::channel::<()>());
            task.spawn_on(
                async move {
                    self.client()?;
                    drop(has_keys);
                    let answer = request(self.clone(), path).await;
                    if matches!(&answer, Err(failure) if failure.kind == ErrorKind::SlowDown) {
                        self.limits_writes.store(true, Ordering::Relaxed);
                    }
                    answer.map_err(|failure| self.with_endpoint(failure))
                },
                threads.handle(),
            );
            // A disk that hangs blocks the threads for stores, together with their timers.
            if timeout(IDLE_LIMIT, until_keys).await.is_err() {
                let detail = format!(
                    "the keys were not read within {} s: check the disk that holds the credentials file",
                    IDLE_LIMIT.as_secs()
                );
                return Err(Failure::new(ErrorKind::NoKeys, detail));
            }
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
    fn write_interval(&self) -> Duration {
        match self.limits_writes.load(Ordering::Relaxed) {
            true => WRITE_INTERVAL,
            false => Duration::ZERO,
        }
    }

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
        self.run(&name, async move |cloud, path| {
            cloud.upload(&path, bytes, mode).await
        })
    }

    fn get(self: Arc<Self>, name: String, range: Option<Range<u64>>) -> Pending<Object> {
        self.run(&name, async move |cloud, path| {
            let client = cloud.client()?;
            let download = Download {
                client: &*client,
                path: &path,
                idle_limit: cloud.idle_limit,
            };
            download.run(range).await
        })
    }

    fn list(self: Arc<Self>, folder: String) -> Pending<Vec<Listed>> {
        self.run(&folder, async move |cloud, path| {
            let (mut objects, mut listed) = (cloud.client()?.list(Some(&path)), Vec::new());
            while let Some(meta) = listing(cloud.idle_limit, objects.next()).await? {
                let meta = meta.map_err(|error| failure(&error))?;
                let name = meta
                    .location
                    .as_ref()
                    .strip_prefix(&cloud.location.prefix)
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
        self.run(&folder, async move |cloud, path| {
            let client = cloud.client()?;
            let listed = client.list_with_delimiter(Some(&path));
            // This takes a request for each thousand folders.
            let listed = listing(cloud.idle_limit, listed).await?;
            let folders = listed.map_err(|error| failure(&error))?.common_prefixes;
            Ok(folders
                .iter()
                .filter_map(Path::filename)
                .map(str::to_owned)
                .collect())
        })
    }

    fn delete(self: Arc<Self>, name: String) -> Pending<()> {
        self.run(&name, async move |cloud, path| {
            let client = cloud.client()?;
            let deleted = within(cloud.idle_limit, client.delete(&path).map(Ok)).await?;
            deleted.map_err(|error| delete_failure(&error))
        })
    }
}
