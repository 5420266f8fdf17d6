//! ShareGroupDescribe (key 77): share groups with their members.

use std::collections::BTreeSet;

use dlog_broker_client_apis::authorized::{self, NOT_ASKED};
use dlog_broker_client_apis::described_group::{self, Refusal, check_named_topics};
use dlog_broker_client_apis::message_parts::{named_once, text};
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_groups::{GroupCoordinator, ShareDescription, ShareMemberDescription};
use dlog_security::acl::Resource;
use kafka_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};

/// The only assignor of share groups.
const ASSIGNOR: &str = "simple";

/// Answers ShareGroupDescribe.
pub async fn handle(
    ctx: &Context,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let rights = ctx.rights();
    let is_asked = request.include_authorized_operations;
    let mut groups = Vec::with_capacity(request.group_ids.len());
    for (group_id, _) in named_once(&request.group_ids, |id| id.clone()) {
        groups.push(match describe(ctx, &rights, group_id).await {
            Ok(found) => {
                let on = Resource::group(group_id);
                shown(found)
                    .with_group_id(group_id.clone())
                    .with_authorized_operations(authorized::operations(&rights, is_asked, on))
            }
            Err((error, message)) => DescribedGroup::default()
                .with_group_id(group_id.clone())
                .with_error_code(error.code())
                .with_error_message(message.map(text))
                .with_authorized_operations(NOT_ASKED),
        });
    }
    ShareGroupDescribeResponse::default().with_groups(groups)
}

async fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    group_id: &str,
) -> Result<ShareDescription, Refusal> {
    let describe = GroupCoordinator::describe_share_group;
    let group = described_group::read(ctx, rights, (group_id, "share"), describe).await?;
    check_named_topics(rights, topics_of(&group))?;
    Ok(group)
}

/// The topics that the description names.
fn topics_of(group: &ShareDescription) -> BTreeSet<&str> {
    let topics = group.members.iter().flat_map(|member| {
        let assigned = member.assigned.iter().map(|(_, name, _)| name);
        member.topic_names.iter().chain(assigned)
    });
    topics.map(|name| &**name).collect()
}

fn shown(group: ShareDescription) -> DescribedGroup {
    DescribedGroup::default()
        .with_group_state(text(group.state.as_str()))
        .with_group_epoch(group.group_epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(text(ASSIGNOR))
        .with_members(group.members.into_iter().map(member).collect())
}

fn member(member: ShareMemberDescription) -> Member {
    let assigned = member.assigned.into_iter().map(|(id, name, partitions)| {
        TopicPartitions::default()
            .with_topic_id(id)
            .with_topic_name(TopicName(text(&*name)))
            .with_partitions(partitions)
    });
    let names = member.topic_names.iter();
    Member::default()
        .with_member_id(text(&*member.member_id))
        .with_rack_id(member.rack_id.map(|rack| text(&*rack)))
        .with_member_epoch(member.member_epoch)
        .with_client_id(text(&*member.client_id))
        .with_client_host(text(&*member.client_host))
        .with_subscribed_topic_names(names.map(|name| TopicName(text(&**name))).collect())
        .with_assignment(Assignment::default().with_topic_partitions(assigned.collect()))
}
