//! Reads the groups of a source, and their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_broker_node::partitions::PartitionKey;
use dlog_client::{ClientError, Connection, CoordinatorKind, ListedGroup};
use dlog_metadata::TopicImage;
use dlog_metadata::mirror::{Mirror, Mirrored};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, GroupId, MetadataRequest, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::source::{SourceClient, SourceError, topic_name};
use super::survey::Patterns;

/// The version of OffsetFetch that reports open transactions, and that all sources serve.
const STABLE_OFFSETS: i16 = 7;

/// The topics whose offsets are read, by name.
pub(super) type Scope<'a> = BTreeMap<&'a str, (&'a TopicImage, &'a Mirrored)>;

/// The offset and the text of the commit in each partition.
pub(super) type Offsets = BTreeMap<PartitionKey, (i64, String)>;

/// The groups of a source.
pub(super) struct Listing {
    pub patterns: Patterns,
    /// Those that match the patterns.
    pub groups: Vec<ListedGroup>,
    /// The names of the others.
    pub unmatched: Vec<String>,
}

impl Listing {
    pub(super) async fn of(source: &SourceClient, mirror: &Mirror) -> Result<Self, SourceError> {
        let patterns = Patterns::new(&mirror.plan.groups).map_err(SourceError::Unavailable)?;
        // This checks the cluster id.
        source.topics(Some(&[])).await?;
        let mut groups = Vec::new();
        for broker in source.client.cluster().await?.brokers {
            groups.extend(source.client.groups_at(broker.id).await?);
        }
        let unmatched = groups.extract_if(.., |it| !patterns.has(&it.group));
        let unmatched = unmatched.map(|it| it.group).collect();
        Ok(Self {
            patterns,
            groups,
            unmatched,
        })
    }
}

/// Reads the offsets of one group in some topics.
pub(super) struct Reader<'a> {
    pub source: &'a SourceClient,
    pub scope: &'a Scope<'a>,
    pub group: &'a str,
}

impl Reader<'_> {
    /// Returns the committed offsets. If `is_stable`, it fails while an open transaction has an offset in the scope.
    pub(super) async fn committed(&self, is_stable: bool) -> Result<Offsets, ClientError> {
        let all = if is_stable {
            self.source.client.stable_committed(self.group).await
        } else {
            self.source.client.committed(self.group).await
        };
        if all
            .as_ref()
            .is_err_and(|it| it.response_error() == Some(ResponseError::UnstableOffsetCommit))
        {
            return self.stable_in_scope().await;
        }
        let mut offsets = Offsets::new();
        for ((topic, index), it) in all? {
            self.add(&mut offsets, (&topic, index), 0, (it.offset, it.metadata))?;
        }
        Ok(offsets)
    }

    async fn stable_in_scope(&self) -> Result<Offsets, ClientError> {
        let topics = self.scope.values().map(|(topic, _)| {
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(&topic.name))
                .with_partition_indexes((0..).take(topic.partitions.len()).collect())
        });
        let request = OffsetFetchRequest::default()
            .with_group_id(self.group_id())
            .with_topics(Some(topics.collect()))
            .with_require_stable(true);
        let answer = self
            .coordinator()
            .await?
            .call(&request, STABLE_OFFSETS)
            .await?;
        self.check(answer.error_code)?;
        let mut offsets = Offsets::new();
        for topic in answer.topics {
            for it in topic.partitions {
                let commit = (
                    it.committed_offset,
                    it.metadata.unwrap_or_default().to_string(),
                );
                self.add(
                    &mut offsets,
                    (&topic.name, it.partition_index),
                    it.error_code,
                    commit,
                )?;
            }
        }
        Ok(offsets)
    }

    /// Returns the start offsets of a share group. The error of a partition fails it, and does not pass for a deletion.
    pub(super) async fn share_starts(&self) -> Result<Offsets, ClientError> {
        let asked = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(self.group_id());
        let request =
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked.with_topics(None)]);
        let mut offsets = Offsets::new();
        for group in self.coordinator().await?.call(&request, 0).await?.groups {
            self.check(group.error_code)?;
            for topic in group.topics {
                for it in topic.partitions {
                    let start = (it.start_offset, String::new());
                    self.add(
                        &mut offsets,
                        (&topic.topic_name, it.partition_index),
                        it.error_code,
                        start,
                    )?;
                }
            }
        }
        Ok(offsets)
    }

    pub(super) async fn coordinator(&self) -> Result<Arc<Connection>, ClientError> {
        self.source
            .client
            .coordinator(CoordinatorKind::Group, self.group)
            .await
    }

    fn group_id(&self) -> GroupId {
        GroupId(StrBytes::from_string(self.group.to_owned()))
    }

    fn check(&self, error_code: i16) -> Result<(), ClientError> {
        ClientError::check(
            error_code,
            || format!("offsets of group {}", self.group),
            None,
        )
    }

    fn add(
        &self,
        offsets: &mut Offsets,
        (topic, index): (&str, i32),
        error_code: i16,
        commit: (i64, String),
    ) -> Result<(), ClientError> {
        if let Some((topic, _)) = self.scope.get(topic) {
            self.check(error_code)?;
            offsets.extend((commit.0 >= 0).then_some(((topic.id, index), commit)));
        }
        Ok(())
    }
}

/// Returns those of these topics that a broker of the source still shows, with the ids that the mirror knows.
pub(super) async fn same_topics(
    broker: &Connection,
    scope: &Scope<'_>,
    ids: BTreeSet<Uuid>,
) -> Result<BTreeSet<Uuid>, ClientError> {
    let asked = scope.values().filter(|(topic, _)| ids.contains(&topic.id));
    let asked = asked
        .map(|(topic, _)| MetadataRequestTopic::default().with_name(Some(topic_name(&topic.name))));
    let request = MetadataRequest::default()
        .with_topics(Some(asked.collect()))
        .with_allow_auto_topic_creation(false);
    let answer = broker.call(&request, 12).await?;
    let same = answer.topics.iter().filter_map(|it| {
        let (topic, mirrored) = scope.get(it.name.as_ref()?.as_str())?;
        let is_same = mirrored.source_id.is_nil() || mirrored.source_id == it.topic_id;
        (it.error_code == 0 && is_same).then_some(topic.id)
    });
    let mut same_ids = BTreeSet::new();
    same_ids.extend(same);
    Ok(same_ids)
}
