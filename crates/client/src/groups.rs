//! Administration of groups: their members and committed offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_protocol::{FieldError, FieldReader};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, ConsumerGroupDescribeRequest, DeleteGroupsRequest,
    DescribeGroupsRequest, GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, OffsetFetchResponse, ShareGroupDescribeRequest, TopicName,
    describe_groups_response,
};
use kafka_protocol::protocol::StrBytes;

use crate::cluster::Client;
use crate::connection::{Connection, text};
use crate::error::{ClientError, Result};
use crate::lag::LAG_TAG;
use crate::streams_groups::streams_group;

/// The first version of OffsetFetch that can wait for transactions.
const STABLE_OFFSETS: i16 = 7;

/// The first version of OffsetFetch that has a list of groups.
const MANY_GROUPS: i16 = 8;

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// Its name.
    pub group: String,
    /// `classic`, `consumer`, `share` or `streams`; empty when the broker is too old to say.
    pub kind: String,
    /// Its state; empty when the broker is too old to say.
    pub state: String,
    /// `consumer`, `connect`, …; empty for a group that only stores offsets.
    pub protocol: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
}

/// Partitions by topic.
pub type Partitions = BTreeMap<String, Vec<i32>>;

/// The details of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    /// Its name.
    pub group: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: &'static str,
    /// Its state.
    pub state: String,
    /// The assignor in use, empty for none.
    pub assignor: String,
    /// Group epoch and assignment epoch of a consumer group (KIP-848).
    pub epochs: Option<(i32, i32)>,
    /// Its members, by id.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// Its epoch in a consumer group.
    pub epoch: Option<i32>,
    /// The partitions that it reads now.
    pub assigned: Partitions,
    /// The partitions that it will read after the rebalance; only in a consumer group or a streams group.
    pub target: Option<Partitions>,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the last record read, -1 when unknown.
    pub leader_epoch: i32,
    /// The client's free text.
    pub metadata: String,
    /// Records that the group has still to read, if the coordinator has measured them.
    pub lag: Option<i64>,
}

/// Committed offsets by topic and partition.
pub type CommittedOffsets = BTreeMap<(String, i32), CommittedOffset>;

pub(crate) fn id(group: &str) -> GroupId {
    GroupId(text(group))
}

/// The single group of an answer.
pub(crate) fn only<G>(groups: Vec<G>, what: &impl Fn() -> String) -> Result<G> {
    let first = groups.into_iter().next();
    first.ok_or_else(|| ClientError::Incomplete { what: what() })
}

impl Client {
    /// Lists the groups of all coordinators, sorted by name. An empty filter selects every group.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn groups(&self, states: &[String], kinds: &[String]) -> Result<Vec<ListedGroup>> {
        let words = |words: &[String]| words.iter().map(|word| text(word)).collect();
        let request = ListGroupsRequest::default()
            .with_states_filter(words(states))
            .with_types_filter(words(kinds));
        let ask = async |coordinator, connection: Arc<Connection>| {
            list(coordinator, &connection, &request).await
        };
        let mut listed = self.each_broker(ask).await?.concat();
        listed.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(listed)
    }

    /// Lists the groups of one coordinator.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn groups_at(&self, broker: i32) -> Result<Vec<ListedGroup>> {
        list(
            broker,
            &*self.broker(broker).await?,
            &ListGroupsRequest::default(),
        )
        .await
    }

    /// One group of any type.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist.
    pub async fn group(&self, group: &str) -> Result<GroupInfo> {
        self.ask_group(group, |coordinator| any_group(coordinator, group))
            .await
    }

    /// The committed offsets of a group.
    ///
    /// # Errors
    /// [`ClientError`]; a group that does not exist has committed nothing.
    pub async fn committed(&self, group: &str) -> Result<CommittedOffsets> {
        self.ask_group(group, |coordinator| committed(coordinator, group))
            .await
    }

    /// As [`Client::committed`], but fails with `UNSTABLE_OFFSET_COMMIT` while an open transaction has offsets of the group.
    ///
    /// # Errors
    /// As [`Client::committed`].
    pub async fn stable_committed(&self, group: &str) -> Result<CommittedOffsets> {
        let asked = OffsetFetchRequestGroup::default().with_group_id(id(group));
        self.ask_group(group, |coordinator| {
            fetch_offsets(coordinator, asked.clone(), true)
        })
        .await
    }

    /// Sets offsets of a group without members.
    ///
    /// # Errors
    /// [`ClientError::Refused`] for the first refused partition, for example because the group has members.
    pub async fn set_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<(String, i32), i64>,
    ) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
                .with_committed_metadata(Some(StrBytes::new()));
            topics.entry(topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default()
                .with_name(TopicName(text(name)))
                .with_partitions(partitions)
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(id(group))
            .with_topics(topics.collect());
        let set = async |coordinator: Arc<Connection>| {
            let answer = coordinator.call(&request, 9).await?;
            let slots = answer.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|slot| (&topic.name, slot.partition_index, slot.error_code))
            });
            check_offsets(group, slots)
        };
        self.ask_group(group, set).await
    }

    /// Sets start offsets of a share group without members. The group forgets which later records it has processed.
    ///
    /// # Errors
    /// As [`Client::set_offsets`].
    pub async fn set_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<(String, i32), i64>,
    ) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(*partition)
                .with_start_offset(*offset);
            topics.entry(topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::default()
                .with_topic_name(TopicName(text(name)))
                .with_partitions(partitions)
        });
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(id(group))
            .with_topics(topics.collect());
        let set = async |coordinator: Arc<Connection>| {
            let answer = coordinator.call(&request, 0).await?;
            let code = answer.error_code;
            ClientError::check(code, || format!("group {group}"), advice(code))?;
            let slots = answer.responses.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|slot| (&topic.topic_name, slot.partition_index, slot.error_code))
            });
            check_offsets(group, slots)
        };
        self.ask_group(group, set).await
    }

    /// Deletes committed offsets of a group. The group must not be subscribed to these topics.
    ///
    /// # Errors
    /// As [`Client::set_offsets`].
    pub async fn delete_offsets(&self, group: &str, partitions: &Partitions) -> Result<()> {
        let topics = partitions.iter().map(|(name, partitions)| {
            let of =
                |&index: &i32| OffsetDeleteRequestPartition::default().with_partition_index(index);
            OffsetDeleteRequestTopic::default()
                .with_name(TopicName(text(name)))
                .with_partitions(partitions.iter().map(of).collect())
        });
        let request = OffsetDeleteRequest::default()
            .with_group_id(id(group))
            .with_topics(topics.collect());
        let delete = async |coordinator: Arc<Connection>| {
            let answer = coordinator.call(&request, 0).await?;
            ClientError::check(answer.error_code, || format!("group {group}"), None)?;
            let slots = answer.topics.iter().flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions.map(|slot| (&topic.name, slot.partition_index, slot.error_code))
            });
            check_offsets(group, slots)
        };
        self.ask_group(group, delete).await
    }

    /// Deletes a group without members, and its offsets.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when it does not exist or has members.
    pub async fn delete_group(&self, group: &str) -> Result<()> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![id(group)]);
        let delete = async |coordinator: Arc<Connection>| {
            let answer = coordinator.call(&request, 2).await?;
            for result in &answer.results {
                let what = || format!("delete group {group}");
                ClientError::check(result.error_code, what, advice(result.error_code))?;
            }
            Ok(())
        };
        self.ask_group(group, delete).await
    }
}

/// The first error of an answer about a group's offsets: topic, partition, code.
fn check_offsets<'a>(
    group: &str,
    mut slots: impl Iterator<Item = (&'a TopicName, i32, i16)>,
) -> Result<()> {
    slots.try_for_each(|(topic, partition, code)| {
        let what = || format!("offset of {}-{partition} for group {group}", topic.0);
        ClientError::check(code, what, advice(code))
    })
}

/// Advice for an error whose answer has no message. An administrator sends no member id, so `UnknownMemberId` means that the
/// group has members.
fn advice(code: i16) -> Option<&'static str> {
    match ResponseError::try_from_code(code)? {
        ResponseError::NonEmptyGroup | ResponseError::UnknownMemberId => {
            Some("the group has members: stop its consumers first")
        }
        ResponseError::GroupSubscribedToTopic => {
            Some("the group's members read this topic: stop its consumers first")
        }
        _ => None,
    }
}

pub(crate) async fn committed(
    coordinator: Arc<Connection>,
    group: &str,
) -> Result<CommittedOffsets> {
    let asked = OffsetFetchRequestGroup::default().with_group_id(id(group));
    fetch_offsets(coordinator, asked, false).await
}

/// Fetches the offsets of a group in all topics.
pub(crate) async fn fetch_offsets(
    coordinator: Arc<Connection>,
    asked: OffsetFetchRequestGroup,
    is_stable: bool,
) -> Result<CommittedOffsets> {
    let group = asked.group_id.to_string();
    let what = || format!("offsets of group {group}");
    let version = coordinator
        .newest::<OffsetFetchRequest>()
        .unwrap_or_default();
    let request =
        OffsetFetchRequest::default().with_require_stable(is_stable && version >= STABLE_OFFSETS);
    if version < MANY_GROUPS {
        let request = request.with_group_id(asked.group_id).with_topics(None);
        return of_one_group(coordinator.call(&request, version).await?, &what);
    }
    let answer = coordinator
        .call(&request.with_groups(vec![asked.with_topics(None)]), 9)
        .await?;
    let found = only(answer.groups, &what)?;
    ClientError::check(found.error_code, what, None)?;
    let mut committed = CommittedOffsets::new();
    for topic in found.topics {
        for partition in topic.partitions {
            ClientError::check(partition.error_code, what, None)?;
            let lag = partition.unknown_tagged_fields.get(&LAG_TAG);
            let offset = CommittedOffset {
                lag: lag.and_then(|lag| lag.first_chunk().copied().map(i64::from_be_bytes)),
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata.unwrap_or_default().to_string(),
            };
            if offset.offset >= 0 {
                committed.insert((topic.name.to_string(), partition.partition_index), offset);
            }
        }
    }
    Ok(committed)
}

async fn list(
    coordinator: i32,
    connection: &Connection,
    request: &ListGroupsRequest,
) -> Result<Vec<ListedGroup>> {
    let answer = connection.call(request, 5).await?;
    ClientError::check(answer.error_code, || "list groups".to_owned(), None)?;
    let listed = answer.groups.into_iter().map(|group| ListedGroup {
        group: group.group_id.to_string(),
        kind: group.group_type.to_string(),
        state: group.group_state.to_string(),
        protocol: group.protocol_type.to_string(),
        coordinator,
    });
    Ok(listed.collect())
}

/// Reads the answer of a broker before Kafka 3.0.
fn of_one_group(
    answer: OffsetFetchResponse,
    what: &impl Fn() -> String,
) -> Result<CommittedOffsets> {
    ClientError::check(answer.error_code, what, None)?;
    let mut committed = CommittedOffsets::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            ClientError::check(partition.error_code, what, None)?;
            let offset = CommittedOffset {
                lag: None,
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata.unwrap_or_default().to_string(),
            };
            if offset.offset >= 0 {
                committed.insert((topic.name.to_string(), partition.partition_index), offset);
            }
        }
    }
    Ok(committed)
}

async fn any_group(coordinator: Arc<Connection>, group: &str) -> Result<GroupInfo> {
    if coordinator
        .newest::<ConsumerGroupDescribeRequest>()
        .is_some()
    {
        match consumer_group(&coordinator, group).await {
            // No consumer group has this name: look for a classic one.
            Err(error) if error.response_error() == Some(ResponseError::GroupIdNotFound) => {}
            found => return found,
        }
    }
    let is_missing =
        |error: &ClientError| error.response_error() == Some(ResponseError::GroupIdNotFound);
    let missing = match classic_group(&coordinator, group).await {
        Err(error) if is_missing(&error) => error,
        found => return found,
    };
    match streams_group(&coordinator, group).await {
        // The error for the classic group says more than that there is no share group either. A Kafka without `streams.version`
        // announces the API, and refuses it.
        Err(error)
            if is_missing(&error)
                || error.response_error() == Some(ResponseError::UnsupportedVersion) =>
        {
            share_group(&coordinator, group).await.map_err(|_| missing)
        }
        found => found,
    }
}

async fn share_group(coordinator: &Connection, group: &str) -> Result<GroupInfo> {
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![id(group)]);
    let answer = coordinator.call(&request, 1).await?;
    let what = || format!("group {group}");
    let found = only(answer.groups, &what)?;
    ClientError::check(found.error_code, what, found.error_message.as_deref())?;
    let members = found.members.into_iter().map(|member| {
        let mut assigned = Partitions::new();
        for topic in member.assignment.topic_partitions {
            assigned.insert(topic.topic_name.to_string(), topic.partitions);
        }
        GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: None,
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            assigned,
            target: None,
        }
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    Ok(GroupInfo {
        group: found.group_id.to_string(),
        kind: "share",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        members,
    })
}

async fn consumer_group(coordinator: &Connection, group: &str) -> Result<GroupInfo> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![id(group)]);
    let answer = coordinator.call(&request, 1).await?;
    let what = || format!("group {group}");
    let found = only(answer.groups, &what)?;
    ClientError::check(found.error_code, what, found.error_message.as_deref())?;
    Ok(of_consumer_group(found))
}

fn of_consumer_group(found: DescribedGroup) -> GroupInfo {
    let members = found.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        assigned: partitions(&member.assignment),
        target: Some(partitions(&member.target_assignment)),
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    GroupInfo {
        group: found.group_id.to_string(),
        kind: "consumer",
        state: found.group_state.to_string(),
        assignor: found.assignor_name.to_string(),
        epochs: Some((found.group_epoch, found.assignment_epoch)),
        members,
    }
}

fn partitions(assignment: &Assignment) -> Partitions {
    let mut partitions = Partitions::new();
    for topic in &assignment.topic_partitions {
        partitions.insert(topic.topic_name.to_string(), topic.partitions.clone());
    }
    partitions
}

async fn classic_group(coordinator: &Connection, group: &str) -> Result<GroupInfo> {
    let request = DescribeGroupsRequest::default().with_groups(vec![id(group)]);
    let answer = coordinator.call(&request, 6).await?;
    let what = || format!("group {group}");
    let found = only(answer.groups, &what)?;
    ClientError::check(found.error_code, what, found.error_message.as_deref())?;
    if &*found.group_state == "Dead" {
        // Before version 6 brokers answer with state `Dead` instead of an error if the group does not exist.
        return ClientError::check(ResponseError::GroupIdNotFound.code(), what, None)
            .map(|()| of_classic_group(found));
    }
    Ok(of_classic_group(found))
}

fn of_classic_group(found: describe_groups_response::DescribedGroup) -> GroupInfo {
    let members = found.members.into_iter().map(|member| GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: None,
        assigned: classic_assignment(&member.member_assignment).unwrap_or_default(),
        target: None,
    });
    let mut members: Vec<GroupMember> = members.collect();
    members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
    GroupInfo {
        group: found.group_id.to_string(),
        kind: "classic",
        state: found.group_state.to_string(),
        assignor: found.protocol_data.to_string(),
        epochs: None,
        members,
    }
}

/// Reads a `ConsumerProtocolAssignment`: a version, then topics with their partitions. User data follows
/// and is not needed. Clients other than consumers store something else here, which is an error.
fn classic_assignment(bytes: &[u8]) -> Result<Partitions, FieldError> {
    let mut reader = FieldReader::plain(bytes);
    reader.i16("version")?;
    let topics = reader.structs("topics", |reader| {
        let name = reader.str("topic")?.to_owned();
        Ok((name, reader.values("partitions", FieldReader::i32)?))
    })?;
    let mut partitions = Partitions::new();
    partitions.extend(topics);
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use super::classic_assignment;

    #[test]
    fn assignments_of_classic_members_are_read_or_refused() {
        let bytes = [
            0, 1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 5, 0xff, 0xff, 0xff,
            0xff,
        ];
        let read = classic_assignment(&bytes).unwrap();
        assert_eq!(read["t"], [3, 5]);
        for cut in 0..bytes.len() - 4 {
            assert!(classic_assignment(&bytes[..cut]).is_err(), "{cut}");
        }
        // A negative count.
        assert!(classic_assignment(&[0xff; 40]).is_err());
    }
}
