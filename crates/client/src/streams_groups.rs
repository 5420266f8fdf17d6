//! Descriptions of streams groups (KIP-1071), whose members have tasks. A task reads one partition of each input of its subtopology.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_protocol::newer::streams::{DescribeRequest, DescribedGroup, TaskIds};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, TopicName};

use crate::cluster::Client;
use crate::connection::{Connection, text};
use crate::error::{ClientError, Result};
use crate::groups::{GroupInfo, GroupMember, Partitions, only};

/// The tasks of a member of a streams group. Their names are those of Kafka Streams: `SUBTOPOLOGY_PARTITION`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsTasks {
    /// The instance of the application. Each of its threads is a member.
    pub process_id: String,
    /// The tasks that process records.
    pub active: Vec<String>,
    /// The tasks that keep a copy of the state.
    pub standby: Vec<String>,
}

impl Client {
    /// The tasks of a streams group, by member id.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when no streams group has this name.
    pub async fn streams_tasks(&self, group: &str) -> Result<BTreeMap<String, StreamsTasks>> {
        let ask = async |coordinator: Arc<Connection>| describe(&coordinator, group).await;
        let names = |ids: &[TaskIds]| {
            let of_each = ids.iter().flat_map(|it| {
                it.partitions
                    .iter()
                    .map(|partition| format!("{}_{partition}", it.subtopology))
            });
            of_each.collect()
        };
        let members = self
            .ask_group(group, ask)
            .await?
            .members
            .into_iter()
            .map(|it| {
                let (active, standby) =
                    (names(&it.assignment.active), names(&it.assignment.standby));
                (
                    it.member_id,
                    StreamsTasks {
                        process_id: it.process_id,
                        active,
                        standby,
                    },
                )
            });
        let mut by_member = BTreeMap::new();
        by_member.extend(members);
        Ok(by_member)
    }
}

/// A broker without the API has no such group.
async fn describe(coordinator: &Connection, group: &str) -> Result<DescribedGroup> {
    let what = || format!("group {group}");
    if coordinator.newest::<DescribeRequest>().is_none() {
        ClientError::check(ResponseError::GroupIdNotFound.code(), what, None)?;
    }
    let request = DescribeRequest {
        group_ids: vec![group.to_owned()],
        ..DescribeRequest::default()
    };
    let found = only(coordinator.call(&request, 1).await?.groups, &what)?;
    ClientError::check(found.error_code, what, found.error_message.as_deref())?;
    Ok(found)
}

/// A streams group, with the inputs of the active tasks as the partitions of its members.
pub(crate) async fn streams_group(coordinator: &Connection, group: &str) -> Result<GroupInfo> {
    let found = describe(coordinator, group).await?;
    let sizes = input_sizes(coordinator, &found).await?;
    let partitions = |tasks: &[TaskIds]| {
        let mut all = Partitions::new();
        for ids in tasks {
            let parts = found.subtopologies().filter(|it| it.id == ids.subtopology);
            for topic in parts.flat_map(|it| it.inputs()) {
                let exists =
                    |partition: &i32| sizes.get(topic).is_some_and(|size| partition < size);
                all.insert(
                    topic.to_owned(),
                    ids.partitions.iter().copied().filter(exists).collect(),
                );
            }
        }
        all.retain(|_, partitions| !partitions.is_empty());
        all
    };
    let members = found.members.iter().map(|it| GroupMember {
        member_id: it.member_id.clone(),
        instance_id: it.instance_id.clone(),
        client_id: it.client_id.clone(),
        host: it.client_host.clone(),
        epoch: Some(it.member_epoch),
        assigned: partitions(&it.assignment.active),
        target: Some(partitions(&it.target.active)),
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    Ok(GroupInfo {
        group: found.group_id,
        kind: "streams",
        state: found.state,
        assignor: found.assignor.unwrap_or_default(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        members,
    })
}

/// The number of partitions of each input. An input may have fewer partitions than its subtopology has tasks.
async fn input_sizes(broker: &Connection, group: &DescribedGroup) -> Result<BTreeMap<String, i32>> {
    let inputs = group.subtopologies().flat_map(|it| it.inputs());
    let topics =
        inputs.map(|it| MetadataRequestTopic::default().with_name(Some(TopicName(text(it)))));
    let request = MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(false);
    let topics = broker.call(&request, 12).await?.topics.into_iter();
    let sizes =
        topics.filter_map(|it| Some((it.name?.to_string(), it.partitions.len().try_into().ok()?)));
    let mut by_topic = BTreeMap::new();
    by_topic.extend(sizes);
    Ok(by_topic)
}
