//! Settings of the source. A target that restarts reads them at once.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use super::*;

/// Kafka's type of a resource, and its name.
type Resource = (i8, &'static str);

const TOPIC: Resource = (2, "t");
const GROUP: Resource = (32, "jobs");

/// Sets or removes a setting.
fn set(node: &Node, (kind, resource): Resource, name: &'static str, value: Option<&'static str>) {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(name))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(StrBytes::from_static_str));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_static_str(resource))
        .with_configs(vec![config]);
    let answer = node.call(
        1,
        &IncrementalAlterConfigsRequest::default().with_resources(vec![resource]),
    );
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

fn value(node: &Node, (kind, resource): Resource, name: &'static str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_static_str(resource))
        .with_configuration_keys(Some(vec![StrBytes::from_static_str(name)]));
    let answer = node.call(
        4,
        &DescribeConfigsRequest::default().with_resources(vec![resource]),
    );
    answer.results[0].configs[0]
        .value
        .as_ref()
        .unwrap()
        .to_string()
}

#[track_caller]
fn await_value(node: &Node, resource: Resource, name: &'static str, expected: &str) {
    wait_for(name, || {
        (value(node, resource, name) == expected).then_some(())
    })
    .unwrap();
}

#[test]
fn a_tiered_topic_that_the_source_compacts_loses_no_key() {
    let (source, store) = (Node::start(), tempfile::tempdir().unwrap());
    let target = Node::with_store(&store);
    source.run("topic create t again --partitions 1");
    let written = source
        .0
        .run_with(&["produce", "t", "-k", ":"], b"1:a\n2:b\n3:c");
    written.unwrap();
    target.run(&create_from(&source));
    target.await_records("t", &ABC);
    for topic in ["t", "again"] {
        target.run(&format!(
            "topic alter {topic} -c remote.storage.enable=true"
        ));
        source.run(&format!(
            "topic alter {topic} -c cleanup.policy=compact -c retention.ms=1"
        ));
    }
    target.refused("mirror cutover old", "`dlog mirror restart t`");
    let off = "topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true";
    target.refused(off, "`dlog mirror restart t`");
    target.run("mirror restart again --yes");
    assert!(target.run("topic describe again").contains("compact"));

    let target = target.restarted(|| ());
    target.await_status("t no longer follows the source");
    target.run("mirror cutover old --source-is-lost --yes");
    assert_eq!(value(&target, TOPIC, "retention.ms"), "-1");
    assert_eq!(target.records("t"), ABC);
}

#[test]
fn a_cut_over_takes_the_settings_that_change_while_it_waits() {
    let (source, target) = copied();
    std::thread::scope(|scope| {
        scope.spawn(|| target.run("mirror cutover old"));
        target.await_status("draining");
        source.run("topic alter t -c retention.ms=987654321");
    });
    assert!(target.run("topic describe t").contains("987654321"));
}

#[test]
fn a_standby_checks_appends_as_its_source_does() {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t --partitions 1");
    source.produce("t", "a b c");
    source.run("topic alter t -c dlog.append.condition=required -c dlog.schema.check=id");
    target.run(&create_from(&source));
    target.await_records("t", &ABC);
    assert_eq!(value(&target, TOPIC, "dlog.schema.check"), "id");
    target.refused("topic alter t -c dlog.schema.check=off", "mirror old");
    target.run("topic alter t -c dlog.schema.check.key=id");

    let target = target.restarted(|| set(&source, TOPIC, "dlog.schema.check", None));
    await_value(&target, TOPIC, "dlog.schema.check", "off");
    assert_eq!(value(&target, TOPIC, "dlog.schema.check.key"), "id");
    target.run("mirror cutover old --source-is-lost --yes");
    let error = format!("{:#}", target.try_produce("t", "stale").unwrap_err());
    assert!(error.contains("expected"), "{error}");
}

#[test]
fn a_group_follows_the_settings_that_were_not_changed_here() {
    let source = Node::start_with(|it| it.set("group.share.max.delivery.count.limit", 20));
    let target = Node::start();
    source.run("topic create t");
    let [isolation, lock] = ["share.isolation.level", "share.record.lock.duration.ms"];
    set(&source, GROUP, isolation, Some("read_uncommitted"));
    set(&source, GROUP, lock, Some("20000"));
    set(&source, GROUP, "share.delivery.count.limit", Some("20"));
    target.run(&create_from(&source));
    await_value(&target, GROUP, isolation, "read_uncommitted");
    set(&target, GROUP, lock, Some("25000"));
    set(&source, GROUP, isolation, None);
    await_value(&target, GROUP, isolation, "read_committed");
    assert_eq!(value(&target, GROUP, lock), "25000");
    target.await_checks(
        "",
        &[
            "lock.duration.ms: it was changed here",
            "count.limit: the limits of this cluster",
        ],
    );
}

#[test]
fn all_that_is_not_copied_is_named_also_after_the_loss_of_the_source() {
    let source = Node::start_with(|it| {
        it.set("allow.everyone.if.no.acl.found", true)
            .set("transaction.max.timeout.ms", 3_600_000)
    });
    let target = Node::start();
    source.run("topic create t -c unclean.leader.election.enable=true");
    source.run("quota set --any-user producer_byte_rate=1000");
    set(
        &source,
        GROUP,
        "streams.rack.aware.assignment.tags",
        Some("zone"),
    );
    set(&source, (16, "apps"), "interval.ms", Some("1000"));
    target.run(&create_from(&source));
    let texts = [
        "allow.everyone.if.no.acl.found is true at the source, and false here",
        "transaction.max.timeout.ms has another value at the source",
        "t has settings that are not copied: unclean.leader.election.enable",
        "the group jobs does not get the source's streams.rack.aware.assignment.tags",
        "the client metrics subscription apps is not copied",
    ];
    target.await_checks("", &texts);
    texts.iter().for_each(|text| target.await_status(text));
    source.server.kill().unwrap();
    let target = target.restarted(|| ());
    target.await_status("cannot reach");
    target.await_checks("--source-is-lost", &texts);
    target.await_checks("--source-is-lost", &["lacks 1 of the quotas"]);
}

#[test]
fn the_log_levels_backups_and_mirrors_of_the_source_are_named() {
    let (first, store) = (Node::start(), tempfile::tempdir().unwrap());
    let (source, target) = (Node::with_store(&store), Node::start());
    first.run("topic create t --partitions 1");
    source.run(&create_from(&first));
    set(&source, (8, "1"), "dlog_storage", Some("ERROR"));
    target.run(&create_from(&source));
    let texts = [
        "has the level ERROR at the source",
        "the backups and deleted topics in the source's object storage are not copied",
        "the mirror old of the source is not copied",
    ];
    target.await_checks("", &texts);
    texts.iter().for_each(|text| target.await_status(text));
    source.server.kill().unwrap();
    target.await_checks("--source-is-lost", &texts);
}

#[test]
fn a_quota_with_another_value_is_named() {
    let (source, target) = copied();
    source.run("quota set --any-user producer_byte_rate=5000");
    target.run("quota set --any-user producer_byte_rate=1000");
    target.await_checks("", &["is 5000 at the source, and stays 1000 here"]);
}

#[test]
fn a_source_that_hides_its_acls_is_named() {
    let (_source, target) = copied();
    target.await_checks("", &["the access mode of the source is off"]);
}
