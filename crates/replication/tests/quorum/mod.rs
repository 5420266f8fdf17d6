//! Partitions that commit by quorum, and their controller, run the decisions of this crate.
//!
//! After every step, no two leaders have committed different records at one offset, and each leader has the committed records of
//! its own and all earlier epochs. After the faults end, the partition finishes its changes and commits another record.
//!
//! The tests assume that records are flushed before they are acknowledged, that at most one disk fails, and that unclean
//! elections are disabled. While a log is shortened unnoticed, no election reaches its time limit. Any number of nodes can crash,
//! lose power or be unreachable.

mod defects;
mod explore;
mod random_orders;
mod scripts;
mod searches;
mod world;

use dlog_replication::quorum::CommitRule;

use world::{Budget, Scenario};

const THREE_REPLICAS: Scenario = Scenario {
    nodes: 3,
    replicas: 3,
    rule: CommitRule::Quorum,
    min_insync_values: &[2],
    targets: &[],
    slow_node: None,
    budget: Budget::LARGE,
};

const FIVE_REPLICAS: Scenario = Scenario {
    nodes: 5,
    replicas: 5,
    ..THREE_REPLICAS
};
