//! DeleteGroups (key 42): empty groups with their offsets.

use std::collections::HashSet;

use dlog_broker_client_apis::permission::check_group;
use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_context::reply::Outcome;
use dlog_groups::{GroupError, Reply};
use dlog_protocol::{ProtocolError, RawRequest, newer};
use dlog_security::acl::Operation;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

/// Results have a place for a message from this version on.
const MESSAGES: i16 = 3;

/// Answers DeleteGroups.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    let response = answer(ctx, raw.decode()?).await;
    let reply = if raw.version >= MESSAGES {
        newer::delete_groups_reply(raw, &response)
    } else {
        raw.reply(&response)
    };
    Ok(reply?.into())
}

async fn answer(ctx: &Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let rights = ctx.rights();
    let mut results = Vec::with_capacity(request.groups_names.len());
    // If a group is named twice, answer once.
    let mut seen = HashSet::new();
    for group_id in request.groups_names {
        if !seen.insert(group_id.clone()) {
            continue;
        }
        let code = delete(ctx, &rights, &group_id)
            .await
            .err()
            .map_or(0, GroupError::code);
        ctx.audit(
            Subject::Data,
            &format!("deleted the group {}", group_id.0),
            code,
        );
        results.push(
            DeletableGroupResult::default()
                .with_group_id(group_id)
                .with_error_code(code),
        );
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete(ctx: &Context, rights: &Rights<'_>, group_id: &str) -> Result<(), GroupError> {
    check_group(rights, Operation::Delete, group_id)?;
    let shard = dlog_broker_coordinators::groups::shard_of(&ctx.state, group_id).await?;
    let is_share_group = shard.read(|groups| groups.share_state_topics(group_id).is_ok());
    dlog_broker_coordinators::share::setup::delete_all(&ctx.state, &shard, group_id).await?;
    let asked = shard.ask(&ctx.state, |groups, time, token, effects| {
        groups.delete_group(time, group_id, token, effects);
    });
    match asked.await? {
        // A share group that never had a member ends with its state.
        Reply::DeleteGroup(Err(GroupError::GroupIdNotFound)) if is_share_group => Ok(()),
        Reply::DeleteGroup(result) => result,
        _ => Err(GroupError::UnknownServerError),
    }
}
