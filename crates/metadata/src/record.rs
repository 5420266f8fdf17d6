//! The changes of the cluster's metadata, and their encoding.
//!
//! One change (a list of records that belong together) is one log record. Its value is the JSON
//! `{"v":1,"records":[…]}`. It is readable with any tool, and extensible, because unknown fields are skipped.
//! `v` is the oldest version of the encoding that has all these records, so that older releases refuse only
//! changes that they would misread.
//!
//! *Nodes of older releases read and write these types during a rolling upgrade.* The documentation of `tests/messages` lists the
//! compatible changes. Its samples show the JSON that older releases read.

pub use dlog_replication::{PartitionState, ReportedIsr};
use dlog_security::acl::Acl;
use dlog_security::quota::{QuotaEntity, is_byte_rate};
use dlog_security::scram::{Credential, ScramMechanism};
use dlog_security::{AccessMode, Secret, UserName};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::configs::group::queue::needs_queue_version;
use crate::image::MetadataError;
use crate::mirror::{Mirror, Mirrored};
use crate::restore::Restore;
use crate::tiering::TieringChange;

/// Newest version of the encoding that this release can read.
pub const ENCODING_VERSION: u32 = 15;

/// The newest version to which [`LevelRaised`](MetadataRecord::LevelRaised) raises a cluster. Records of [`SECURITY_VERSION`] do
/// without, so that a cluster that has none of them can go back to an older release.
pub const NEWEST_LEVEL: u32 = 3;

/// The first version of the encoding with users, ACLs and quotas. *These records are written only while every registered broker
/// reads it*: the level of the image does not suffice, because a broker may return to an older release.
pub const SECURITY_VERSION: u32 = 4;

/// The first version of the encoding with restores from object storage. The rule of [`SECURITY_VERSION`] applies to it, too.
pub const RESTORE_VERSION: u32 = 5;

/// The first version whose readers obey `dlog.append.condition`. It has no records of its own: older releases would read the
/// setting and ignore it. The rule of [`SECURITY_VERSION`] applies to that setting.
pub const CONDITION_VERSION: u32 = 6;

/// The first version whose readers obey `dlog.schema.check` and `dlog.schema.check.key`. It has no records of its own either.
pub const SCHEMA_CHECK_VERSION: u32 = 7;

/// The first version of the encoding with mirrors. The rule of [`SECURITY_VERSION`] applies to it, too.
pub const MIRROR_VERSION: u32 = 8;

/// The first version of the encoding with tiered storage. The rule of [`SECURITY_VERSION`] applies to it, too.
pub const TIERING_VERSION: u32 = 9;

/// The first version of the encoding with address ranges in ACLs. The rule of [`SECURITY_VERSION`] applies to it, too.
pub const ACL_RANGE_VERSION: u32 = 10;

/// The first version whose readers obey [verdicts](crate::verdicts). It has no records of its own, and older readers may stay in the
/// cluster.
pub const VERDICT_VERSION: u32 = 11;

/// The first version whose readers obey the [settings of queues](crate::configs::group::queue). Older ones would ignore the order of
/// keys, and drop records that wait for a dead letter. The rule of [`SECURITY_VERSION`] applies to it, too.
pub const QUEUE_VERSION: u32 = 12;

/// The first version whose nodes coordinate streams groups (KIP-1071). No record of the metadata needs it.
pub const STREAMS_VERSION: u32 = 12;

/// The first version of the encoding with ACLs for groups of users, and with other quotas than those for bytes. The rule of
/// [`SECURITY_VERSION`] applies to it, too.
pub const TEAMS_VERSION: u32 = 13;

/// The first version whose nodes obey [replica flags](crate::replica_flags) and vote in partition elections. It has no records of
/// its own, so it does not prevent a downgrade.
pub const VOTES_VERSION: u32 = 14;

/// The first version whose nodes obey `dlog.deletion.protection`. The rule of [`SECURITY_VERSION`] applies to that setting.
pub(crate) const DELETION_PROTECTION_VERSION: u32 = 14;

/// The first version whose nodes obey commit rules. The rule of [`SECURITY_VERSION`] applies to `dlog.commit=quorum`.
#[doc(hidden)]
pub const QUORUM_VERSION: u32 = 14;

/// The first version whose nodes apply the ACLs of a topic to its automatic dead-letter topic, and report the unfinished records of
/// share groups for retention. It has no records of its own, so it does not prevent a downgrade.
pub const KEPT_JOBS_VERSION: u32 = 15;

/// The address of a broker for one of its listeners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Name of the listener.
    pub listener: String,
    /// Host name or address that clients connect to.
    pub host: String,
    /// Port that clients connect to.
    pub port: u16,
}

/// The owner of a setting.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigResource {
    /// The topic with this name.
    Topic(String),
    /// The broker with this node id; `None` is the default of all brokers.
    Broker(Option<i32>),
    /// The group with this id. The group may not exist.
    Group(String),
    /// The client metrics subscription with this name (KIP-714).
    ClientMetrics(String),
}

/// A partition after an election, or after a change of its replicas or ISR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    /// Index in the topic.
    pub index: i32,
    /// The partition epoch from which the change was planned. If the partition has another epoch now, the change is refused.
    pub from: i32,
    /// The new state.
    pub state: PartitionState,
}

/// The state of a registered broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BrokerLife {
    /// It opens its logs, and leads no partition yet.
    Starting,
    /// It does not answer. Other brokers lead its partitions.
    Fenced,
    /// It serves clients.
    #[default]
    Active,
    /// It is about to stop, and hands over the partitions that it leads.
    Stopping,
}

/// One change of the cluster's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum MetadataRecord {
    /// The cluster got its id. Happens once.
    ClusterId {
        /// 22 characters, URL-safe base64 of a UUID, as Kafka writes it.
        cluster_id: String,
    },
    /// A broker started or changed its endpoints.
    BrokerRegistered {
        /// Node id.
        node_id: i32,
        /// Its listeners with their addresses.
        endpoints: Vec<Endpoint>,
        /// Rack, for placement.
        rack: Option<String>,
        /// Id of its data folder (KIP-858); records of earlier releases have none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        directory_id: Option<Uuid>,
        /// The epoch of this registration. It is higher than the epochs of all earlier registrations, of any broker. 0 in records
        /// of earlier releases, whose only broker is never fenced.
        #[serde(default, skip_serializing_if = "is_zero")]
        epoch: i64,
        /// The newest version of the encoding that the broker can read.
        #[serde(default = "first_level")]
        reads: u32,
        /// Random id of the process that registered, and the number of its renewals ([`renewal`](crate::renewal)). Earlier
        /// releases do not write it, and drop it from records that they send on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        run: Option<Uuid>,
    },
    /// A broker was fenced, serves again, or is about to stop.
    BrokerLifeChanged {
        /// Node id.
        node_id: i32,
        /// The epoch of the broker's registration. A record for an older registration is refused.
        epoch: i64,
        /// The new state.
        life: BrokerLife,
    },
    /// The removal of a broker began or was cancelled. During the removal its partitions move to other brokers.
    BrokerLeaving {
        /// Node id.
        node_id: i32,
        /// Whether it is being removed.
        is_leaving: bool,
    },
    /// A broker left the cluster for good.
    BrokerRemoved {
        /// Node id.
        node_id: i32,
    },
    /// All brokers can read a newer version of the encoding. Later records may use it.
    LevelRaised {
        /// The version.
        level: u32,
    },
    /// Epochs of registrations up to this one are in use.
    BrokerEpochsGiven {
        /// The last one.
        last: i64,
    },
    /// A topic was created, without partitions yet.
    TopicCreated {
        /// Id of this incarnation of the topic.
        topic_id: Uuid,
        /// Name.
        name: String,
        /// The number of replicas was chosen explicitly. Otherwise it follows the size of the cluster.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_given_replicas: bool,
    },
    /// Leaders, in-sync replicas or replicas of partitions of a topic changed.
    PartitionsChanged {
        /// The topic.
        topic_id: Uuid,
        /// The partitions.
        partitions: Vec<PartitionChange>,
    },
    /// Partitions were added at the end.
    PartitionsAdded {
        /// The topic.
        topic_id: Uuid,
        /// Index of the first added partition, which is the old number of partitions.
        first: i32,
        /// The added partitions.
        partitions: Vec<PartitionState>,
    },
    /// A topic was deleted with all its partitions and settings. The image keeps it until its folders are
    /// deleted, so that a start after a crash knows which folders it may delete.
    TopicDeleted {
        /// The topic.
        topic_id: Uuid,
    },
    /// A node has no folder of a deleted topic any more. When this is recorded for all nodes that had one, the image drops
    /// the topic.
    DeletedTopicForgotten {
        /// The topic.
        topic_id: Uuid,
        /// The node; earlier releases had only one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<i32>,
    },
    /// A setting was set, or removed so that its default applies again.
    ConfigChanged {
        /// The owner of the setting.
        resource: ConfigResource,
        /// Name of the setting.
        name: String,
        /// New value; `None` removes it.
        value: Option<String>,
    },
    /// A block of producer ids was allocated. Ids below `next` are never allocated again.
    ProducerIdsAllocated {
        /// First id that is still free.
        next: i64,
    },
    /// A user got a password for a mechanism, or changed it.
    CredentialSet {
        /// The user.
        user: UserName,
        /// What the server stores of the password.
        credential: Credential,
        /// A random number. A changed credential keeps its first one.
        number: u64,
    },
    /// A user lost the password for a mechanism.
    CredentialRemoved {
        /// The user.
        user: UserName,
        /// The mechanism.
        mechanism: ScramMechanism,
    },
    /// The cluster got the secret from which the salts of unknown users are derived.
    LoginSecretSet {
        /// 32 random bytes.
        secret: Secret,
    },
    /// An ACL was added.
    AclAdded {
        /// The ACL.
        acl: Acl,
    },
    /// An ACL was removed.
    AclRemoved {
        /// The ACL.
        acl: Acl,
    },
    /// The ACLs decide from now on, or no longer.
    AccessModeChanged {
        /// The new mode.
        mode: AccessMode,
    },
    /// A quota was set or removed.
    QuotaChanged {
        /// The clients that it applies to.
        entity: QuotaEntity,
        /// The name of the quota, as in Kafka.
        key: String,
        /// The new value, a number; `None` removes the quota.
        value: Option<String>,
    },
    /// The restore of a topic from object storage began, or all its partitions are restored.
    RestoreChanged {
        /// The topic.
        topic_id: Uuid,
        /// The source of its records; `None` at the end.
        restore: Option<Restore>,
    },
    /// A mirror was created, changed or deleted.
    MirrorChanged {
        /// Its name.
        name: String,
        /// Its state; `None` after its deletion.
        mirror: Option<Box<Mirror>>,
    },
    /// A topic joined a mirror, changed its state there, or left it.
    MirroredChanged {
        /// The topic.
        topic_id: Uuid,
        /// Its state; `None` after the deletion of the mirror.
        mirrored: Option<Box<Mirrored>>,
    },
    /// The state of tiered storage changed.
    TieringChanged {
        /// The change.
        change: TieringChange,
    },
}

impl MetadataRecord {
    /// The oldest version of the encoding that has this record. *A record is written only when the level of the image
    /// ([`LevelRaised`](Self::LevelRaised)) has reached that version.*
    fn since_version(&self) -> u32 {
        match self {
            Self::AclAdded { acl } | Self::AclRemoved { acl } if acl.has_group() => TEAMS_VERSION,
            Self::QuotaChanged { key, .. } if !is_byte_rate(key) => TEAMS_VERSION,
            Self::AclAdded { acl } | Self::AclRemoved { acl } if acl.has_range() => {
                ACL_RANGE_VERSION
            }
            Self::CredentialSet { .. }
            | Self::CredentialRemoved { .. }
            | Self::LoginSecretSet { .. }
            | Self::AclAdded { .. }
            | Self::AclRemoved { .. }
            | Self::AccessModeChanged { .. }
            | Self::QuotaChanged { .. } => SECURITY_VERSION,
            Self::ConfigChanged {
                resource: ConfigResource::Group(_),
                name,
                ..
            } if needs_queue_version(name) => QUEUE_VERSION,
            Self::RestoreChanged { .. } => RESTORE_VERSION,
            Self::MirrorChanged { .. } | Self::MirroredChanged { .. } => MIRROR_VERSION,
            Self::TieringChanged { .. } => TIERING_VERSION,
            Self::BrokerLifeChanged { .. }
            | Self::BrokerLeaving { .. }
            | Self::BrokerRemoved { .. }
            | Self::LevelRaised { .. }
            | Self::BrokerEpochsGiven { .. }
            | Self::PartitionsChanged { .. }
            | Self::DeletedTopicForgotten { node: Some(_), .. } => 3,
            Self::DeletedTopicForgotten { .. } => 2,
            _ => 1,
        }
    }
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// The version that a broker can read if its registration does not say so.
fn first_level() -> u32 {
    2
}

#[derive(Serialize, Deserialize)]
struct Change<'a> {
    v: u32,
    records: std::borrow::Cow<'a, [MetadataRecord]>,
}

/// Encodes records that belong together.
///
/// # Errors
/// [`MetadataError::Encoding`] when serialization fails.
pub fn encode_change(records: &[MetadataRecord]) -> Result<Vec<u8>, MetadataError> {
    let change = Change {
        v: records
            .iter()
            .map(MetadataRecord::since_version)
            .max()
            .unwrap_or(1),
        records: records.into(),
    };
    serde_json::to_vec(&change).map_err(|e| MetadataError::Encoding(e.to_string()))
}

/// Decodes the output of [`encode_change`].
///
/// # Errors
/// [`MetadataError::Encoding`] when the bytes are not a valid change, or have a newer version.
pub fn decode_change(bytes: &[u8]) -> Result<Vec<MetadataRecord>, MetadataError> {
    #[derive(Deserialize)]
    struct Version {
        v: u32,
    }
    let failed = |e: serde_json::Error| MetadataError::Encoding(e.to_string());
    let version: Version = serde_json::from_slice(bytes).map_err(failed)?;
    if version.v > ENCODING_VERSION {
        return Err(MetadataError::Encoding(format!(
            "written by a newer release (encoding {}, known {ENCODING_VERSION})",
            version.v
        )));
    }
    let change: Change<'_> = serde_json::from_slice(bytes).map_err(failed)?;
    Ok(change.records.into_owned())
}

/// The JSON of a change without the keys of users, for dumps. `None` if the bytes have no such keys, or are no change.
pub fn without_secrets(json: &[u8]) -> Option<Vec<u8>> {
    #[derive(Serialize, Deserialize)]
    struct Change {
        v: u32,
        records: Vec<MetadataRecord>,
    }
    let mut change: Change = serde_json::from_slice(json).ok()?;
    let secrets = change.records.iter_mut().flat_map(|record| match record {
        MetadataRecord::CredentialSet { credential, .. } => {
            vec![&mut credential.stored_key, &mut credential.server_key]
        }
        MetadataRecord::LoginSecretSet { secret } => vec![secret],
        _ => Vec::new(),
    });
    match secrets.map(std::mem::take).count() {
        0 => None,
        _ => serde_json::to_vec(&change).ok(),
    }
}

#[cfg(test)]
mod tests {
    use dlog_messages::{check, check_with, newer, released};

    use super::*;

    /// The newest versions of the encoding that the releases read.
    const READ_BY_7DB9643: u32 = 3;
    const READ_BY_84E6AF41: u32 = 5;
    const READ_BY_1AB28E9F: u32 = 9;
    const READ_BY_E5D09B35: u32 = 14;

    #[test]
    fn nodes_of_released_versions_read_these_records_and_write_them() {
        check::<MetadataRecord>("MetadataRecord");
        check::<ConfigResource>("ConfigResource");
        check::<BrokerLife>("BrokerLife");
        // Each record also keeps the version of its encoding.
        check_with("Change", |text| {
            let records = decode_change(text.as_bytes()).map_err(serde::de::Error::custom)?;
            let written = encode_change(&records).map_err(serde::de::Error::custom)?;
            serde_json::from_slice(&written)
        });
    }

    #[test]
    fn an_unknown_record_is_an_error() {
        let error = decode_change(br#"{"v":3,"records":[{"type":"not_known_yet"}]}"#).unwrap_err();
        assert!(error.to_string().contains("not_known_yet"), "{error}");
    }

    #[test]
    fn a_record_that_releases_do_not_know_has_a_newer_encoding() {
        let added = |before, release| {
            let known = released(before, "MetadataRecord");
            let mut added = released(release, "MetadataRecord");
            added.retain(|sample| known.iter().all(|old| old["type"] != sample["type"]));
            assert!(!added.is_empty());
            added
        };
        // These samples extend existing types of records. They follow those of the release before.
        let extended = released("a9d0fbaf", "MetadataRecord")
            .split_off(released("1ab28e9f", "MetadataRecord").len());
        for (samples, readable) in [
            (added("7db9643", "84e6af41"), READ_BY_7DB9643),
            (added("84e6af41", "1ab28e9f"), READ_BY_84E6AF41),
            (extended, READ_BY_1AB28E9F),
            (newer("MetadataRecord"), READ_BY_E5D09B35),
        ] {
            for sample in samples {
                let record: MetadataRecord = serde_json::from_value(sample).unwrap();
                assert!(record.since_version() > readable, "{record:?}");
            }
        }
    }
}
