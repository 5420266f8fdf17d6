//! The rights for a change of a group's dead letters.
//!
//! The server writes letters with its own rights. So the caller needs WRITE on their topic, and becomes their author: a letter copies
//! only records that the author may read.
//!
//! The author's permissions are evaluated with the address and the groups that the author had at the time of the change.

use dlog_broker_cluster::plan::{Author, check_queue_readers};
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_metadata::ConfigResource;
use dlog_metadata::configs::ConfigError;
use dlog_metadata::configs::group::queue::{
    AUTHOR, copies_records, is_about_letters, named_target,
};
use dlog_security::acl::{Operation, Resource};

/// Checks the caller's changes of a resource, and adds the author if they concern dead letters.
///
/// # Errors
/// `TOPIC_AUTHORIZATION_FAILED`; `UNSUPPORTED_VERSION` while a node has an older release.
pub(crate) async fn sign(
    ctx: &Context,
    resource: &ConfigResource,
    changes: &mut Vec<(String, Option<String>)>,
) -> Result<(), TopicError> {
    let ConfigResource::Group(id) = resource else {
        return Ok(());
    };
    if changes
        .iter()
        .any(|(name, value)| name == AUTHOR && value.is_some())
    {
        return Err(ConfigError::UnknownGroupConfig(AUTHOR.to_owned()).into());
    }
    changes.retain(|(name, _)| name != AUTHOR);
    // A wrong delay header turns each record into a letter.
    let own = ctx.state.image().group_config(id).cloned();
    let copies = own.as_ref().is_some_and(copies_records);
    let is_signed =
        |name: &str| is_about_letters(name) || (copies && name.starts_with("dlog.share.delay."));
    if changes.iter().any(|(name, _)| is_signed(name)) {
        // Another node may have just changed the other setting. Without a controller, the change fails later.
        ctx.state.cluster.catch_up().await;
        let rights = ctx.rights();
        let mut own = rights.image().group_config(id).cloned().unwrap_or_default();
        let is_active = own.contains_key(AUTHOR);
        let old = named_target(&own).filter(|_| is_active).map(str::to_owned);
        own.retain(|name, _| is_active && is_about_letters(name));
        own.retain(|name, _| changes.iter().all(|(changed, _)| changed != name));
        // The change repeats the other setting. Otherwise a concurrent change could put another topic under this author.
        changes.extend(own.into_iter().map(|(name, value)| (name, Some(value))));
        let set = changes
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        let new = named_target(&set.collect()).map(str::to_owned);
        if let Some(topic) = new.as_ref().or(old.as_ref()) {
            rights.check(Operation::Write, Resource::topic(topic))?;
        }
        let author = new.map(|_| Author(ctx.caller().clone()).to_string());
        changes.extend(author.map(|author| (AUTHOR.to_owned(), Some(author))));
    }
    // An older controller would only answer that it does not know the setting.
    check_queue_readers(&ctx.state.image(), changes)
}
