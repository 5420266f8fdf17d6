//! What the requests that describe consumer, share and streams groups have in common.

use dlog_broker_context::Context;
use dlog_broker_context::access::Rights;
use dlog_broker_coordinators::groups::shard_of;
use dlog_groups::{GroupCoordinator, GroupError};
use dlog_security::acl::Operation;

use super::permission::{check_group, check_topics};

/// Why a group is not described, with Kafka's message.
pub type Refusal = (GroupError, Option<String>);

/// Describes a group with `describe`, if the caller may see it. `kind` names the expected type in the message for another type.
pub async fn read<T>(
    ctx: &Context,
    rights: &Rights<'_>,
    (group_id, kind): (&str, &str),
    describe: impl FnOnce(&GroupCoordinator, &str) -> Result<T, GroupError>,
) -> Result<T, Refusal> {
    let plain = |error: GroupError| (error, None);
    check_group(rights, Operation::Describe, group_id).map_err(plain)?;
    let shard = shard_of(&ctx.state, group_id).await.map_err(plain)?;
    shard.read(|groups| {
        describe(groups, group_id).map_err(|error| match error {
            GroupError::GroupIdNotFound if groups.has_group(group_id) => {
                let message = format!("Group {group_id} is not a {kind} group.");
                (error, Some(message))
            }
            GroupError::GroupIdNotFound => (error, Some(format!("Group {group_id} not found."))),
            _ => plain(error),
        })
    })
}

/// Checks that the caller may see the topics that a description names.
pub fn check_named_topics<'a>(
    rights: &Rights<'_>,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<(), Refusal> {
    check_topics(rights, names).map_err(|error| (error, Some(error.to_string())))
}
