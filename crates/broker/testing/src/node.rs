//! A node without ports, connections and background threads.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_cluster::{Answer, Cluster, Command, Links, Registration};
use dlog_broker_node::config::BrokerConfig;
use dlog_broker_node::identity::Identity;
use dlog_broker_node::metrics::Metrics;
use dlog_broker_node::partitions::FlushedPartitions;
use dlog_broker_node::settings::Settings;
use dlog_broker_node::state::UpkeepWork;
use dlog_controller::elections::LostData;
use dlog_controller::{Controller, Start, Transport, VoterId};
use dlog_env::Env;
use dlog_metadata::record::{BrokerLife, ENCODING_VERSION};
use dlog_metadata::{MetadataImage, MetadataRecord};
use dlog_storage::{Journal, JournalOptions, LogEnv};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use uuid::Uuid;

use crate::apply;

const NODE: i32 = 1;

/// A cluster of one node sends nothing.
struct NoTransport;

impl Transport for NoTransport {
    fn call(
        &self,
        _: VoterId,
        _: String,
        _: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, std::io::Result<Bytes>> {
        Box::pin(async { Err(std::io::ErrorKind::NotConnected.into()) })
    }
}

/// A new cluster of one node, which serves.
async fn cluster(env: &Env, config: &BrokerConfig) -> Arc<Cluster> {
    let logs = env.for_logs(1);
    let identity = Identity {
        cluster_id: "cluster".to_owned(),
        node_id: NODE,
        directory_id: Uuid::from_u128(7),
    };
    let mut image = MetadataImage::default();
    let cluster_id = identity.cluster_id.clone();
    apply(&mut image, [MetadataRecord::ClusterId { cluster_id }]);
    let dir = config.data_dir.join(dlog_controller::FOLDER);
    dlog_controller::found_quorum(&logs, &dir, identity.voter(), "", &image, None).unwrap();
    let controller = Controller::start(dlog_controller::Settings {
        env: logs,
        dir,
        voter: identity.voter(),
        start: Start::Again,
        transport: Arc::new(NoTransport),
        random: env.random.clone(),
        entries_per_snapshot: dlog_controller::ENTRIES_PER_SNAPSHOT,
    });
    let controller = controller.await.unwrap();
    let settings = Settings::new(&controller.image(), NODE, config.settings.clone(), []);
    let links = Arc::new(Links::new(env.net.clone()));
    let relocations = Arc::default();
    let seeds = Vec::new();
    let registration = Registration {
        cluster_id: identity.cluster_id.clone(),
        node_id: NODE,
        directory_id: identity.directory_id,
        endpoints: Vec::new(),
        rack: None,
        reads: ENCODING_VERSION,
        after: -1,
        lost: LostData::Nothing,
        runs: None,
        replaces: None,
        stopped_cleanly: true,
        lost_besides_metadata: None,
    };
    let cluster = Cluster::new(
        controller,
        settings,
        identity,
        env,
        links,
        relocations,
        seeds,
    );
    let registered = cluster.submit(Command::Register(registration)).await;
    let Answer::Registered { epoch, .. } = registered.unwrap() else {
        panic!("a new node registers once");
    };
    let serves = Command::ChangeLife {
        node: NODE,
        epoch,
        life: BrokerLife::Active,
    };
    cluster.submit(serves).await.unwrap();
    cluster.serves.store(true, Ordering::Release);
    cluster
}

/// The state of a node that is the only member of a new cluster.
///
/// Pass `HostState::new` as `new`. This crate cannot name that type, because the tests of its crate compile their own copy of it.
pub async fn host<H, R>(
    config: BrokerConfig,
    new: impl FnOnce(
        Arc<Cluster>,
        BrokerConfig,
        LogEnv,
        Arc<Metrics>,
        Handle,
        mpsc::Sender<UpkeepWork>,
        (FlushedPartitions, Arc<Journal>),
    ) -> (H, R),
) -> H {
    let env = Env::real();
    let cluster = cluster(&env, &config).await;
    let logs = env.for_logs(1);
    let flushed =
        FlushedPartitions::open(&logs.disk, &config.data_dir, |_, _| true, || Ok(Vec::new()));
    let (journal, _) = Journal::open(&logs, &config.data_dir, JournalOptions::default()).unwrap();
    let metrics = Metrics::new((env.clock)(), |_| true);
    let (host, _) = new(
        cluster,
        config,
        logs,
        Arc::new(metrics),
        Handle::current(),
        mpsc::channel().0,
        (flushed.unwrap(), Arc::new(journal)),
    );
    host
}
