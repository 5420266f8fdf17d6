//! A cluster of servers in this process, each on a loopback address of its own.

use std::net::SocketAddr;
use std::sync::Arc;

use dlog_broker::cluster::PEER_LISTENER;
use dlog_broker::{BrokerConfig, ListenerConfig};
use dlog_env::Env;
use dlog_launch::addresses::Hosts;
use dlog_metadata::MetadataImage;
use dlog_replication::ReplicaRole;
use dlog_storage::Log;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};

use super::{Client, Server, text, topic_name, until};

/// Nodes that find each other by the same list.
pub struct Nodes {
    /// By position; `None` is down.
    pub nodes: Vec<Option<Server>>,
    hosts: Hosts,
    /// Number of nodes on the list.
    listed: usize,
    /// Settings of all nodes, besides the usual ones of tests.
    settings: &'static [(&'static str, &'static str)],
}

/// `DLOG_LOG=info cargo test … -- --nocapture` shows what the nodes log.
fn log_if_asked() {
    if let Ok(what) = std::env::var("DLOG_LOG") {
        let logging = tracing_subscriber::fmt().with_env_filter(what);
        // Another test of this program may have begun it.
        let _ = logging.try_init();
    }
}

/// The address of the node at this position.
pub fn rack(at: usize) -> String {
    format!("rack-{at}")
}

impl Nodes {
    /// Starts this number of nodes at the same time, with empty folders, and waits until all of them serve.
    pub async fn start(count: usize) -> Self {
        log_if_asked();
        let mut nodes = Self {
            nodes: Vec::new(),
            hosts: Hosts::reserve().unwrap(),
            listed: count,
            settings: &[],
        };
        let starting = (0..count).map(|at| {
            let dir = tempfile::tempdir().unwrap();
            let config = nodes.config(at, dir.path());
            async move { Some(Server::launch(Env::real(), config, dir).await) }
        });
        nodes.nodes = futures_util::future::join_all(starting).await;
        nodes.until_all_serve().await;
        nodes
    }

    /// Starts a single node in another environment than this machine. Others may join it.
    pub async fn start_in(env: Env) -> Self {
        Self::start_with(env, &[]).await
    }

    /// As `start_in`, with settings for this node and for those that join it.
    pub async fn start_with(env: Env, settings: &'static [(&'static str, &'static str)]) -> Self {
        log_if_asked();
        let mut nodes = Self {
            nodes: Vec::new(),
            hosts: Hosts::reserve().unwrap(),
            listed: 1,
            settings,
        };
        nodes.grow_in(env).await;
        nodes
    }

    async fn until_all_serve(&self) {
        let all_serve = |image: &MetadataImage| {
            let serving = image
                .brokers()
                .filter(|broker| image.is_active(broker.node_id));
            serving.count() == self.nodes.len()
        };
        self.until_metadata("all nodes to serve", all_serve).await;
        // Until three vote, the first one decides alone, and must not end.
        let decided_by = |node: &Server| node.broker.state().cluster.controller.voters().len();
        until("three nodes to vote", || {
            let mut running = self.nodes.iter().flatten();
            self.nodes.len() < 3 || running.all(|node| decided_by(node) >= 3)
        })
        .await;
    }

    /// Starts one more, which joins those on the list.
    pub async fn grow(&mut self) {
        self.grow_in(Env::real()).await;
    }

    /// As `grow`, on another disk for example.
    pub async fn grow_in(&mut self, env: Env) {
        let dir = tempfile::tempdir().unwrap();
        let config = self.config(self.nodes.len(), dir.path());
        let server = Server::launch(env, config, dir).await;
        self.nodes.push(Some(server));
        self.until_all_serve().await;
    }

    /// The configuration of the node at this position.
    pub fn config(&self, at: usize, dir: &std::path::Path) -> BrokerConfig {
        let listener = |name: &str, port| ListenerConfig {
            name: name.to_owned(),
            bind: SocketAddr::from((self.hosts.address(at), port)),
            advertised_host: None,
            advertised_port: None,
        };
        let mut config = super::config(dir);
        // A node that the machine does not let run for a while is not to lose what it leads. Killed ones are noticed at once.
        config.set("broker.session.timeout.ms", 20_000);
        // It would clean what a test is about to.
        config.set("log.cleaner.enable", "false");
        config.listeners = vec![listener("PLAINTEXT", 9092)];
        config.set("broker.rack", rack(at));
        config.peer = Some(listener(PEER_LISTENER, 9093));
        config.join = (0..self.listed)
            .map(|listed| format!("{}:9093", self.hosts.address(listed)))
            .collect();
        for (name, value) in self.settings {
            config.set(name, value);
        }
        config
    }

    /// The running node at this position.
    pub fn node(&self, at: usize) -> &Server {
        self.nodes[at].as_ref().expect("it runs")
    }

    /// The position of the running node with this id.
    pub fn position(&self, node_id: i32) -> usize {
        let has_id = |server: &Option<Server>| {
            server
                .as_ref()
                .is_some_and(|server| server.broker.state().node_id() == node_id)
        };
        self.nodes.iter().position(has_id).expect("it runs")
    }

    /// The id of the running node at this position.
    pub fn id(&self, at: usize) -> i32 {
        self.node(at).broker.state().node_id()
    }

    /// Creates a topic with one partition on the nodes at these positions. Waits until all have their roles in it.
    pub async fn create_on(&self, name: &str, replicas: &[usize], configs: &[(&str, &str)]) {
        let ids = replicas.iter().map(|at| BrokerId(self.id(*at)));
        let assignment = CreatableReplicaAssignment::default().with_broker_ids(ids.collect());
        let configs = configs.iter().map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![assignment])
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let request = request.with_timeout_ms(30_000);
        let response = self.client(replicas[0]).await.call(7, &request).await;
        assert_eq!(response.topics[0].error_code, 0);
        self.until_metadata("the topic", |image| image.topic(name).is_some())
            .await;
        let has_role = |at: &usize| {
            let partition = self.node(*at).broker.state().partitions.partition(name, 0);
            partition.is_some_and(|it| it.standing().part != ReplicaRole::Wait)
        };
        until("the roles", || replicas.iter().all(has_role)).await;
    }

    /// The log of the first partition of a topic, on the node at this position.
    pub fn log(&self, at: usize, topic: &str) -> Option<Arc<Log>> {
        let partitions = &self.node(at).broker.state().partitions;
        partitions.partition(topic, 0)?.log().ok().cloned()
    }

    /// Whether the node at this position leads the first partition of a topic.
    pub fn leads(&self, at: usize, topic: &str) -> bool {
        let partitions = &self.node(at).broker.state().partitions;
        partitions.partition(topic, 0).is_some_and(|it| it.leads())
    }

    pub async fn client(&self, at: usize) -> Client {
        Client::connect(SocketAddr::from((self.hosts.address(at), 9092))).await
    }

    /// Waits until the metadata of all running nodes fulfil a condition.
    pub async fn until_metadata(&self, what: &str, condition: impl Fn(&MetadataImage) -> bool) {
        let running = || self.nodes.iter().flatten();
        until(what, || {
            running().all(|node| condition(&node.broker.state().image()))
        })
        .await;
    }

    /// Ends a node without notifying the others.
    pub fn kill(&mut self, at: usize) -> tempfile::TempDir {
        let Server { broker, dir } = self.nodes[at].take().expect("it runs");
        drop(broker);
        dir
    }

    /// Starts a node again on its data folder.
    pub async fn revive(&mut self, at: usize, dir: tempfile::TempDir) {
        self.revive_in(Env::real(), at, dir).await;
    }

    /// As `revive`, on another disk for example.
    pub async fn revive_in(&mut self, env: Env, at: usize, dir: tempfile::TempDir) {
        let config = self.config(at, dir.path());
        let server = Server::launch(env, config, dir).await;
        self.nodes[at] = Some(server);
    }
}
