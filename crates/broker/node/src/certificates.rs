//! The certificates of this node: for its clients, and for the other nodes.
//!
//! *New files are taken only as a whole: key, certificate and authorities must fit, and nothing may have expired. Otherwise the old
//! ones stay in use.* So files can be replaced one after the other. The other nodes must fit, too: see `rotation`, and
//! `PortTls::take_new` for the one exception.

mod rotation;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dlog_env::task::{BoxFuture, run_blocking};
use dlog_env::tls::{
    CertificateError, Certificates, ClientAuth, PlaintextPeers, TlsClient, TlsServer, TlsVersions,
};
use dlog_env::{Env, Net};
use dlog_metadata::configs::broker::{BrokerValues, ServerValues};
use dlog_storage::Threads;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::config::{BrokerConfig, MIGRATE, Protocol, TLS_SCHEME};
use crate::error::{BrokerError, Result};
use crate::metrics::Metrics;
use rotation::{Objection, Trial};

/// Time between two comparisons of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The certificates in use, and the ports that use them.
pub struct NodeTls {
    ports: Vec<PortTls>,
    /// Set when this node has entered its cluster.
    other_nodes: OnceLock<OtherNodes>,
    /// Ends the wait for the next comparison of the files.
    check_now: Notify,
}

/// Lists the ids and peer addresses of the other nodes.
type OtherNodes = Box<dyn Fn() -> Vec<(i32, String)> + Send + Sync>;

/// Reads the files of a folder.
type Read = fn(&Path) -> Result<Certificates, CertificateError>;

/// The reason why changed files are not used.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(transparent)]
    Files(#[from] CertificateError),
    #[error(transparent)]
    OtherNode(Objection),
}

/// The certificates of one kind of port.
struct PortTls {
    /// The label in metrics.
    name: &'static str,
    server: TlsServer,
    /// For listeners that ask clients for their certificates.
    with_client_auth: Option<TlsServer>,
    /// The same for the gRPC and HTTP ports. They never require a certificate, because probes of the health have none.
    with_optional_auth: Option<TlsServer>,
    /// Connects to other nodes, with the name that the certificate of each node has.
    client: Option<(TlsClient, String)>,
    /// The listeners with TLS, each with the host that its clients connect to.
    hosts: Vec<(String, String)>,
    current: Mutex<Current>,
}

struct Current {
    certificates: Certificates,
    /// The reason why the newest files are not in use.
    refused: Option<String>,
    /// Whether the certificate had expired at the last check.
    has_expired: bool,
}

impl Current {
    /// Logs once that the certificate has expired.
    fn warn_of_expiry(&mut self, port: &str, now_ms: i64) {
        let has_expired = self.certificates.expires_ms < now_ms;
        if has_expired && !self.has_expired {
            tracing::error!(event = "certificate_expired", port, dir = %self.certificates.dir.display(), "the certificate has expired: replace its files, which the server reloads without a restart");
        }
        self.has_expired = has_expired;
    }
}

/// The label of the port for clients.
const CLIENTS: &str = "clients";
/// The label of the peer port.
const PEERS: &str = "peers";

impl NodeTls {
    /// Reads the certificates that the ports of a configuration need.
    ///
    /// # Errors
    /// When they are missing, or cannot be used. An expired certificate is only logged.
    pub fn open(config: &BrokerConfig, now_ms: i64) -> Result<Self> {
        // Files that started an earlier release start this one. The first comparison of the files logs their fault.
        let unrepaired = || Self::ports(config, Certificates::read_unrepaired);
        let ports = Self::ports(config, Certificates::read);
        let ports = ports.or_else(|error| unrepaired().map_err(|_| error))?;
        for port in &ports {
            let mut current = port.current.lock();
            warn_of_names(&port.hosts, &current.certificates);
            port.warn_of_chain(&current.certificates);
            current.warn_of_expiry(port.name, now_ms);
        }
        Ok(Self {
            ports,
            other_nodes: OnceLock::new(),
            check_now: Notify::new(),
        })
    }

    fn ports(config: &BrokerConfig, read: Read) -> Result<Vec<PortTls>> {
        let given = BrokerValues::given(&config.settings);
        let (values, other_port) = (given.security, other_port(&given.server));
        let versions = TlsVersions::named(&values.ssl_enabled_protocols);
        let missing = |name, port: &str| BrokerError::Config {
            name,
            reason: format!(
                "{port} needs a certificate: specify the directory that contains tls.crt, tls.key and ca.crt, which `dlog cluster \
                 secure` can create"
            ),
        };
        let mut ports = Vec::new();
        let has_tls =
            |name: &str| Protocol::of_listener(name, &config.settings).is_ok_and(Protocol::has_tls);
        let listener = config.listeners.iter().find(|one| has_tls(&one.name));
        let port = match listener {
            Some(listener) => Some(format!("the listener {}", listener.name)),
            None => other_port.clone(),
        };
        if let Some(port) = port {
            let dir = values.tls_dir.as_ref();
            let dir = dir.ok_or_else(|| missing("tls.dir", &port))?;
            let certificates = read(Path::new(dir))?;
            let asking = |asked| TlsServer::with_versions(&certificates, asked, versions);
            let server = asking(ClientAuth::None)?;
            let client_auth = match &*values.ssl_client_auth {
                "required" => Some(ClientAuth::Required),
                "requested" => Some(ClientAuth::Requested),
                _ => None,
            };
            let optional = (client_auth.is_some() && other_port.is_some())
                .then(|| asking(ClientAuth::Requested));
            let client_auth =
                client_auth.filter(|_| config.has_listener(|one| one == Protocol::Ssl));
            let with_client_auth = client_auth.map(asking).transpose()?;
            ports.push(PortTls {
                with_client_auth,
                with_optional_auth: optional.transpose()?,
                hosts: advertised_hosts(config),
                ..PortTls::new(CLIENTS, server, None, certificates)
            });
        }
        if config.has_peer_tls() {
            let dir = values.peer_tls_dir.or(values.tls_dir);
            let dir = dir.ok_or_else(|| missing("tls.dir", "the peer port"))?;
            let (certificates, name) = (read(Path::new(&dir))?, values.peer_tls_name);
            certificates.check_for_nodes(&name)?;
            let plaintext = PlaintextPeers::new(values.peer_security == MIGRATE);
            let client = TlsClient::of_node(&certificates, &name, versions, plaintext)?;
            let of_nodes = ClientAuth::Named(name.clone());
            let server = TlsServer::with_versions(&certificates, of_nodes, versions)?;
            let client = Some((client, name));
            ports.push(PortTls::new(PEERS, server, client, certificates));
        }
        Ok(ports)
    }

    fn port(&self, name: &str) -> Option<&PortTls> {
        self.ports.iter().find(|port| port.name == name)
    }

    /// The TLS of the gRPC and HTTP ports.
    pub fn for_clients(&self) -> Option<TlsServer> {
        let port = self.port(CLIENTS)?;
        Some(
            port.with_optional_auth
                .as_ref()
                .unwrap_or(&port.server)
                .clone(),
        )
    }

    /// The TLS of the listeners with a protocol. As in Kafka, `ssl.client.auth` counts for SSL alone.
    pub fn for_listener(&self, protocol: Protocol) -> Option<TlsServer> {
        let port = self.port(CLIENTS).filter(|_| protocol.has_tls())?;
        let asking = port.with_client_auth.as_ref();
        let asking = asking.filter(|_| protocol == Protocol::Ssl);
        Some(asking.unwrap_or(&port.server).clone())
    }

    /// The TLS of the peer port.
    pub fn for_peers(&self) -> Option<TlsServer> {
        self.port(PEERS).map(|port| port.server.clone())
    }

    /// The nodes that may connect without TLS; `None` if the peer port has no TLS.
    pub fn plaintext_peers(&self) -> Option<&PlaintextPeers> {
        let client = self.port(PEERS)?.client.as_ref();
        client.map(|(client, _)| client.plaintext())
    }

    /// Applies a changed `peer.security`.
    pub fn change_peer_security(&self, security: &str) {
        if let Some(plaintext) = self.plaintext_peers() {
            plaintext.allow(security == MIGRATE);
        }
    }

    /// The network through which this node reaches others.
    pub fn network(&self, net: Net) -> Net {
        let client = self.port(PEERS).and_then(|port| port.client.as_ref());
        client.map_or(net, |(client, _)| Net::Tls(client.clone()))
    }

    /// Names the other nodes, which must accept new certificates of the peer port.
    pub fn set_other_nodes(&self, list: OtherNodes) {
        // A node enters its cluster once.
        let _ = self.other_nodes.set(list);
    }

    /// Makes [`NodeTls::watch`] compare the files now.
    pub fn check_now(&self) {
        self.check_now.notify_one();
    }

    /// Takes files that have changed.
    async fn reload(&self, metrics: &Metrics, threads: &Threads, now_ms: i64) {
        let others = self.other_nodes.get().map(|list| list());
        let others = others.unwrap_or_default();
        let mut ports = self.ports.iter().rev().peekable();
        // The peer port is first. Ports with the same folder get the same files, also if those change meanwhile.
        while let Some(first) = ports.next() {
            let dir = first.dir();
            let second = ports.next_if(|port| port.dir() == dir);
            // Only a runtime that shuts down drops blocking work.
            let Ok(read) = run_blocking(threads, move || Certificates::read(&dir)).await else {
                return;
            };
            let mut objected = None;
            for port in [first].into_iter().chain(second) {
                let current = port.current.lock().certificates.clone();
                let refusal = match (&read, objected) {
                    (Err(error), _) => Some(error.to_string()),
                    (Ok(new), _) if *new == current => None,
                    // An objection of another node also holds for clients.
                    (Ok(_), Some(objection)) => Some(Objection::to_string(&objection)),
                    (Ok(new), None) => {
                        let taken = port.take_new(&current, new.clone(), &others, now_ms).await;
                        if let Err(Refusal::OtherNode(objection)) = taken {
                            objected = Some(objection);
                        }
                        taken.err().map(|refusal| refusal.to_string())
                    }
                };
                port.report(refusal, metrics, now_ms);
            }
        }
    }

    /// Compares the files regularly.
    pub fn watch(
        self: Arc<Self>,
        metrics: Arc<Metrics>,
        env: Env,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let watching = async {
                while !self.ports.is_empty() {
                    self.reload(&metrics, &env.threads, (env.clock)()).await;
                    let _ = tokio::time::timeout(CHECK_INTERVAL, self.check_now.notified()).await;
                }
            };
            stop.run_until_cancelled(watching).await;
        })
    }
}

impl PortTls {
    fn new(
        name: &'static str,
        server: TlsServer,
        client: Option<(TlsClient, String)>,
        certificates: Certificates,
    ) -> Self {
        Self {
            name,
            server,
            with_client_auth: None,
            with_optional_auth: None,
            hosts: Vec::new(),
            client,
            current: Mutex::new(Current {
                certificates,
                refused: None,
                has_expired: false,
            }),
        }
    }

    /// The folder of the files.
    fn dir(&self) -> PathBuf {
        self.current.lock().certificates.dir.clone()
    }

    /// Uses changed files, unless they are unusable or another node objects.
    ///
    /// After an objection the port still takes the new `ca.crt` with its old certificate, if all nodes work with that. Otherwise nodes
    /// that got both authorities and their new certificates in one step would wait for each other for ever.
    async fn take_new(
        &self,
        current: &Certificates,
        new: Certificates,
        others: &[(i32, String)],
        now_ms: i64,
    ) -> Result<(), Refusal> {
        check_dates(&new, now_ms)?;
        let Some((client, name)) = &self.client else {
            new.check_replaces(current, self.hosts.iter().map(|(_, host)| &**host))?;
            return Ok(self.replace(new)?);
        };
        new.check_for_nodes(name)?;
        let trial = Trial {
            client,
            current,
            name,
            others,
            now_ms,
        };
        let Some(objection) = trial.objection(&new).await? else {
            return Ok(self.replace(new)?);
        };
        let interim = current.with_authorities_of(&new)?;
        if ![current, &new].contains(&&interim)
            && interim.check_for_nodes(name).is_ok()
            && trial.objection(&interim).await?.is_none()
        {
            self.install(interim)?;
            tracing::warn!(
                event = "peer_authorities_replaced",
                "the peer port trusts the new ca.crt, but keeps its old tls.crt and tls.key: another node may reject the new ones"
            );
        }
        Err(Refusal::OtherNode(objection))
    }

    fn replace(&self, new: Certificates) -> Result<(), CertificateError> {
        self.install(new)?;
        self.warn_of_chain(&self.current.lock().certificates);
        tracing::info!(
            event = "certificates_replaced",
            port = self.name,
            "new connections use the new certificate"
        );
        Ok(())
    }

    fn install(&self, new: Certificates) -> Result<(), CertificateError> {
        // First those that may refuse the files, so that all use the same ones.
        if let Some((client, _)) = &self.client {
            client.replace(&new)?;
        }
        for server in self.with_client_auth.iter().chain(&self.with_optional_auth) {
            server.replace(&new)?;
        }
        self.server.replace(&new)?;
        self.current.lock().certificates = new;
        Ok(())
    }

    /// Logs a new refusal, and updates the metrics.
    fn report(&self, refused: Option<String>, metrics: &Metrics, now_ms: i64) {
        let mut current = self.current.lock();
        if let Some(reason) = refused.as_ref().filter(|_| refused != current.refused) {
            tracing::error!(
                event = "certificates_refused",
                port = self.name,
                reason,
                "the changed certificates cannot be used: the old tls.crt and tls.key stay in use"
            );
        }
        let expires_s = current.certificates.expires_ms / 1000;
        metrics.certificates(self.name, expires_s, refused.is_some());
        current.refused = refused;
        current.warn_of_expiry(self.name, now_ms);
    }

    /// Warns if clients may refuse the certificate, because its chain is incomplete. Nodes have `ca.crt`, which was checked.
    fn warn_of_chain(&self, certificates: &Certificates) {
        if self.name == CLIENTS
            && let Some(issuer) = certificates.missing_intermediate()
        {
            tracing::warn!(
                event = "certificate_lacks_intermediate",
                dir = %certificates.dir.display(),
                issuer,
                "tls.crt lacks the certificate of its issuer: if that is an intermediate CA, append it to tls.crt, or clients that trust \
                 only the root will reject this server"
            );
        }
    }
}

fn check_dates(new: &Certificates, now_ms: i64) -> Result<(), CertificateError> {
    let reason = if new.expires_ms < now_ms {
        "the new certificate has expired"
    } else if now_ms < new.begins_ms {
        "the new certificate is not valid yet"
    } else {
        return Ok(());
    };
    Err(CertificateError::Unusable {
        dir: new.dir.clone(),
        reason: reason.to_owned(),
    })
}

/// The gRPC, HTTP or registry port, if one of them speaks TLS.
fn other_port(server: &ServerValues) -> Option<String> {
    let ports = [
        ("grpc", &server.grpc),
        ("http", &server.http),
        ("registry", &server.registry),
    ];
    let mut secured = ports.iter().filter(|(_, at)| at.starts_with(TLS_SCHEME));
    secured.next().map(|(name, at)| format!("{name}={at}"))
}

/// The listeners with TLS, each with the host that its clients connect to, if that is known.
fn advertised_hosts(config: &BrokerConfig) -> Vec<(String, String)> {
    let with_tls = config.listeners.iter().filter(|listener| {
        Protocol::of_listener(&listener.name, &config.settings).is_ok_and(Protocol::has_tls)
    });
    let hosts = with_tls.filter_map(|listener| {
        let ip = Some(listener.bind.ip()).filter(|ip| !ip.is_unspecified());
        let host = listener
            .advertised_host
            .clone()
            .or(ip.map(|ip| ip.to_string()));
        Some((listener.name.clone(), host?))
    });
    hosts.collect()
}

/// Warns if clients would refuse the certificate, because it lacks the host that they connect to.
fn warn_of_names(hosts: &[(String, String)], certificates: &Certificates) {
    for (listener, host) in hosts {
        if !certificates.names_host(host) {
            tracing::warn!(
                event = "certificate_lacks_host",
                listener,
                host,
                names = certificates.names().join(","),
                "the certificate does not include the advertised host, so clients will reject it: create a certificate for that host, or \
                 set advertised.listeners to a host in the certificate"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa,
        KeyPair, date_time_ymd,
    };

    use super::*;
    use crate::config::{ListenerConfig, PEER_LISTENER};

    /// In the year 2027.
    const NOW_MS: i64 = 1_800_000_000_000;

    fn issue(dir: &Path, name: &str) {
        issue_with(dir, name, |_| {});
    }

    fn issue_with(dir: &Path, name: &str, change: impl Fn(&mut CertificateParams)) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = date_time_ymd(2030, 1, 1);
        change(&mut params);
        let certificate = params.signed_by(&key, &authority).unwrap();
        fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
        fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
        fs::write(dir.join("ca.crt"), authority.pem()).unwrap();
    }

    /// Otherwise the files of clients, in the same folder, could cut a node off from its cluster while it runs.
    #[test]
    fn a_node_keeps_its_certificate_until_other_nodes_would_accept_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        issue(dir, "node.dlog.internal");
        let mut config = BrokerConfig {
            peer: Some(ListenerConfig {
                name: PEER_LISTENER.to_owned(),
                bind: ([127, 0, 0, 1], 0).into(),
                advertised_host: None,
                advertised_port: None,
            }),
            ..BrokerConfig::default()
        };
        config.set("tls.dir", dir.display());
        config.set("peer.security", "tls");
        let tls = NodeTls::open(&config, NOW_MS).unwrap();
        let metrics = Metrics::new(0, |_| true);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let refused = || {
            runtime.block_on(tls.reload(&metrics, &Threads::System, NOW_MS));
            tls.ports[0].current.lock().refused.clone()
        };
        let is_refused = |text: &str| assert!(refused().unwrap().contains(text), "{:?}", refused());
        let name = "node.dlog.internal";
        issue(dir, "localhost");
        is_refused("lacks the DNS name");
        for usage in [
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ] {
            issue_with(dir, name, |new| {
                new.extended_key_usages = vec![usage.clone()];
            });
            is_refused("both usages");
        }
        issue_with(dir, name, |new| new.not_before = date_time_ymd(2029, 1, 1));
        is_refused("not valid yet");
        issue_with(dir, name, |new| new.not_after = date_time_ymd(2020, 1, 1));
        is_refused("has expired");
        NodeTls::open(&config, NOW_MS).expect("an expired certificate does not stop the start");
        let old = fs::read(dir.join("ca.crt")).unwrap();
        issue(dir, name);
        fs::write(dir.join("ca.crt"), old).unwrap();
        is_refused("no CA in ca.crt");
        issue(dir, name);
        assert_eq!(refused(), None);
    }
}
