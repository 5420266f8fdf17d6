//! ConsumerGroupDescribe (key 69): consumer groups with their epochs and members (KIP-848).

use std::collections::BTreeSet;

use dlog_broker_client_apis::authorized;
use dlog_broker_client_apis::described_group::{self, Refusal, check_named_topics};
use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_groups::{ConsumerDescription, ConsumerMemberDescription, GroupCoordinator, NamedTopic};
use dlog_security::acl::Resource;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, GroupId, TopicName,
};
use kafka_protocol::protocol::StrBytes;

/// The answer has the type of each member from this version on (KIP-1099).
const MEMBER_TYPE: i16 = 1;
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// Answers ConsumerGroupDescribe.
pub async fn handle(
    ctx: &Context,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let rights = ctx.rights();
    let mut groups = Vec::with_capacity(request.group_ids.len());
    // Answer a group only once, even if the request names it often. Otherwise a small request could cause an
    // answer of any size.
    for (group_id, _) in named_once(&request.group_ids, |id| id.clone()) {
        let answer = match describe(ctx, &rights, group_id).await {
            Ok(group) => {
                let is_asked = request.include_authorized_operations;
                let on = Resource::group(group_id);
                let operations = authorized::operations(&rights, is_asked, on);
                described(ctx.version, group_id, group).with_authorized_operations(operations)
            }
            Err((error, message)) => DescribedGroup::default()
                .with_group_id(group_id.clone())
                .with_error_code(error.code())
                .with_error_message(message.map(text)),
        };
        groups.push(answer);
    }
    ConsumerGroupDescribeResponse::default().with_groups(groups)
}

async fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    group_id: &str,
) -> Result<ConsumerDescription, Refusal> {
    let describe = GroupCoordinator::describe_consumer_group;
    let group = described_group::read(ctx, rights, (group_id, "consumer"), describe).await?;
    check_named_topics(rights, topics_of(&group))?;
    Ok(group)
}

/// The topics that the description names.
fn topics_of(group: &ConsumerDescription) -> BTreeSet<&str> {
    let topics = group.members.iter().flat_map(|member| {
        let given = member.assigned.iter().chain(&member.target);
        let given = given.map(|(_, name, _)| name);
        member.topic_names.iter().chain(given)
    });
    topics.map(|name| &**name).collect()
}

fn described(version: i16, group_id: &GroupId, group: ConsumerDescription) -> DescribedGroup {
    let members = group.members.into_iter().map(|m| shown(version, m));
    DescribedGroup::default()
        .with_group_id(group_id.clone())
        .with_group_state(StrBytes::from_static_str(group.state.as_str()))
        .with_group_epoch(group.group_epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(StrBytes::from_static_str(group.assignor))
        .with_members(members.collect())
}

fn shown(version: i16, member: ConsumerMemberDescription) -> Member {
    let names = member.topic_names.iter();
    let shown = Member::default()
        .with_member_id(text(&*member.member_id))
        .with_instance_id(member.instance_id.as_deref().map(text))
        .with_rack_id(member.rack_id.as_deref().map(text))
        .with_member_epoch(member.member_epoch)
        .with_client_id(text(&*member.client_id))
        .with_client_host(text(&*member.client_host))
        .with_subscribed_topic_names(names.map(|name| TopicName(text(&**name))).collect())
        .with_subscribed_topic_regex(Some(text(
            member.topic_regex.as_deref().unwrap_or_default(),
        )))
        .with_assignment(assignment(member.assigned))
        .with_target_assignment(assignment(member.target));
    match version {
        ..MEMBER_TYPE => shown,
        _ if member.is_classic => shown.with_member_type(CLASSIC_MEMBER),
        _ => shown.with_member_type(CONSUMER_MEMBER),
    }
}

fn assignment(topics: Vec<NamedTopic>) -> Assignment {
    let topics = topics.into_iter().map(|(id, name, partitions)| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_topic_name(TopicName(text(&*name)))
            .with_partitions(partitions)
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
