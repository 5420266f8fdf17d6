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

    /// Folder of all data, used by one process at a time; without it one under the user's data folder.
    data_dir: Option<String> = ("data.dir", None, Path, ReadOnly);

    /// Addresses for Kafka clients, each [NAME://]host:port; port 0 takes a free one.
    kafka: Vec<String> = ("kafka", Some("127.0.0.1:9092"), Any, ReadOnly);

    /// Addresses to which clients connect, each NAME://host:port; without it those of kafka.
    advertised_listeners: Vec<String> = ("advertised.listeners", None, Any, ReadOnly);

    /// Address of the HTTP port with the console, /metrics and /health, tls://host:port for one with TLS, or off.
    http: String = ("http", Some("127.0.0.1:9644"), Address, ReadOnly);

    /// Browsers that may open the console: local (only on this machine), open (all that reach the HTTP port), or off.
    console_access: String = ("console.access", Some("local"), OneOf(&["local", "open", "off"]), ReadOnly);

    /// Whether the console refuses all changes.
    console_read_only: bool = ("console.read.only", Some("false"), Any, ReadOnly);

    /// Host names under which browsers open the console, besides localhost and IP addresses; for example that of a proxy.
    /// `<local>` stands for all names that no public DNS has.
    console_hosts: Vec<String> = ("console.hosts", None, Any, ReadOnly);

    /// Address at which browsers open the console, such as `https://dlog.example/`. The identity provider sends people back to it.
    /// Its host counts as one of console.hosts.
    console_url: Option<String> = ("console.url", None, By(check_private_url), ReadOnly);

    /// Address of the gRPC port, for clients without a Kafka library, tls://host:port for one with TLS, or off.
    grpc: String = ("grpc", Some("off"), Address, ReadOnly);

    /// Address of a port that has only the schema registry, at its root, tls://host:port for one with TLS, or off. The HTTP port
    /// has the registry below /registry in any case.
    registry: String = ("registry", Some("off"), Address, ReadOnly);

    /// Id of this node; a data folder remembers it.
    node_id: i32 = ("node.id", Some("1"), AtLeast(0), ReadOnly);

    /// Address for the other nodes of the cluster: the controllers, replication, and nodes that join. Without it the
    /// cluster has only this node.
    peer: Option<String> = ("peer", None, Address, ReadOnly);

    /// Peer addresses of the cluster that a node with an empty data folder founds or joins. All nodes need the same
    /// list. A node with data also uses the list to find nodes that have moved.
    join: Vec<String> = ("join", None, Any, ReadOnly);

    /// Time without an answer from a broker after which other brokers lead its partitions, in ms. If the process of the
    /// broker has ended, they lead them at once.
    broker_session_timeout_ms: u64 = ("broker.session.timeout.ms", Some("2000"), AtLeast(100), ReadOnly);

    /// Time that a follower may lack records before it leaves the ISR, in ms, if enough other replicas are in sync.
    replica_lag_time_max_ms: u64 = ("replica.lag.time.max.ms", Some("10000"), AtLeast(100), ReadOnly);

    /// Rack of this node.
    broker_rack: Option<String> = ("broker.rack", None, Any, ReadOnly);

    /// Id that a new cluster gets; without it a random one.
    cluster_id: Option<String> = ("cluster.id", None, Any, ReadOnly);

    /// Name of the cluster in the console; without it the cluster id. Give all nodes the same name.
    cluster_name: Option<String> = ("cluster.name", None, Any, ReadOnly);

    /// File that gets the process id while the server runs.
    pid_file: Option<String> = ("pid.file", None, Path, ReadOnly);

    /// Level of the server's log: error, warn, info, debug, trace, or directives like dlog_broker=debug,info.
    log_level: String = ("log.level", Some("info"), Any, ReadOnly);

    /// Format of the server's log: text, json, or auto (text on a terminal, else json).
    log_format: String = ("log.format", Some("auto"), OneOf(&["auto", "text", "json"]), ReadOnly);

    /// Longest time that a shutdown waits for pending requests, in ms.
    shutdown_timeout_ms: u64 = ("shutdown.timeout.ms", Some("30000"), AtLeast(0), ReadOnly);
}
