//! The process: its data, its ports, its logs.

use super::security::check_private_url;
use super::setting;
use crate::configs::Check::{Address, Any, AtLeast, By, OneOf, Path};
use crate::configs::Section::Server;
use crate::configs::Update::ReadOnly;
use crate::configs::typed::settings;

settings! {
    /// Settings of the process.
    pub struct ServerValues = setting, Server;

    /// Data directory, which only one process can use at a time. The default is `dlog` in the user's data directory.
    data_dir: Option<String> = ("data.dir", None, Path, ReadOnly);

    /// Listeners for Kafka clients, each [NAME://]host:port. Port 0 selects a free port, and an empty host all IPv4 and
    /// IPv6 addresses.
    kafka: Vec<String> = ("kafka", Some("127.0.0.1:9092"), Any, ReadOnly);

    /// Addresses advertised to clients, each NAME://host:port. The default is the addresses in `kafka`.
    advertised_listeners: Vec<String> = ("advertised.listeners", None, Any, ReadOnly);

    /// Address of the HTTP port, which serves the console, /metrics and /health: host:port, tls://host:port for TLS, or
    /// off.
    http: String = ("http", Some("127.0.0.1:9644"), Address, ReadOnly);

    /// Browsers that may open the console: local (only on this machine), open (all that reach the HTTP port), or off.
    console_access: String = ("console.access", Some("local"), OneOf(&["local", "open", "off"]), ReadOnly);

    /// Whether the console refuses all changes.
    console_read_only: bool = ("console.read.only", Some("false"), Any, ReadOnly);

    /// Host names allowed for the console besides localhost and IP addresses, such as the name of a proxy. `<local>`
    /// matches all names that cannot exist in public DNS.
    console_hosts: Vec<String> = ("console.hosts", None, Any, ReadOnly);

    /// Address at which browsers open the console, such as `https://dlog.example/`. The identity provider redirects
    /// users to it. Its host counts as one of console.hosts.
    console_url: Option<String> = ("console.url", None, By(check_private_url), ReadOnly);

    /// Address of the gRPC port: host:port, tls://host:port for TLS, or off.
    grpc: String = ("grpc", Some("off"), Address, ReadOnly);

    /// Address of a dedicated schema registry port: host:port, tls://host:port for TLS, or off. The HTTP port also
    /// serves the registry under /registry.
    registry: String = ("registry", Some("off"), Address, ReadOnly);

    /// Id of this node, which is stored in its data directory. By default, a single node is 1, and the nodes of a
    /// cluster are numbered automatically: 1, 2, 3 and so on.
    node_id: i32 = ("node.id", Some("1"), AtLeast(0), ReadOnly);

    /// Address for traffic between nodes: the controller quorum, replication and joining. If unset, the node runs as a
    /// single-node cluster.
    peer: Option<String> = ("peer", None, Address, ReadOnly);

    /// Peer addresses of the cluster that a node with an empty data directory bootstraps or joins. All nodes need the
    /// same list. A node with data also uses the list to find nodes that have moved.
    join: Vec<String> = ("join", None, Any, ReadOnly);

    /// Time without a response from a broker before its partitions fail over, in ms. If the broker's process has
    /// exited, they fail over immediately.
    broker_session_timeout_ms: u64 = ("broker.session.timeout.ms", Some("2000"), AtLeast(100), ReadOnly);

    /// Time that a follower may lag before it leaves the ISR, in ms, if enough other replicas are in sync.
    replica_lag_time_max_ms: u64 = ("replica.lag.time.max.ms", Some("10000"), AtLeast(100), ReadOnly);

    /// Rack of this node.
    broker_rack: Option<String> = ("broker.rack", None, Any, ReadOnly);

    /// Id for a new cluster; random by default.
    cluster_id: Option<String> = ("cluster.id", None, Any, ReadOnly);

    /// Name of the cluster in the console; by default the cluster id. Give all nodes the same name.
    cluster_name: Option<String> = ("cluster.name", None, Any, ReadOnly);

    /// File that contains the process id while the server runs.
    pid_file: Option<String> = ("pid.file", None, Path, ReadOnly);

    /// Level of the server's log: error, warn, info, debug, trace, or directives like dlog_broker=debug,info.
    log_level: String = ("log.level", Some("info"), Any, ReadOnly);

    /// Format of the server's log: text, json, or auto (text on a terminal, else json).
    log_format: String = ("log.format", Some("auto"), OneOf(&["auto", "text", "json"]), ReadOnly);

    /// Maximum time that a shutdown waits for pending requests, in ms.
    shutdown_timeout_ms: u64 = ("shutdown.timeout.ms", Some("30000"), AtLeast(0), ReadOnly);
}
