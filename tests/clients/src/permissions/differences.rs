//! Where Apache Kafka does not do what the table says.

use kafka_protocol::messages::ApiKey;

use super::cases::{Case, Outcome};
use super::client::DIFFERS;

/// A known difference.
#[derive(Debug)]
pub struct Difference {
    /// What differs, for users.
    pub why: &'static str,
    /// Whether a case is an example of it, given what came in Kafka.
    pub explains: fn(case: &Case, came: &str) -> bool,
}

/// All known differences.
pub const DIFFERENCES: &[Difference] = &[
    Difference {
        why: "Kafka lets users with CLUSTER_ACTION send inter-broker requests. dlog stores such an ACL, but it grants nothing.",
        explains: |case, came| {
            case.user.is_node_in_kafka() && came == Outcome::allowed().to_string()
        },
    },
    Difference {
        why: "When Kafka denies DescribeUserScramCredentials, it repeats the error for each user, and does not respond if the request lists no users.",
        explains: |case, _| case.row.api == ApiKey::DescribeUserScramCredentials,
    },
    Difference {
        why: "When Kafka denies AlterShareGroupOffsets, its response reveals the id of an existing topic.",
        explains: |case, came| case.row.api == ApiKey::AlterShareGroupOffsets && came == DIFFERS,
    },
];
