//! Kafka's settings that have no effect in this server, have another name, or have another unit.
//!
//! Kafka's tools request settings without an effect, and Kafka's configuration files have them. So they are shown and
//! accepted, and every listing marks them. Settings with another name here are refused in files: for example, a server must
//! not start in a folder that is not the configured one. Settings in minutes or hours work.

use crate::configs::Check::{Any, AtLeast, PositiveOrNoLimit};
use crate::configs::ConfigKind::{Boolean, Int, List, Long, Password, Short, String};
use crate::configs::Section::{Clients, Groups, Server, Topics, Transactions, Upkeep};
use crate::configs::Update::{ClusterWide, PerBroker, ReadOnly};
use crate::configs::{Check, ConfigDef, ConfigKind, Section, Served, Update};

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

const INTERNAL_REPLICAS: &str = "default.replication.factor applies instead: by default, three replicas once there are three nodes";
const INTERNAL_MIN_ISR: &str =
    "min.insync.replicas applies instead: by default, two of three replicas";

pub(super) static UNSERVED: &[ConfigDef] = &[
    unserved(
        Server,
        ("background.threads", Int),
        Some("10"),
        AtLeast(1),
        ClusterWide,
        (
            "Threads for background work.",
            "thread counts follow the number of cores",
        ),
    ),
    unserved(
        Server,
        ("inter.broker.listener.name", String),
        None,
        Any,
        ReadOnly,
        (
            "Listener for connections between brokers.",
            "nodes connect to each other on the port of `--peer`",
        ),
    ),
    unserved(
        Clients,
        ("max.connection.creation.rate", Int),
        Some("2147483647"),
        AtLeast(0),
        ClusterWide,
        (
            "Maximum connections accepted in a second.",
            "the quota connection_creation_rate limits each address",
        ),
    ),
    unserved(
        Server,
        ("num.io.threads", Int),
        Some("8"),
        AtLeast(1),
        ClusterWide,
        (
            "Threads for requests.",
            "thread counts follow the number of cores",
        ),
    ),
    unserved(
        Server,
        ("num.network.threads", Int),
        Some("3"),
        AtLeast(1),
        ClusterWide,
        (
            "Threads for the network.",
            "thread counts follow the number of cores",
        ),
    ),
    unserved(
        Upkeep,
        ("num.replica.fetchers", Int),
        Some("1"),
        Any,
        ClusterWide,
        (
            "Threads that fetch from leaders.",
            "one connection to each leader fetches all partitions",
        ),
    ),
    unserved(
        Groups,
        ("offsets.topic.replication.factor", Short),
        Some("3"),
        AtLeast(1),
        ReadOnly,
        (
            "Replicas of the topic that holds committed offsets.",
            INTERNAL_REPLICAS,
        ),
    ),
    unserved(
        Server,
        ("process.roles", List),
        Some("broker,controller"),
        Any,
        ReadOnly,
        (
            "What this process is: broker, controller, or both.",
            "this process always has both roles",
        ),
    ),
    unserved(
        Clients,
        ("queued.max.requests", Int),
        Some("500"),
        AtLeast(1),
        ReadOnly,
        (
            "Requests read ahead.",
            "max.in.flight.requests limits requests per connection",
        ),
    ),
    unserved(
        Upkeep,
        ("replica.alter.log.dirs.io.max.bytes.per.second", Long),
        Some("9223372036854775807"),
        AtLeast(0),
        PerBroker,
        (
            "Rate limit for replica moves between data directories, in bytes per second.",
            "a node has one data directory",
        ),
    ),
    unserved(
        Clients,
        ("request.timeout.ms", Int),
        Some("30000"),
        Any,
        ReadOnly,
        (
            "Time after which a request to another node fails, in ms.",
            "requests to other nodes have their own timeouts",
        ),
    ),
    unserved(
        Clients,
        ("socket.listen.backlog.size", Int),
        Some("50"),
        AtLeast(1),
        ReadOnly,
        (
            "Connections that wait to be accepted.",
            "the operating system decides",
        ),
    ),
    unserved(
        Clients,
        ("ssl.keystore.password", Password),
        None,
        Any,
        PerBroker,
        (
            "Password of the key store.",
            "keys are unencrypted PEM files in tls.dir",
        ),
    ),
    unserved(
        Clients,
        ("sasl.kerberos.min.time.before.relogin", Long),
        Some("60000"),
        Any,
        PerBroker,
        (
            "Time between two attempts to renew Kerberos credentials, in ms.",
            "Kerberos is not supported",
        ),
    ),
    unserved(
        Transactions,
        (
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            Int,
        ),
        Some("10000"),
        AtLeast(1),
        ReadOnly,
        (
            "Time between two searches for transactions whose timeout has expired, in ms.",
            "a transaction is aborted as soon as its timeout expires",
        ),
    ),
    unserved(
        Transactions,
        ("transaction.state.log.load.buffer.size", Int),
        Some("5242880"),
        AtLeast(1),
        ReadOnly,
        (
            "Buffer size for loading the transaction state topic, in bytes.",
            "the transaction state topic is read with a fixed buffer size",
        ),
    ),
    unserved(
        Transactions,
        ("transaction.state.log.min.isr", Int),
        Some("2"),
        AtLeast(1),
        ReadOnly,
        (
            "Replicas of the transaction state topic that must be in sync.",
            INTERNAL_MIN_ISR,
        ),
    ),
    unserved(
        Transactions,
        ("transaction.state.log.replication.factor", Short),
        Some("3"),
        AtLeast(1),
        ReadOnly,
        (
            "Replicas of the transaction state topic.",
            INTERNAL_REPLICAS,
        ),
    ),
    unserved(
        Transactions,
        ("transaction.two.phase.commit.enable", Boolean),
        Some("false"),
        Any,
        ReadOnly,
        (
            "Whether producers may take part in two-phase commits.",
            "two-phase commits (KIP-939) are not supported",
        ),
    ),
    renamed(
        Server,
        ("broker.id", Int),
        Some("-1"),
        "node.id",
        "Id of this node.",
    ),
    ConfigDef {
        update: PerBroker,
        ..renamed(
            Server,
            ("listeners", String),
            Some("PLAINTEXT://:9092"),
            "kafka",
            "Addresses that the server listens on.",
        )
    },
    renamed(
        Server,
        ("log.dir", String),
        Some("/tmp/kafka-logs"),
        "data.dir",
        "The data directory.",
    ),
    renamed(
        Server,
        ("log.dirs", String),
        None,
        "data.dir",
        "The data directories.",
    ),
    converted(
        ("log.retention.minutes", Int),
        None,
        PositiveOrNoLimit,
        ("log.retention.ms", MINUTE_MS),
        "Default of retention.ms in minutes; log.retention.ms takes precedence.",
    ),
    converted(
        ("log.retention.hours", Int),
        Some("168"),
        PositiveOrNoLimit,
        ("log.retention.ms", HOUR_MS),
        "Default of retention.ms in hours; log.retention.ms and log.retention.minutes take precedence.",
    ),
    converted(
        ("log.roll.hours", Int),
        Some("168"),
        AtLeast(1),
        ("log.roll.ms", HOUR_MS),
        "Default of segment.ms in hours; log.roll.ms takes precedence.",
    ),
    converted(
        ("log.roll.jitter.hours", Int),
        Some("0"),
        AtLeast(0),
        ("log.roll.jitter.ms", HOUR_MS),
        "Default of segment.jitter.ms in hours; log.roll.jitter.ms takes precedence.",
    ),
    unserved(
        Topics,
        ("log.flush.scheduler.interval.ms", Long),
        Some("9223372036854775807"),
        Any,
        ReadOnly,
        (
            "Time between two searches for logs that must be flushed, in ms.",
            "log.flush or log.flush.interval.ms determines when a log is flushed",
        ),
    ),
];

const fn unserved(
    section: Section,
    (name, kind): (&'static str, ConfigKind),
    default: Option<&'static str>,
    check: Check,
    update: Update,
    (doc, why): (&'static str, &'static str),
) -> ConfigDef {
    ConfigDef {
        served: Served::No(why),
        ..super::setting(section, (name, kind), default, check, update, doc)
    }
}

/// A setting that sets another one in a unit of `unit_ms`.
const fn converted(
    (name, kind): (&'static str, ConfigKind),
    default: Option<&'static str>,
    check: Check,
    (into, unit_ms): (&'static str, i64),
    doc: &'static str,
) -> ConfigDef {
    ConfigDef {
        served: Served::Converted(into, unit_ms),
        ..super::setting(Topics, (name, kind), default, check, ReadOnly, doc)
    }
}

const fn renamed(
    section: Section,
    (name, kind): (&'static str, ConfigKind),
    default: Option<&'static str>,
    here: &'static str,
    doc: &'static str,
) -> ConfigDef {
    ConfigDef {
        served: Served::Renamed(here),
        ..super::setting(section, (name, kind), default, Any, ReadOnly, doc)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The server creates all its topics in the same way.
    #[test]
    fn replicas_of_internal_topics_have_one_reason() {
        for end in [".replication.factor", ".min.isr"] {
            let defs = UNSERVED.iter().filter(|def| def.name.ends_with(end));
            let mut reasons: Vec<_> = defs.map(|def| def.served).collect();
            assert!(!reasons.is_empty());
            reasons.dedup();
            let [Served::No(reason)] = reasons[..] else {
                panic!("{reasons:?}")
            };
            assert!(reason.contains("three"), "{reason}");
        }
    }
}
