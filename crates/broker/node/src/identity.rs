//! The identity of a data folder: `meta.properties`, as Kafka has it. The metadata have the same values, so a lost file
//! is created again.

use std::path::Path;

use dlog_controller::VoterId;
use dlog_env::Random;
use dlog_metadata::MetadataImage;
use dlog_storage::disk::{self, Disk};
use uuid::Uuid;

use crate::error::{BrokerError, Result};

/// Name of the file.
pub const FILE: &str = "meta.properties";

/// Identity of a data folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Id of the node that owns the folder.
    pub node_id: i32,
    /// Id of the folder (KIP-858).
    pub directory_id: Uuid,
}

/// Writes a UUID as Kafka does: URL-safe base64 without padding, 22 characters.
pub fn kafka_uuid(id: Uuid) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = id.as_u128();
    // 128 bits are 21 digits of 6 bits and one of the last 2 bits, padded with zeros.
    (0..22)
        .map(|i| {
            let digit = if i < 21 {
                (bits >> (122 - 6 * i)) & 63
            } else {
                (bits & 3) << 4
            };
            char::from(ALPHABET[digit as usize])
        })
        .collect()
}

/// Reads what [`kafka_uuid`] writes.
pub fn parse_kafka_uuid(text: &str) -> Option<Uuid> {
    if text.len() != 22 {
        return None;
    }
    let mut bits: u128 = 0;
    for (i, byte) in text.bytes().enumerate() {
        let digit = match byte {
            b'A'..=b'Z' => byte - b'A',
            b'a'..=b'z' => byte - b'a' + 26,
            b'0'..=b'9' => byte - b'0' + 52,
            b'-' => 62,
            b'_' => 63,
            _ => return None,
        };
        bits = if i < 21 {
            bits << 6 | u128::from(digit)
        } else {
            bits << 2 | u128::from(digit >> 4)
        };
    }
    Some(Uuid::from_u128(bits))
}

/// Reads the identity. A missing file is created from the metadata, or with new ids.
///
/// # Errors
/// When the file or the metadata is of another node or cluster, or the file cannot be read or written.
pub fn load_or_create(
    disk: &dyn Disk,
    data_dir: &Path,
    node_id: Option<i32>,
    wanted_cluster_id: Option<&str>,
    image: &MetadataImage,
    voter: Option<VoterId>,
    random: &Random,
) -> Result<Identity> {
    let path = data_dir.join(FILE);
    let io = |operation, source| BrokerError::Io {
        operation,
        path: path.clone(),
        source,
    };
    let exists = disk
        .list(data_dir)
        .map_err(|e| io("list the directory of", e))?;
    let is_missing = !exists.iter().any(|entry| entry.name == FILE);
    let identity = if is_missing {
        remembered(image, node_id, wanted_cluster_id, voter, random)
    } else {
        let text = disk::read_file(disk, &path, 64 << 10).map_err(|e| io("read", e))?;
        Identity::from_text(&String::from_utf8_lossy(&text)).map_err(|reason| {
            let reason = format!("{reason}: remove the file, and the next start creates it again");
            BrokerError::Identity {
                path: path.clone(),
                reason,
            }
        })?
    };
    check(&identity, node_id, wanted_cluster_id).map_err(|reason| BrokerError::Identity {
        path: path.clone(),
        reason,
    })?;
    if is_missing {
        if image.cluster_id().is_some() {
            tracing::warn!(event = "file_made_again", path = %path.display(), cluster = identity.cluster_id, "the file was missing: it is created again from the metadata");
        }
        write(disk, data_dir, &identity)?;
    }
    Ok(identity)
}

/// Updates the file with the identity in the controller's folder.
///
/// # Errors
/// When the file cannot be read or written.
pub fn adopt(disk: &dyn Disk, data_dir: &Path, voter: VoterId) -> Result<()> {
    match read(disk, data_dir) {
        Some(known) if known.voter() != voter => {
            let identity = Identity {
                node_id: voter.node,
                directory_id: voter.directory,
                ..known
            };
            write(disk, data_dir, &identity)
        }
        // Without the file the next start makes it from the metadata.
        _ => Ok(()),
    }
}

/// Rewrites the file if it contradicts the metadata, which has checksums.
pub fn repair(
    disk: &dyn Disk,
    data_dir: &Path,
    image: &MetadataImage,
    voter: VoterId,
) -> Result<()> {
    let Some(cluster_id) = image.cluster_id().map(str::to_owned) else {
        return Ok(());
    };
    let identity = Identity {
        cluster_id,
        node_id: voter.node,
        directory_id: voter.directory,
    };
    if read(disk, data_dir).as_ref() == Some(&identity) {
        return Ok(());
    }
    tracing::warn!(event = "file_made_again", path = %data_dir.join(FILE).display(), cluster = identity.cluster_id, "the file was damaged or missing: it is created again from the metadata");
    write(disk, data_dir, &identity)
}

/// The identity of a folder that has one.
pub fn read(disk: &dyn Disk, data_dir: &Path) -> Option<Identity> {
    read_file(disk, &data_dir.join(FILE))
}

/// The identity in a file, if it has one.
pub fn read_file(disk: &dyn Disk, path: &Path) -> Option<Identity> {
    let text = disk::read_file(disk, path, 64 << 10).ok()?;
    Identity::from_text(&String::from_utf8_lossy(&text)).ok()
}

/// Writes the identity of a data folder.
///
/// # Errors
/// When the file cannot be written.
pub fn write(disk: &dyn Disk, data_dir: &Path, identity: &Identity) -> Result<()> {
    write_file(disk, &data_dir.join(FILE), identity)
}

/// Writes an identity into a file.
pub fn write_file(disk: &dyn Disk, path: &Path, identity: &Identity) -> Result<()> {
    let written = disk::replace_file(disk, path, identity.to_text().as_bytes());
    written.map_err(|source| BrokerError::Io {
        operation: "write",
        path: path.to_path_buf(),
        source,
    })
}

/// The identity in the metadata. Ids that the metadata do not have are new.
fn remembered(
    image: &MetadataImage,
    node_id: Option<i32>,
    wanted_cluster_id: Option<&str>,
    voter: Option<VoterId>,
    random: &Random,
) -> Identity {
    let cluster_id = image.cluster_id().or(wanted_cluster_id);
    // Metadata without a voter are those of a release that had a single broker.
    let only = image.brokers().next().filter(|_| voter.is_none());
    let known = voter.map(|voter| (voter.node, Some(voter.directory)));
    let known = known.or_else(|| only.map(|broker| (broker.node_id, broker.directory_id)));
    let (known_node, directory) = known.unzip();
    Identity {
        cluster_id: cluster_id.map_or_else(|| kafka_uuid(random.uuid()), str::to_owned),
        node_id: known_node.or(node_id).unwrap_or(1),
        directory_id: directory.flatten().unwrap_or_else(|| random.uuid()),
    }
}

fn check(
    identity: &Identity,
    node_id: Option<i32>,
    wanted_cluster_id: Option<&str>,
) -> Result<(), String> {
    if let Some(node_id) = node_id
        && identity.node_id != node_id
    {
        return Err(format!(
            "the directory belongs to node {}, but this is node {node_id}: set node.id to {}, or choose another data directory",
            identity.node_id, identity.node_id
        ));
    }
    match wanted_cluster_id {
        Some(wanted) if wanted != identity.cluster_id => Err(format!(
            "the directory belongs to cluster {}, not {wanted}: choose another data directory",
            identity.cluster_id
        )),
        _ => Ok(()),
    }
}

impl Identity {
    /// The node as it takes part in the metadata quorum.
    pub fn voter(&self) -> VoterId {
        VoterId {
            node: self.node_id,
            directory: self.directory_id,
        }
    }

    fn to_text(&self) -> String {
        format!(
            "version=1\ncluster.id={}\nnode.id={}\ndirectory.id={}\n",
            self.cluster_id,
            self.node_id,
            kafka_uuid(self.directory_id)
        )
    }

    fn from_text(text: &str) -> Result<Self, String> {
        let value = |name: &str| {
            let mut lines = text.lines().filter_map(|line| line.trim().split_once('='));
            lines
                .find(|(key, _)| *key == name)
                .map(|(_, value)| value.trim())
                .filter(|value| !value.is_empty())
                .ok_or_else(|| format!("{name} is missing"))
        };
        if value("version")? != "1" {
            return Err("the version is not 1: a newer release wrote it".to_owned());
        }
        let node_id = value("node.id")?
            .parse()
            .map_err(|_| "node.id is not a number".to_owned())?;
        let directory_id = parse_kafka_uuid(value("directory.id")?)
            .ok_or("directory.id is not an id of 22 characters")?;
        Ok(Self {
            cluster_id: value("cluster.id")?.to_owned(),
            node_id,
            directory_id,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_are_written_as_kafka_writes_them() {
        // Uuid.METADATA_TOPIC_ID of Kafka is (0, 1).
        assert_eq!(kafka_uuid(Uuid::from_u128(1)), "AAAAAAAAAAAAAAAAAAAAAQ");
        for id in [
            Uuid::nil(),
            Uuid::max(),
            Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        ] {
            assert_eq!(parse_kafka_uuid(&kafka_uuid(id)), Some(id));
        }
        assert_eq!(parse_kafka_uuid("short"), None);
        assert_eq!(parse_kafka_uuid("!!!!!!!!!!!!!!!!!!!!!!"), None);
    }

    #[test]
    fn an_identity_is_read_back_from_its_text() {
        let identity = Identity {
            cluster_id: "c".to_owned(),
            node_id: 7,
            directory_id: Uuid::from_u128(5),
        };
        assert_eq!(Identity::from_text(&identity.to_text()), Ok(identity));
        assert!(Identity::from_text("version=1\nnode.id=1\n").is_err());
    }
}
