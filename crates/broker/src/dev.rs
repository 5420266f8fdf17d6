//! One node for development and tests. `dlog dev` and [`DevBroker`] share its settings.

use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_storage::FlushPolicy;
use dlog_storage::disk::{Disk, RealDisk, UnsyncedDisk};
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::broker::Broker;
use crate::preset::{Preset, PresetTopic};

/// The settings in which a node for development differs from other nodes.
pub const DEFAULTS: &[(&str, &str)] = &[
    ("log.flush", "os"),
    ("dlog.replicas.capped", "true"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.share.assignment.interval.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    // Share groups behave as in Kafka.
    ("dlog.share.auto.dead.letters.enable", "false"),
    ("dlog.share.isolation.level", "read_uncommitted"),
    ("dlog.share.retention.extension.ms", "0"),
    ("dlog.share.retry.backoff.ms", "0"),
    // The disks of laptops are often nearly full.
    ("dlog.disk.alert.percent", "100"),
    ("dlog.disk.throttle.percent", "100"),
    ("dlog.disk.reserve.bytes", "1048576"),
    ("dlog.degraded.auto", "false"),
];

/// Threads that serve the requests of a [`DevBroker`]. Many tests run side by side, each with its own broker.
const WORKER_THREADS: usize = 2;

/// Whether a node for development syncs its files. It does so only if its settings ask for flushes.
pub fn syncs(config: &BrokerConfig) -> bool {
    config.flush_policy() != FlushPolicy::Os
}

/// The disk of a node for development: see [`syncs`].
pub fn disk(config: &BrokerConfig) -> Arc<dyn Disk> {
    if syncs(config) {
        Arc::new(RealDisk)
    } else {
        Arc::new(UnsyncedDisk)
    }
}

/// A broker for a test, in the test's process: a free port, a temporary folder, and the [`DEFAULTS`].
///
/// It has its own threads, so the test needs no async runtime, and may block its own one. Dropping it stops the broker and removes
/// the folder.
#[derive(Debug)]
pub struct DevBroker {
    address: String,
    /// Dropping the sender stops the thread.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    folder: TempDir,
}

impl DevBroker {
    /// Starts a broker with these topics, each written as a [`PresetTopic`]: `orders:6`, `users:3:compact`. Clients can connect when
    /// this returns.
    ///
    /// # Errors
    /// When a topic is invalid, or the broker cannot start.
    pub fn start(topics: &[&str]) -> Result<Self> {
        Self::start_with(topics, &[])
    }

    /// As [`Self::start`], with settings by their names.
    ///
    /// # Errors
    /// As [`Self::start`]; also when a setting is invalid.
    #[expect(clippy::disallowed_methods, reason = "no simulation runs it")]
    pub fn start_with(topics: &[&str], settings: &[(&str, &str)]) -> Result<Self> {
        let preset = preset_of(topics)?;
        let folder = tempfile::Builder::new().prefix("dlog-test-").tempdir();
        let folder = folder.map_err(failure("create a directory in", &std::env::temp_dir()))?;
        let mut config = BrokerConfig {
            data_dir: folder.path().to_owned(),
            ..BrokerConfig::default()
        };
        config.listeners[0].bind.set_port(0);
        for (name, value) in DEFAULTS.iter().chain(settings) {
            config.set(name, value);
        }
        let ((report, started), (stop, stopped)) = (mpsc::channel(), oneshot::channel());
        let thread = std::thread::Builder::new().name("dlog-dev".to_owned());
        let thread = thread.spawn(move || {
            if let Err(error) = run(config, preset, &report, stopped) {
                drop(report.send(Err(error)));
            }
        });
        let not_started = failure("start a broker in", folder.path());
        let mut broker = Self {
            address: String::new(),
            running: Some((stop, thread.map_err(&not_started)?)),
            folder,
        };
        broker.address = started
            .recv()
            .map_err(io::Error::other)
            .map_err(not_started)??;
        Ok(broker)
    }

    /// The value for `bootstrap.servers`: `127.0.0.1:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The temporary data folder.
    pub fn data_dir(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for DevBroker {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // The thread has printed its panic, if it had one.
            drop(thread.join());
        }
    }
}

fn preset_of(topics: &[&str]) -> Result<Preset> {
    let parse = |text: &&str| {
        text.parse::<PresetTopic>()
            .map_err(|error| BrokerError::Config {
                name: "topic",
                reason: error.to_string(),
            })
    };
    Ok(Preset {
        topics: topics.iter().map(parse).collect::<Result<_>>()?,
        ..Preset::default()
    })
}

fn failure(operation: &'static str, path: &Path) -> impl Fn(io::Error) -> BrokerError + use<> {
    let path = path.to_owned();
    move |source| BrokerError::Io {
        operation,
        path: path.clone(),
        source,
    }
}

/// Starts the broker, reports its address, and serves until the sender of `stopped` is dropped.
fn run(
    config: BrokerConfig,
    preset: Preset,
    report: &mpsc::Sender<Result<String>>,
    stopped: oneshot::Receiver<()>,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .thread_name("dlog-worker")
        .enable_all()
        .build()
        .map_err(failure("start threads for", &config.data_dir))?;
    runtime.block_on(async {
        let broker = Broker::start_with_preset(disk(&config), config, preset, |_, _| ()).await?;
        // The broker has the one listener of the default settings.
        drop(report.send(Ok(broker.kafka_addrs()[0].1.to_string())));
        _ = stopped.await;
        broker.shutdown().await
    })
}
