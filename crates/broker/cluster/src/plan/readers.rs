//! Keeps features of newer releases away from nodes that would misread or ignore them.

use dlog_broker_node::tiering;
use dlog_metadata::commit_rules::TopicRule;
use dlog_metadata::configs::broker::ClientValues;
use dlog_metadata::configs::group::queue::needs_queue_version;
use dlog_metadata::configs::topic::{is_quorum_setting, needed_version};
use dlog_metadata::record::{
    ACL_RANGE_VERSION, MIRROR_VERSION, QUEUE_VERSION, QUORUM_VERSION, RESTORE_VERSION,
    SECURITY_VERSION, TEAMS_VERSION,
};
use dlog_metadata::security::SecurityImage;
use dlog_metadata::{MetadataImage, TopicImage, commit_rules};
use dlog_security::quota::is_byte_rate;
use kafka_protocol::ResponseError;

use super::TopicError;

/// Checks that all brokers can read the records of a version, which `what` names. The level of the image does not suffice, because
/// a broker may return to an older release.
pub fn check_readers(image: &MetadataImage, version: u32, what: &str) -> Result<(), TopicError> {
    let old = image.readers_below(version);
    if old.is_empty() {
        return Ok(());
    }
    let old: Vec<_> = old.iter().map(i32::to_string).collect();
    let message = format!(
        "{what} need a newer release on node {}: install version {} there, or decommission the node (docs/CLUSTERS.md#decommissioning-a-broker)",
        old.join(", "),
        env!("CARGO_PKG_VERSION")
    );
    Err(TopicError::new(ResponseError::UnsupportedVersion, message))
}

/// Checks that a broker which registers can read the metadata.
///
/// # Errors
/// When its release does not know users, ACLs and quotas, and there are some; the same for restores, mirrors, tiered storage and newer settings of topics.
pub(crate) fn check_reader(image: &MetadataImage, reads: u32) -> Result<(), TopicError> {
    if reads < RESTORE_VERSION && image.restores().next().is_some() {
        let message = "the cluster restores topics from object storage, which this release cannot do: start the release of the other nodes";
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    if reads < MIRROR_VERSION && image.mirrors().next().is_some() {
        let message = "the cluster has a mirror, which this release cannot read: start the release of the other nodes";
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    if let Some(message) = tiering::reader_refusal(image, reads) {
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    let by_quorum = commit_rules::topics(image).find_map(|id| image.topic_by_id(id));
    if let Some(topic) = by_quorum.filter(|_| reads < QUORUM_VERSION) {
        let message = format!(
            "the topic {} commits by quorum, which this release does not support: {} (docs/UPGRADING.md#downgrade)",
            topic.name,
            how_to_end_quorum(image, topic)
        );
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    if reads < ACL_RANGE_VERSION && image.security().acls.iter().any(|acl| acl.has_range()) {
        let message = "the cluster has ACLs for address ranges, which this release cannot read: start the release of the other nodes";
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    if reads < TEAMS_VERSION && needs_teams_version(image.security()) {
        let message = "the cluster has ACLs for groups of users, or quotas for time, partitions or connections, which this release cannot read: start the release of the other nodes";
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    let is_queue = |id: &&str| {
        let mut names = image
            .group_config(id)
            .into_iter()
            .flat_map(|own| own.keys());
        reads < QUEUE_VERSION && names.any(|name| needs_queue_version(name))
    };
    if let Some(group) = image.configured_groups().find(is_queue) {
        let message = format!(
            "the group {group} has settings of a queue, which this release would ignore: start the release of the other nodes"
        );
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    let ignored = |topic: &TopicImage| Some((topic.name.clone(), ignored_setting(topic, reads)?));
    if let Some((topic, setting)) = image.topics().find_map(|topic| ignored(topic)) {
        let message = format!(
            "the topic {topic} has {setting}, which this release would ignore: start the release of the other nodes"
        );
        return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
    }
    if reads >= SECURITY_VERSION || *image.security() == SecurityImage::default() {
        return Ok(());
    }
    let message = "the cluster has users, ACLs or quotas, which this release cannot read: start the release of the other nodes";
    Err(TopicError::new(ResponseError::UnsupportedVersion, message))
}

/// The next step of an operator who wants to downgrade.
fn how_to_end_quorum(image: &MetadataImage, topic: &TopicImage) -> String {
    let mut own = topic.configs.iter();
    if commit_rules::of_topic(image, topic.id) != Some(&TopicRule::Quorum) {
        "run the newer release on this node until the switch to `all` has finished".to_owned()
    } else if own.any(|(name, value)| is_quorum_setting(name, value)) {
        format!(
            "run `dlog topic alter {} --reset dlog.commit` first",
            topic.name
        )
    } else {
        "run `dlog config set dlog.commit=all` first".to_owned()
    }
}

fn needs_teams_version(security: &SecurityImage) -> bool {
    let mut keys = security.quotas().flat_map(|(_, quotas)| quotas.keys());
    security.acls.iter().any(|acl| acl.has_group()) || keys.any(|key| !is_byte_rate(key))
}

/// Checks that all brokers obey this setting of a topic.
pub(super) fn check_topic_setting(
    image: &MetadataImage,
    name: &str,
    value: &str,
) -> Result<(), TopicError> {
    match needed_version(name, value) {
        Some(version) => check_readers(image, version, &format!("topics with {name}")),
        None => Ok(()),
    }
}

/// Checks that all brokers obey the dynamic settings that these changes set.
pub(super) fn check_broker_settings(
    image: &MetadataImage,
    changes: &[(String, Option<String>)],
) -> Result<(), TopicError> {
    let overrides = ClientValues::max_connections_per_ip_overrides.name;
    if changes
        .iter()
        .any(|(name, value)| name == overrides && value.is_some())
    {
        check_readers(image, TEAMS_VERSION, overrides)?;
    }
    let asks_for_quorum = |(name, value): &(String, Option<String>)| {
        value.as_ref().is_some_and(|it| is_quorum_setting(name, it))
    };
    if changes.iter().any(asks_for_quorum) {
        check_readers(image, QUORUM_VERSION, "commits by quorum")?;
    }
    Ok(())
}

/// Returns a setting of a topic that a broker which `reads` this version would ignore.
fn ignored_setting(topic: &TopicImage, reads: u32) -> Option<String> {
    let mut settings = topic.configs.iter();
    let found = settings.find(|(name, value)| needed_version(name, value) > Some(reads));
    found.map(|(name, _)| name.clone())
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered, topic_records};
    use dlog_metadata::record::{
        CONDITION_VERSION, PartitionState, SCHEMA_CHECK_VERSION, TIERING_VERSION,
    };
    use dlog_metadata::{ConfigResource, MetadataRecord};

    use super::*;
    use crate::tiering_commands::TieringStep;

    #[test]
    fn newer_settings_and_older_nodes_exclude_each_other() {
        exclude_each_other("dlog.append.condition", "required", CONDITION_VERSION);
        exclude_each_other("dlog.commit", "quorum", QUORUM_VERSION);
        exclude_each_other("dlog.deletion.protection", "true", 14);
        exclude_each_other("dlog.schema.check", "id", SCHEMA_CHECK_VERSION);
        exclude_each_other("dlog.schema.check.key", "payload", SCHEMA_CHECK_VERSION);
    }

    #[test]
    fn the_refusal_of_an_old_node_gives_the_next_step_to_end_quorum_commit() {
        let mut image = MetadataImage::default();
        let partitions = vec![PartitionState::new(vec![1])];
        apply(&mut image, [registered(1, None)]);
        apply(&mut image, topic_records("t", partitions));
        let rule = |rule| commit_rules::record(image.topic("t").unwrap().id, Some(&rule));
        let own_setting = MetadataRecord::ConfigChanged {
            resource: ConfigResource::Topic("t".to_owned()),
            name: "dlog.commit".to_owned(),
            value: Some("quorum".to_owned()),
        };
        let steps = [
            (rule(TopicRule::Quorum), "config set dlog.commit=all"),
            (own_setting, "topic alter t --reset dlog.commit"),
            (rule(TopicRule::Switching([0].into())), "until the switch"),
        ];
        for (record, advice) in steps {
            apply(&mut image, [record]);
            let error = check_reader(&image, QUORUM_VERSION - 1).unwrap_err();
            assert!(error.message.contains(advice), "{error}");
        }
    }

    #[test]
    fn tiering_waits_for_older_nodes_and_then_keeps_them_out() {
        let (mut image, mut old) = (MetadataImage::default(), registered(1, None));
        if let MetadataRecord::BrokerRegistered { reads, .. } = &mut old {
            *reads = TIERING_VERSION - 1;
        }
        apply(&mut image, [old]);
        let begin = TieringStep::Begin(uuid::Uuid::max());
        let error = begin.plan(&image).unwrap_err();
        assert!(error.message.contains("newer release on node 1"), "{error}");

        apply(&mut image, [registered(1, None)]);
        let records = begin.plan(&image).unwrap();
        apply(&mut image, records);
        assert!(check_reader(&image, TIERING_VERSION - 1).is_err());
    }

    fn exclude_each_other(name: &str, on: &str, version: u32) {
        let mut image = MetadataImage::default();
        let mut old = registered(1, None);
        if let MetadataRecord::BrokerRegistered { reads, .. } = &mut old {
            *reads = version - 1;
        }
        apply(&mut image, [old]);
        assert_eq!(check_topic_setting(&image, name, "off"), Ok(()));
        let error = check_topic_setting(&image, name, on).unwrap_err();
        assert!(error.message.contains("newer release on node 1"), "{error}");

        apply(&mut image, [registered(1, None)]);
        apply(
            &mut image,
            topic_records("t", vec![PartitionState::new(vec![1])]),
        );
        for (value, may_return) in [(on, false), ("off", true)] {
            assert_eq!(check_topic_setting(&image, name, value), Ok(()));
            let changed = MetadataRecord::ConfigChanged {
                resource: ConfigResource::Topic("t".to_owned()),
                name: name.to_owned(),
                value: Some(value.to_owned()),
            };
            apply(&mut image, [changed]);
            assert_eq!(check_reader(&image, version - 1).is_ok(), may_return);
        }
    }
}
