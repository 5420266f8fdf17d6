//! Starts brokers in the test's process. Only a test of a failing start calls `Broker` itself.
//!
//! The tests of `dlog-grpc` include this file by its path. As a crate, it would make the broker's unit tests wait for a second
//! build of the broker.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use dlog_broker::{Broker, BrokerConfig};
use dlog_env::Env;
use tempfile::TempDir;

/// A generous limit for anything that must happen.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A running broker with its folder.
pub struct Server {
    pub broker: Broker,
    pub dir: TempDir,
}

impl Server {
    /// Starts a broker whose `config` has the data in `dir`.
    pub async fn launch(env: Env, config: BrokerConfig, dir: TempDir) -> Self {
        let broker = launch_broker(env, config).await;
        Self { broker, dir }
    }

    pub fn address(&self) -> SocketAddr {
        self.broker.kafka_addrs()[0].1
    }
}

/// The default settings, with a free port and the data in `dir`.
pub fn default_config(dir: &Path) -> BrokerConfig {
    let mut config = BrokerConfig {
        data_dir: dir.join("data"),
        ..BrokerConfig::default()
    };
    config.listeners[0].bind = SocketAddr::from(([127, 0, 0, 1], 0));
    config
}

/// Starts a broker as soon as its ports are free.
pub async fn launch_broker(env: Env, config: BrokerConfig) -> Broker {
    until_free(&config).await;
    // The box keeps this large future out of the future of each test.
    Box::pin(Broker::start_in(env, config)).await.unwrap()
}

/// Waits until an earlier server has released its ports, which it does a little after it was dropped.
pub async fn until_free(config: &BrokerConfig) {
    let is_free = || {
        let mut listeners = config.listeners.iter().chain(&config.peer);
        listeners.all(|one| TcpListener::bind(one.bind).is_ok())
    };
    until("the ports of the earlier server to be free", is_free).await;
}

/// Waits until the condition holds.
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(TEST_TIMEOUT, waiting).await;
    assert!(waited.is_ok(), "waited for {what}");
}
