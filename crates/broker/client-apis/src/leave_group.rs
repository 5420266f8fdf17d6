//! LeaveGroup (key 13): one member, or from version 3 several (KIP-345).

use dlog_broker_context::Context;
use dlog_groups::{GroupError, LeaveGroup, LeavingMember, LeftMember};
use dlog_security::acl::Operation;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use super::permission::check_group;
use crate::message_parts::text;

/// Several members leave in one request from this version on.
const SEVERAL: i16 = 3;

/// The reason that Kafka's admin client sends by default.
const BY_ADMIN: &str = "member was removed by an admin";

/// Answers LeaveGroup.
pub async fn handle(ctx: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let code = |error: Option<GroupError>| error.map_or(0, GroupError::code);
    match leave(ctx, request).await {
        Err(error) => LeaveGroupResponse::default().with_error_code(error.code()),
        Ok(left) if ctx.version < SEVERAL => LeaveGroupResponse::default()
            .with_error_code(code(left.first().and_then(|member| member.error))),
        Ok(left) => {
            let members = left.into_iter().map(|member| {
                MemberResponse::default()
                    .with_member_id(text(member.member_id))
                    .with_group_instance_id(member.group_instance_id.map(text))
                    .with_error_code(code(member.error))
            });
            LeaveGroupResponse::default().with_members(members.collect())
        }
    }
}

async fn leave(ctx: &Context, request: LeaveGroupRequest) -> Result<Vec<LeftMember>, GroupError> {
    check_group(&ctx.rights(), Operation::Read, &request.group_id)?;
    let shard = dlog_broker_coordinators::groups::shard_of(&ctx.state, &request.group_id).await?;
    let members = if ctx.version >= SEVERAL {
        request
            .members
            .into_iter()
            .map(|member| LeavingMember {
                member_id: member.member_id.to_string(),
                group_instance_id: member.group_instance_id.map(|id| id.to_string()),
                reason: member.reason.map(|reason| reason.to_string()),
            })
            .collect()
    } else {
        vec![LeavingMember {
            member_id: request.member_id.to_string(),
            group_instance_id: None,
            reason: None,
        }]
    };
    let is_removal = is_removal(&members);
    let leave = LeaveGroup {
        group_id: request.group_id.to_string(),
        members,
    };
    let left = shard.step(&ctx.state, |groups, time, effects| {
        groups.leave_group(time, leave, effects)
    })?;
    if is_removal {
        let parts = left.iter().map(|member| {
            let name = member
                .group_instance_id
                .as_ref()
                .unwrap_or(&member.member_id);
            (name, member.error.map_or(0, GroupError::code))
        });
        ctx.audit_parts(
            &format!("removed members of the group {}", request.group_id.0),
            parts,
        );
    }
    Ok(left)
}

/// Whether a tool removes members. A member that leaves names only itself, by its member id.
fn is_removal(members: &[LeavingMember]) -> bool {
    match members {
        [one] => one.member_id.is_empty() || one.reason.as_deref() == Some(BY_ADMIN),
        _ => true,
    }
}
