//! The loads, the contenders that get them, and the figures that the tables show of each.
//!
//! An MB is 1,000,000 bytes of record values. Without a fixed rate, latency includes the wait behind other requests in flight.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::figures::Measure;
use crate::bench::brokers::{Durability, Kind};

/// A broker with a durability: a column of the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Contender {
    /// This server with its defaults: a record is on the disk when it is acknowledged.
    Dlog,
    /// Kafka with its defaults: a record is in the page cache when it is acknowledged.
    Kafka,
    /// This server with `dlog.flush=os`.
    DlogOs,
    /// Kafka with `flush.messages=1`.
    KafkaFsync,
    /// The build of `--against`, with its defaults.
    #[value(skip)]
    Old,
    /// The build of `--against-dist`.
    #[value(skip)]
    Dist,
}

impl Contender {
    /// The contenders that the report shows.
    pub const PUBLISHED: [Self; 4] = [Self::Dlog, Self::Kafka, Self::DlogOs, Self::KafkaFsync];
    pub const DEFAULTS: [Self; 2] = [Self::Dlog, Self::Kafka];
    pub const OTHER_BUILDS: [Self; 2] = [Self::Old, Self::Dist];

    /// The contender whose processes this one uses. They differ only in a setting of the topic.
    pub fn base(self) -> Self {
        match self {
            Self::DlogOs => Self::Dlog,
            Self::KafkaFsync => Self::Kafka,
            other => other,
        }
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Dlog | Self::DlogOs | Self::Old | Self::Dist => Kind::Dlog,
            Self::Kafka | Self::KafkaFsync => Kind::Kafka,
        }
    }

    pub fn durability(self) -> Durability {
        match self {
            Self::Dlog | Self::KafkaFsync | Self::Old | Self::Dist => Durability::Fsync,
            Self::DlogOs | Self::Kafka => Durability::Os,
        }
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Dlog => "dlog",
            Self::Kafka => "Kafka",
            Self::DlogOs => "dlog os",
            Self::KafkaFsync => "Kafka fsync",
            Self::Old => "old",
            Self::Dist => "dist",
        }
    }
}

/// The requests of `dlog bench produce`.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    pub record_bytes: u32,
    pub batch_records: u32,
    pub request_batches: u32,
    /// Rounded up to a multiple of the number of nodes.
    pub connections: u32,
    pub in_flight: u32,
    /// `None` sends as many as the broker accepts.
    pub per_second: Option<u32>,
    pub is_idempotent: bool,
}

impl Requests {
    /// Requests of so many batches of so many kB, without a fixed rate.
    pub const fn of(request_batches: u32, batch_kb: u32) -> Self {
        Self {
            record_bytes: 1000,
            batch_records: batch_kb,
            request_batches,
            connections: 4,
            in_flight: 5,
            per_second: None,
            is_idempotent: false,
        }
    }

    pub const fn at(self, per_second: u32) -> Self {
        Self {
            per_second: Some(per_second),
            ..self
        }
    }

    /// The same over many connections, with one request in flight on each.
    const fn over(self, connections: u32) -> Self {
        Self {
            connections,
            in_flight: 1,
            ..self
        }
    }
}

/// A client library of another project.
#[derive(Clone, Copy, Debug)]
pub enum Library {
    Java,
    Librdkafka,
}

/// The clients of a load.
#[derive(Clone, Copy, Debug)]
pub enum Work {
    /// Producers at [`EVERYDAY_RATE`], and two consumer groups.
    Everyday(Library),
    /// The clients of [`Self::Everyday`] with librdkafka, while they send no records.
    Idle,
    /// librdkafka sends one record at a time. Its consumer, which uses no fetch session, reads the first `assigned` partitions.
    Sequential { assigned: u32 },
    /// Java's producers and two consumer groups, at the rate of `--production-rate` or at the highest one.
    Production { is_paced: bool },
    /// `dlog bench produce`.
    Produce(Requests),
    /// [`PACED`], and after it the same bytes at the same rate as plain writes with `fdatasync`.
    Paced,
    /// `dlog bench e2e`.
    EndToEnd,
    /// A real producer with keys and its default settings.
    Keyed(Library),
    /// A producer writes to the first `busy` partitions, and a Java consumer reads the first `assigned`.
    Follow { busy: u32, assigned: u32 },
    /// `dlog bench fetch` reads a backlog again and again.
    Fetch { is_cold: bool },
    /// [`PACED`], while a reader fetches a backlog from the disk; then the plain writes beside the same reader.
    CatchUp,
    /// The broker starts, idles, gets a large log, is killed, and starts again.
    Restart,
}

impl Work {
    /// The figures that the tables show.
    pub fn measures(self) -> &'static [Measure] {
        use Measure::{
            ContextSwitchesPerRecord, CpuPerGib, CpuPercent, CpuUsPerRecord, DiskBurstMb,
            DiskMbPerMb, DiskRequestsPerMb, DiskRequestsPerS, IdleMemoryMib, LogGib, MbPerS,
            MemoryMib, P50Ms, P99Ms, P999Ms, PlainP99Ms, PlainP999Ms, ReachedPercent, ReaderMbPerS,
            RecordsPerS, RecoveryMs, StartUpMs, SyncedMbPerS, SystemCallsPerRecord,
        };
        match self {
            Self::Everyday(_) => &[
                ReachedPercent,
                CpuPercent,
                CpuUsPerRecord,
                ContextSwitchesPerRecord,
                SystemCallsPerRecord,
                MemoryMib,
                P50Ms,
                P99Ms,
            ],
            Self::Sequential { .. } => &[
                RecordsPerS,
                CpuUsPerRecord,
                ContextSwitchesPerRecord,
                SystemCallsPerRecord,
                P50Ms,
                P99Ms,
            ],
            Self::Production { is_paced: true } => &[
                RecordsPerS,
                ReachedPercent,
                CpuPercent,
                MemoryMib,
                P50Ms,
                P99Ms,
                P999Ms,
            ],
            Self::Production { is_paced: false } => {
                &[RecordsPerS, MbPerS, SyncedMbPerS, CpuPerGib, MemoryMib]
            }
            Self::Produce(Requests {
                per_second: None, ..
            }) => &[
                MbPerS,
                SyncedMbPerS,
                CpuPerGib,
                DiskRequestsPerMb,
                DiskMbPerMb,
                MemoryMib,
            ],
            Self::Keyed(_) => &[
                MbPerS,
                SyncedMbPerS,
                CpuPerGib,
                DiskRequestsPerMb,
                DiskMbPerMb,
            ],
            Self::Produce(_) | Self::EndToEnd => &[ReachedPercent, P50Ms, P99Ms, P999Ms],
            Self::Paced => &[
                ReachedPercent,
                P50Ms,
                P99Ms,
                P999Ms,
                PlainP99Ms,
                PlainP999Ms,
                DiskRequestsPerS,
                DiskMbPerMb,
                DiskBurstMb,
            ],
            Self::Idle | Self::Follow { .. } => &[CpuPercent],
            Self::Fetch { .. } => &[MbPerS, CpuPerGib],
            Self::CatchUp => &[
                ReachedPercent,
                P99Ms,
                P999Ms,
                PlainP99Ms,
                PlainP999Ms,
                ReaderMbPerS,
            ],
            Self::Restart => &[StartUpMs, IdleMemoryMib, LogGib, RecoveryMs],
        }
    }

    pub fn has_java_client(self) -> bool {
        matches!(
            self,
            Self::Everyday(Library::Java)
                | Self::Production { .. }
                | Self::Keyed(Library::Java)
                | Self::Follow { .. }
        )
    }

    pub fn has_python_client(self) -> bool {
        matches!(
            self,
            Self::Everyday(Library::Librdkafka) | Self::Idle | Self::Sequential { .. }
        )
    }
}

/// A row of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Its name in `--loads` and in the saved results.
    pub name: &'static str,
    pub title: &'static str,
    pub partitions: u32,
    pub work: Work,
    /// Whether clients log in, and all connections use TLS.
    pub is_secured: bool,
}

impl Load {
    /// Whether `dlog bench` writes small batches to many partitions as fast as it can.
    pub fn fills_journal(self) -> bool {
        self.partitions >= 100
            && matches!(self.work, Work::Produce(requests) if requests.per_second.is_none())
    }

    const fn secured(self) -> Self {
        Self {
            is_secured: true,
            ..self
        }
    }
}

/// Loads that share a table.
pub struct Group {
    /// Its name in `--loads`.
    pub name: &'static str,
    pub title: &'static str,
    pub loads: &'static [Load],
}

/// Records a second of the everyday load.
pub const EVERYDAY_RATE: u32 = 2000;

/// A light load of wide requests: 4 MB/s.
pub const PACED: Requests = Requests::of(20, 1).at(200);

const fn load(name: &'static str, partitions: u32, work: Work, title: &'static str) -> Load {
    Load {
        name,
        title,
        partitions,
        work,
        is_secured: false,
    }
}

/// The loads that resemble a cluster in production.
#[rustfmt::skip]
pub const PRODUCTION: Group = Group { name: "production", title: "Production", loads: &[
    load("production-fixed", 100, Work::Production { is_paced: true }, "at a fixed rate").secured(),
    load("production-max", 100, Work::Production { is_paced: false }, "at the highest rate").secured(),
] };

/// The loads of the summary. A name is the number of partitions and the number of batches in a request.
#[rustfmt::skip]
pub const SHAPES: [Load; 4] = [
    load("6x1", 6, Work::Produce(Requests::of(1, 64)), "6 partitions, 1 × 64 kB"),
    load("6x6", 6, Work::Produce(Requests::of(6, 16)), "6 partitions, 6 × 16 kB"),
    load("100x32", 100, Work::Produce(Requests::of(32, 4)), "100 partitions, 32 × 4 kB"),
    load("1000x100", 1000, Work::Produce(Requests::of(100, 1)), "1,000 partitions, 100 × 1 kB"),
];

const SMALL_RECORDS: Requests = Requests {
    record_bytes: 100,
    batch_records: 150,
    ..Requests::of(1, 16)
};

const IDEMPOTENT: Requests = Requests {
    is_idempotent: true,
    ..Requests::of(100, 1)
};

/// All loads, in their usual order. Those that are hardest on Kafka's heap come late, and the one that kills it last.
#[rustfmt::skip]
pub const GROUPS: [Group; 10] = [
    Group { name: "everyday", title: "Small records from real clients", loads: &[
        load("everyday-librdkafka", 100, Work::Everyday(Library::Librdkafka), "librdkafka, 2,000 records/s, two groups"),
        load("everyday-java", 100, Work::Everyday(Library::Java), "Java, 2,000 records/s, two groups"),
        load("idle", 100, Work::Idle, "two groups, no records"),
        load("sequential", 1, Work::Sequential { assigned: 0 }, "one record at a time"),
        load("sessionless-1", 1000, Work::Sequential { assigned: 1 }, "the same, with a consumer of its partition"),
        load("sessionless-1000", 1000, Work::Sequential { assigned: 1000 }, "the same, with a consumer of 1,000 partitions"),
    ] },
    PRODUCTION,
    Group { name: "shapes", title: "Shapes of requests", loads: &SHAPES },
    Group { name: "latency", title: "Latency at a fixed rate", loads: &[
        load("paced", 100, Work::Paced, "100 partitions, 20 × 1 kB, 200 requests/s"),
        load("single", 6, Work::Produce(Requests::of(1, 1).at(2000)), "6 partitions, 1 × 1 kB, 2,000 requests/s"),
        load("steady", 6, Work::Produce(Requests::of(1, 16).at(1250)), "6 partitions, 1 × 16 kB, 1,250 requests/s"),
        load("e2e", 6, Work::EndToEnd, "until a consumer has it, 1 × 1 kB, 500 requests/s"),
    ] },
    Group { name: "variants", title: "Small records, small batches and idempotence", loads: &[
        load("small-records", 6, Work::Produce(SMALL_RECORDS), "6 partitions, 1 × 15 kB, records of 100 B"),
        load("small-batches", 6, Work::Produce(Requests::of(1, 16)), "6 partitions, 1 × 16 kB"),
        load("idempotent", 1000, Work::Produce(IDEMPOTENT), "1,000 partitions, 100 × 1 kB, idempotent"),
    ] },
    Group { name: "clients", title: "Real producers with keys and default settings", loads: &[
        load("java-100", 100, Work::Keyed(Library::Java), "Java, 100 partitions"),
        load("java-1000", 1000, Work::Keyed(Library::Java), "Java, 1,000 partitions"),
        load("librdkafka-100", 100, Work::Keyed(Library::Librdkafka), "librdkafka, 100 partitions"),
        load("librdkafka-1000", 1000, Work::Keyed(Library::Librdkafka), "librdkafka, 1,000 partitions"),
    ] },
    Group { name: "consumers", title: "Consumers", loads: &[
        load("follow-none", 1000, Work::Follow { busy: 1, assigned: 0 }, "one busy partition, no consumer"),
        load("follow-1-of-1", 1000, Work::Follow { busy: 1, assigned: 1 }, "a consumer of that partition"),
        load("follow-1-of-1000", 1000, Work::Follow { busy: 1, assigned: 1000 }, "a consumer of 1,000 partitions, one busy"),
        load("follow-10-of-1000", 1000, Work::Follow { busy: 10, assigned: 1000 }, "a consumer of 1,000 partitions, ten busy"),
        load("fetch-hot", 6, Work::Fetch { is_cold: false }, "a backlog from the page cache"),
        load("fetch-cold", 6, Work::Fetch { is_cold: true }, "a backlog from the disk"),
        load("catch-up", 100, Work::CatchUp, "20 × 1 kB, 200 requests/s, beside a reader of a backlog"),
    ] },
    Group { name: "scale", title: "Many connections and partitions", loads: &[
        load("connections-100", 100, Work::Produce(Requests::of(4, 4).over(100)), "100 connections, 4 × 4 kB"),
        load("connections-1000", 100, Work::Produce(Requests::of(4, 4).over(1000)), "1,000 connections, 4 × 4 kB"),
        load("10000x100", 10_000, Work::Produce(Requests::of(100, 1)), "10,000 partitions, 100 × 1 kB"),
    ] },
    Group { name: "tls", title: "TLS and authentication", loads: &[
        load("tls-produce", 6, Work::Produce(Requests::of(1, 64)), "6 partitions, 1 × 64 kB").secured(),
        load("tls-fetch", 6, Work::Fetch { is_cold: false }, "a backlog from the page cache").secured(),
    ] },
    Group { name: "process", title: "Start and recovery", loads: &[
        load("restart", 6, Work::Restart, "start, idle, SIGKILL with a large log"),
    ] },
];

/// The values of `--loads`: `all`, and each group followed by its loads.
pub fn names() -> Vec<&'static str> {
    let groups = GROUPS.iter().flat_map(|group| {
        let loads = group.loads.iter().map(|load| load.name);
        [group.name].into_iter().chain(loads)
    });
    ["all"].into_iter().chain(groups).collect()
}

/// The loads that these values of `--loads` choose, in the order in which they run.
pub fn select(names: &[impl AsRef<str>]) -> Vec<Load> {
    let is_named = |name: &str| names.iter().any(|named| named.as_ref() == name);
    let chosen = GROUPS.iter().flat_map(|group| {
        let is_whole = is_named("all") || is_named(group.name);
        let loads = group.loads.iter().copied();
        loads.filter(move |load| is_whole || is_named(load.name))
    });
    chosen.collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_name_chooses_one_load_or_one_group() {
        assert_eq!(names().len(), BTreeSet::from_iter(names()).len());
        let chosen = select(&["paced", "shapes", "6x6"]);
        let chosen: Vec<_> = chosen.iter().map(|load| load.name).collect();
        assert_eq!(chosen, ["6x1", "6x6", "100x32", "1000x100", "paced"]);
        assert_eq!(select(&["all"]).len(), names().len() - GROUPS.len() - 1);
    }
}
