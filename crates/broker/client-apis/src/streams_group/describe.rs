//! StreamsGroupDescribe (key 89): streams groups with their topology, members and tasks.

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_groups::GroupCoordinator;
use dlog_protocol::newer::streams::{DescribeRequest, DescribeResponse, DescribedGroup};
use dlog_security::acl::Resource;

use crate::authorized::{self, NOT_ASKED};
use crate::described_group::{self, Refusal, check_named_topics};
use crate::message_parts::named_once;

/// The status of a description that the server does not have (KIP-1331).
const NOT_STORED: i8 = 1;

pub(super) async fn handle(ctx: &Context, request: DescribeRequest) -> DescribeResponse {
    let rights = ctx.rights();
    let mut groups = Vec::new();
    // Each group is answered once. Otherwise a small request could cause an answer of any size.
    for (group_id, _) in named_once(&request.group_ids, Clone::clone) {
        groups.push(match describe(ctx, &rights, group_id).await {
            Ok(group) => DescribedGroup {
                authorized_operations: authorized::operations(
                    &rights,
                    request.include_authorized_operations,
                    Resource::group(group_id),
                ),
                description_status: if request.include_description {
                    NOT_STORED
                } else {
                    0
                },
                ..group
            },
            Err((error, error_message)) => DescribedGroup {
                group_id: group_id.clone(),
                error_code: error.code(),
                error_message,
                authorized_operations: NOT_ASKED,
                ..DescribedGroup::default()
            },
        });
    }
    DescribeResponse {
        throttle_time_ms: 0,
        groups,
    }
}

async fn describe(
    ctx: &Context,
    rights: &Rights<'_>,
    group_id: &str,
) -> Result<DescribedGroup, Refusal> {
    let describe = GroupCoordinator::describe_streams_group;
    let group = described_group::read(ctx, rights, (group_id, "streams"), describe).await?;
    let topics = group.subtopologies().flat_map(|part| {
        let written = part
            .changelogs
            .iter()
            .map(|it| &it.name)
            .chain(&part.repartition_sinks);
        part.inputs().chain(written.map(String::as_str))
    });
    check_named_topics(rights, topics)?;
    Ok(group)
}
