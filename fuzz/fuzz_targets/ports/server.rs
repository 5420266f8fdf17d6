//! A secured server in this process, on free ports of the loopback address.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use dlog_broker::Broker;
use dlog_broker::cluster::PEER_LISTENER;
use dlog_broker::config::{BrokerConfig, ListenerConfig};
use dlog_client::{Client, ClientConfig};
use dlog_console::{ConsoleState, Health};
use dlog_env::Random;
use dlog_fuzz::provider::{AUDIENCE, ISSUER, PROVIDER};
use dlog_security::sasl::Mechanism;
use tokio::runtime::Runtime;

use crate::authority::Authority;
use crate::client::TlsClients;
use crate::config::PortAddress;
use crate::{grpc, http};

const FREE_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A server that runs until the process ends.
pub struct Server {
    /// `SASL_PLAINTEXT`, `SASL_SSL`, the peer port, HTTP, HTTP with TLS, gRPC, and gRPC with TLS.
    pub ports: Vec<PortAddress>,
    /// The name of a topic, the cluster id, and the administrator's password.
    pub secrets: [String; 3],
    pub clients: TlsClients,
}

impl Server {
    pub fn start() -> Result<Self> {
        // libFuzzer ends the process without destructors, so the folder stays.
        let dir = tempfile::TempDir::with_prefix("dlog-fuzz-")?.keep();
        let runtime = Box::leak(Box::new(Runtime::new()?));
        runtime.block_on(Self::start_in(&dir))
    }

    async fn start_in(dir: &Path) -> Result<Self> {
        let random = || Random::System.uuid().simple().to_string();
        let (topic, password) = (random(), random());
        let authority = write_files(dir, &password)?;
        let console = ConsoleState::with_logins();
        let starting = Broker::start_watched(config(dir), |metrics, _| {
            console.set_metrics(metrics.registry(), metrics.details());
        });
        let broker = Box::leak(Box::new(starting.await?));
        http::show(&console, broker.state());
        console.set_health(Health::Ready);

        let (net, address) = broker.inside().context("no connection as a node")?.clone();
        let own = Some((broker.state().node_id(), address.clone()));
        let node = Client::connect(ClientConfig {
            net,
            own,
            ..ClientConfig::new(address)
        })
        .await?;
        node.create_topic(&topic, 1, 1, &[]).await?;
        let cluster_id = broker
            .state()
            .image()
            .cluster_id()
            .context("no cluster id")?
            .to_owned();
        Ok(Self {
            ports: open_ports(broker, &console).await?,
            secrets: [topic, cluster_id, password],
            clients: TlsClients::new(&authority)?,
        })
    }
}

fn write_files(dir: &Path, password: &str) -> Result<Authority> {
    let authority = Authority::create(dir)?;
    let names = ["node.dlog.internal".to_owned(), FREE_PORT.ip().to_string()];
    let issued = authority.issue("node", &names)?;
    fs::write(dir.join("tls.crt"), issued.certificate)?;
    fs::write(dir.join("tls.key"), issued.key)?;
    // The recorded logins name this user, with another password.
    fs::write(dir.join("admin"), format!("alice:{password}"))?;
    fs::write(dir.join("keys.json"), PROVIDER.key_file())?;
    Ok(authority)
}

fn config(dir: &Path) -> BrokerConfig {
    let listener = |name: &str| ListenerConfig {
        name: name.to_owned(),
        bind: FREE_PORT,
        advertised_host: None,
        advertised_port: None,
    };
    let mut config = BrokerConfig {
        data_dir: dir.join("data"),
        listeners: vec![listener("SASL_PLAINTEXT"), listener("SASL_SSL")],
        peer: Some(listener(PEER_LISTENER)),
        ..BrokerConfig::default()
    };
    let dir = dir.display();
    config.set("tls.dir", &dir);
    config.set("peer.security", "tls");
    config.set("ssl.client.auth", "requested");
    config.set("super.users", "User:alice");
    config.set("dlog.admin.file", format!("{dir}/admin"));
    config.set("connection.failed.authentication.delay.ms", 0);
    config.set(
        "sasl.enabled.mechanisms",
        Mechanism::ALL.map(Mechanism::name).join(","),
    );
    config.set(
        "sasl.oauthbearer.jwks.endpoint.url",
        format!("file://{dir}/keys.json"),
    );
    config.set("sasl.oauthbearer.expected.issuer", ISSUER);
    config.set("sasl.oauthbearer.expected.audience", AUDIENCE);
    config
}

/// Opens the HTTP and gRPC ports. Returns all ports.
async fn open_ports(broker: &Broker, console: &Arc<ConsoleState>) -> Result<Vec<PortAddress>> {
    let port = |address, has_tls| PortAddress {
        address,
        has_tls,
        may_use_other_port: false,
    };
    let mut ports = vec![
        port(broker.kafka_addrs()[0].1, false),
        port(broker.kafka_addrs()[1].1, true),
        port(broker.peer_addr().context("no peer port")?, true),
    ];
    for has_tls in [false, true] {
        let bound = http::bind(Some(port(FREE_PORT, has_tls))).await?;
        let limits = http::limits(&broker.state().config.settings);
        let server = http::serve(bound, console, broker.tls(), limits).context("no HTTP port")?;
        ports.push(port(server.address(), has_tls));
        std::mem::forget(server);
    }
    for has_tls in [false, true] {
        let bound = grpc::bind(Some(port(FREE_PORT, has_tls))).await?;
        let server = grpc::serve(bound, broker).await.context("no gRPC port")?;
        ports.push(port(server.address(), has_tls));
        std::mem::forget(server);
    }
    Ok(ports)
}
