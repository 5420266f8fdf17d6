//! The offsets of a group with the lag that its coordinator has measured.
//!
//! The difference of two offsets also counts transaction markers, the gap of a recovery, and records that members of a share group
//! have finished. Only the brokers know of these.

use std::sync::Arc;

use bytes::Bytes;
use dlog_protocol::client::EncodedRequest;
use dlog_protocol::{FieldError, FieldReader, ProtocolError};
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ApiKey, DescribeShareGroupOffsetsRequest};

use crate::cluster::Client;
use crate::connection::Connection;
use crate::error::{ClientError, Result};
use crate::groups::{CommittedOffset, CommittedOffsets, fetch_offsets, id, only};

/// A tagged field of OffsetFetch that only dlog knows; other brokers skip it. In a group of the request it is empty, and asks for
/// the lag. In a partition of the answer it has the lag as an INT64.
pub const LAG_TAG: i32 = 10_000;

/// The version of DescribeShareGroupOffsets that adds the lag to the answer (KIP-1226). Its request is unchanged.
const SHARE_LAG_VERSION: i16 = 1;

/// One group in the answer to DescribeShareGroupOffsets.
struct ShareOffsets {
    offsets: CommittedOffsets,
    error_code: i16,
    error_message: Option<String>,
}

impl Client {
    /// As [`Client::committed`], with the lag if the coordinator can measure it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn committed_with_lag(&self, group: &str) -> Result<CommittedOffsets> {
        let asked = OffsetFetchRequestGroup::default()
            .with_group_id(id(group))
            .with_unknown_tagged_field(LAG_TAG, Bytes::new());
        self.ask_group(group, |coordinator| {
            fetch_offsets(coordinator, asked.clone(), false)
        })
        .await
    }

    /// The start offset of a share group in each partition. All records before it are processed; some after it may be, too.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn share_offsets(&self, group: &str) -> Result<CommittedOffsets> {
        let asked = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(id(group))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]);
        let ask = async |coordinator: Arc<Connection>| {
            let has_lag = coordinator.serves::<DescribeShareGroupOffsetsRequest>(SHARE_LAG_VERSION);
            let prepared = if has_lag {
                EncodedRequest::new(&request, SHARE_LAG_VERSION, coordinator.client_id())
                    .map_err(|error| ClientError::Usage(error.to_string()))?
            } else {
                coordinator.prepare(&request, 0)?
            };
            let read = |frame: Bytes| read_share_offsets(&frame, prepared.version());
            let groups = coordinator.read_prepared(&prepared, read).await?;
            let what = || format!("offsets of group {group}");
            let found = only(groups, &what)?;
            ClientError::check(found.error_code, what, found.error_message.as_deref())?;
            Ok(found.offsets)
        };
        self.ask_group(group, ask).await
    }
}

fn read_share_offsets(frame: &[u8], version: i16) -> Result<Vec<ShareOffsets>, ProtocolError> {
    let mut fields = FieldReader::flexible(frame);
    let mut read = || {
        fields.i32("correlation id")?;
        fields.end()?;
        fields.i32("throttle time")?;
        fields.structs("groups", |fields| read_group(fields, version))
    };
    read().map_err(|error| ProtocolError::Malformed {
        api: ApiKey::DescribeShareGroupOffsets,
        version,
        reason: error.to_string(),
    })
}

fn read_group(fields: &mut FieldReader<'_>, version: i16) -> Result<ShareOffsets, FieldError> {
    let mut offsets = CommittedOffsets::new();
    fields.str("group id")?;
    fields.structs("topics", |fields| {
        let topic = fields.str("topic")?;
        fields.uuid("topic id")?;
        fields.structs("partitions", |fields| {
            let (partition, start) = (fields.i32("partition")?, read_start(fields, version)?);
            // A partition that the group has not read yet has no start offset.
            if start.offset >= 0 {
                offsets.insert((topic.to_owned(), partition), start);
            }
            Ok(())
        })
    })?;
    Ok(ShareOffsets {
        offsets,
        error_code: fields.i16("error code")?,
        error_message: fields.opt_str("error message")?.map(str::to_owned),
    })
}

fn read_start(fields: &mut FieldReader<'_>, version: i16) -> Result<CommittedOffset, FieldError> {
    let (offset, leader_epoch) = (fields.i64("start offset")?, fields.i32("leader epoch")?);
    let lag = (version >= SHARE_LAG_VERSION).then(|| fields.i64("lag"));
    let lag = lag.transpose()?.filter(|lag| *lag >= 0);
    fields.i16("error code")?;
    fields.opt_str("error message")?;
    Ok(CommittedOffset {
        offset,
        leader_epoch,
        metadata: String::new(),
        lag,
    })
}
