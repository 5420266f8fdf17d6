//! Connections of clients and their requests.

use dlog_security::address_limits::AddressLimits;

use super::setting;
use crate::configs::Check::{AtLeast, Between, By, OneOf, PositiveOrNoLimit};
use crate::configs::Section::Clients;
use crate::configs::Update::{ClusterWide, ReadOnly};
use crate::configs::typed::{IfSet, settings};

settings! {
    /// Settings of connections and requests.
    pub struct ClientValues = setting, Clients;

    /// Largest request accepted, in bytes.
    socket_request_max_bytes: u32 = ("socket.request.max.bytes", Some("104857600"), AtLeast(1), ReadOnly);

    /// Memory for the client requests above 32 KiB that the node is reading or executing, in bytes; -1 is no limit. Further
    /// requests wait. One request at a time may exceed it.
    queued_max_request_bytes: u64 = ("queued.max.request.bytes", Some("67108864"), PositiveOrNoLimit, ReadOnly);

    /// Largest first message of a connection, in bytes, if it is not a request that the server supports.
    first_request_max_bytes: u32 = ("first.request.max.bytes", Some("65536"), AtLeast(1), ReadOnly);

    /// Maximum number of open connections. The open file limit may allow fewer.
    max_connections: u32 = ("max.connections", Some("100000"), AtLeast(0), ClusterWide);

    /// Maximum connections from one address to the listeners for Kafka clients.
    max_connections_per_ip: u32 = ("max.connections.per.ip", Some("2147483647"), AtLeast(0), ClusterWide);

    /// Per-address overrides of max.connections.per.ip, as a comma-separated list of ADDRESS:COUNT.
    max_connections_per_ip_overrides: AddressLimits = ("max.connections.per.ip.overrides", Some(""), By(check_address_limits), ClusterWide);

    /// Maximum connections from one address to the HTTP port; unlimited by default. Further connections can only run
    /// health checks.
    http_max_connections_per_ip: IfSet<u32> = ("http.max.connections.per.ip", None, AtLeast(1), ReadOnly);

    /// Maximum connections from one address to the gRPC port; unlimited by default. Further connections can only run
    /// health checks.
    grpc_max_connections_per_ip: IfSet<u32> = ("grpc.max.connections.per.ip", None, AtLeast(1), ReadOnly);

    /// Connections without a request for this long are closed, in ms; -1 is no limit.
    connections_max_idle_ms: u64 = ("connections.max.idle.ms", Some("600000"), PositiveOrNoLimit, ReadOnly);

    /// Maximum number of requests per connection that await a response.
    max_in_flight_requests: u16 = ("max.in.flight.requests", Some("128"), Between(1, 65_535), ReadOnly);

    /// A connection is closed if its client reads nothing of a response for this long, in ms.
    write_timeout_ms: u64 = ("write.timeout.ms", Some("60000"), AtLeast(1), ReadOnly);

    /// Send buffer of connections, in bytes; 0 and -1 leave it to the operating system.
    socket_send_buffer_bytes: i32 = ("socket.send.buffer.bytes", Some("0"), AtLeast(-1), ReadOnly);

    /// Receive buffer of connections, in bytes; 0 and -1 leave it to the operating system.
    socket_receive_buffer_bytes: i32 = ("socket.receive.buffer.bytes", Some("0"), AtLeast(-1), ReadOnly);

    /// Maximum bytes of records in the response to a fetch request; one batch is always returned.
    fetch_max_bytes: u32 = ("fetch.max.bytes", Some("57671680"), AtLeast(1024), ReadOnly);

    /// Selects the replica that serves consumers with client.rack. The default prefers an in-sync replica in the same
    /// rack. An empty value always selects the leader.
    replica_selector_class: String = ("replica.selector.class", Some("org.apache.kafka.common.replica.RackAwareReplicaSelector"), OneOf(&["org.apache.kafka.common.replica.RackAwareReplicaSelector", ""]), ReadOnly);

    /// Maximum incremental fetch sessions that are kept (KIP-227). Each slot also adds 64 KiB to a shared cache of the partition lists of fetches without a session. If it is full, such fetches need more CPU time.
    max_incremental_fetch_session_cache_slots: u32 = ("max.incremental.fetch.session.cache.slots", Some("1000"), AtLeast(0), ReadOnly);

    /// Time after which an unused fetch session may be replaced by a new one, in ms.
    min_incremental_fetch_session_eviction_ms: i64 = ("min.incremental.fetch.session.eviction.ms", Some("120000"), AtLeast(0), ReadOnly);
}

fn check_address_limits(value: &str) -> Result<(), String> {
    value
        .parse::<AddressLimits>()
        .map(drop)
        .map_err(|error| error.to_string())
}
