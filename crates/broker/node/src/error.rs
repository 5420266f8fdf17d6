//! Errors of the server, and how storage errors look to Kafka clients.

use std::net::SocketAddr;
use std::path::PathBuf;

use dlog_controller::ControllerError;
use dlog_metadata::MetadataError;
use dlog_storage::StorageError;
use dlog_storage::record::RecordError;
use kafka_protocol::ResponseError;

/// Result of starting or stopping the server.
pub type Result<T, E = BrokerError> = std::result::Result<T, E>;

/// Why the server could not start or stop properly.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// The objects of a recovery cannot be used.
    #[error(transparent)]
    Recovery(#[from] dlog_backup::Error),
    /// A setting is invalid.
    #[error("invalid setting {name}: {reason}")]
    Config {
        /// The setting.
        name: &'static str,
        /// The fault, and the allowed values.
        reason: String,
    },
    /// Certificates or keys cannot be used.
    #[error(transparent)]
    Certificates(#[from] dlog_env::tls::CertificateError),
    /// An address cannot be listened on.
    #[error("cannot listen on {address} ({listener}): {source}")]
    Listen {
        /// Name of the listener.
        listener: String,
        /// The address.
        address: SocketAddr,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The identity file of the data folder does not fit.
    #[error("{path}: {reason}")]
    Identity {
        /// The file.
        path: PathBuf,
        /// The fault, and the way out.
        reason: String,
    },
    /// There are partitions, but no metadata that name their topics.
    #[error(
        "the metadata of this data directory is missing: {metadata} is new or empty, but {partition} contains a topic's records. Restore \
         {metadata} from a backup; or, to start without data, move the partition directories elsewhere. No partition was changed"
    )]
    MetadataLost {
        /// Folder of the metadata.
        metadata: PathBuf,
        /// Folder of one of the partitions.
        partition: PathBuf,
    },
    /// An offline tool has found the journal damaged.
    #[error(
        "the journal is damaged: {damage}. Start the server once, so that its cluster learns of the loss, and stop it cleanly. If it \
         cannot start, run `dlog log replay DATA_DIR --accept-data-loss`"
    )]
    JournalDamaged {
        /// The first damage.
        damage: String,
    },
    /// A file or folder of the data folder cannot be read or written.
    #[error("cannot {operation} {path}: {source}")]
    Io {
        /// The attempted operation.
        operation: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The cluster refuses this node.
    #[error("the cluster refuses this node: {reason}")]
    Refused {
        /// The reason, and the way out.
        reason: String,
    },
    /// The nodes of the cluster have different metadata, and an operator has to choose.
    #[error("{reason}")]
    Split {
        /// The difference, and the way out.
        reason: String,
    },
    /// This node cannot take part in the metadata quorum.
    #[error(transparent)]
    Controller(#[from] ControllerError),
    /// The storage engine failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The metadata could not be read or written.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// The Kafka error that a client gets for a storage error.
pub fn storage_error_code(error: &StorageError) -> ResponseError {
    match error {
        StorageError::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
        StorageError::Record(error) => record_error_code(error),
        StorageError::Undecodable { .. } => ResponseError::InvalidRecord,
        StorageError::TooLarge { .. } => ResponseError::RecordListTooLarge,
        StorageError::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        // Clients abort the transaction and get a new epoch. For librdkafka, a sequence that is out of order would be fatal.
        StorageError::ReusedSequence { .. } => ResponseError::UnknownProducerId,
        StorageError::ProducerFenced { .. } => ResponseError::InvalidProducerEpoch,
        StorageError::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
        StorageError::InvalidTxnState { .. } => ResponseError::InvalidTxnState,
        StorageError::InvalidConfig { .. } => ResponseError::InvalidConfig,
        StorageError::Closed { .. } => ResponseError::NotLeaderOrFollower,
        _ => ResponseError::KafkaStorageError,
    }
}

fn record_error_code(error: &RecordError) -> ResponseError {
    match error {
        // Clients take it for a success.
        RecordError::DuplicateSequence {
            is_committed: true, ..
        } => ResponseError::DuplicateSequenceNumber,
        // Clients send the batch again until it is committed.
        RecordError::DuplicateSequence { .. } => ResponseError::NotEnoughReplicasAfterAppend,
        RecordError::FencedLeaderEpoch { .. } | RecordError::NotLeader { .. } => {
            ResponseError::NotLeaderOrFollower
        }
        RecordError::Offloaded { .. } => ResponseError::KafkaStorageError,
        _ => ResponseError::CorruptMessage,
    }
}
