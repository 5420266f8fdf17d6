//! Warnings about configuration that protects less than it suggests, for `dlog cluster status` and the console.

use dlog_broker_context::BrokerState;
use dlog_broker_context::access::tokens::unverified_audience;
use dlog_broker_coordinators::internal_topics::is_internal;
use dlog_broker_node::partitions::TopicSettings;
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::{
    ConfigDef, ConfigSource, Served, StaticConfigs, broker, resolve_broker,
};
use dlog_metadata::image::Configs;
use dlog_view::acl_warnings::acl_warnings;
use dlog_view::quota_warnings::quota_warnings;
use dlog_view::replica_counts::highest_factor;

/// Returns the warnings about the cluster's ACLs, quotas and topics.
pub fn of_cluster(state: &BrokerState) -> Vec<String> {
    let (image, settings) = (state.image(), state.settings());
    let security = image.security();
    let mut warnings = acl_warnings(security.acls.for_groups(), &settings.security);
    warnings.extend(quota_warnings(security.quotas().map(|(entity, _)| entity)));
    warnings.extend(unreachable_minimum(
        &image,
        state.node_id(),
        &settings.given,
    ));
    warnings
}

/// Returns a message for each node whose clock differs from the cluster's time.
pub fn of_clocks(state: &BrokerState) -> Vec<String> {
    let wrong = state.cluster.clock.wrong_clocks();
    wrong.iter().map(ToString::to_string).collect()
}

/// Returns the warnings about this node's settings: Kafka safeguards that the server does not provide, and disabled checks.
pub fn of_node(state: &BrokerState) -> Vec<String> {
    let (image, settings, node) = (state.image(), state.settings(), state.node_id());
    let replicas = state.cluster.default_replicas();
    let defaults = Configs::new();
    let min_insync =
        TopicSettings::min_insync_of(&defaults, &image, node, &settings.given, replicas);
    let provided = Provided {
        replicas,
        min_insync: min_insync.min(replicas),
        has_open_peer_port: state.config.peer.is_some()
            && settings.security.peer_security == "open",
    };
    let mut warnings = ignored_safeguards(&image, node, &settings.given, provided);
    let audience = unverified_audience(&settings.security, &settings.tokens);
    warnings.extend(audience.map(|warning| format!("On node {node}, {warning}.")));
    if state.cluster.clock.read().expiry_ms.is_none() {
        warnings.push(format!(
            "Node {node} deletes nothing by age until a majority of the nodes agrees on the time. Nodes that are down or run a \
             release before 0.5.0 do not count."
        ));
    }
    warnings
}

/// Warns about topics whose `min.insync.replicas` exceeds their replication factor.
fn unreachable_minimum(image: &MetadataImage, node: i32, given: &StaticConfigs) -> Option<String> {
    let topics = image.topics().filter(|topic| !is_internal(&topic.name));
    let mut affected = topics.filter_map(|topic| {
        let replicas = highest_factor(topic);
        let minimum = TopicSettings::min_insync_of(&topic.configs, image, node, given, replicas);
        (minimum > replicas).then_some((&topic.name, minimum, replicas))
    });
    let (name, minimum, replicas) = affected.next()?;
    let others = match affected.count() {
        0 => String::new(),
        count => format!(" The same applies to {count} other topic(s)."),
    };
    Some(format!(
        "The topic {name} has min.insync.replicas={minimum} but only {replicas} replica(s), so records are acknowledged \
         with {replicas}. Add replicas or lower the setting.{others}"
    ))
}

/// The protection that the server provides instead of Kafka's settings.
#[derive(Clone, Copy)]
struct Provided {
    /// The replication factor of internal topics.
    replicas: usize,
    /// Their effective `min.insync.replicas`.
    min_insync: usize,
    has_open_peer_port: bool,
}

/// Whether a Kafka setting without effect asks for protection that the server does not provide. Settings that only tune Kafka,
/// such as thread counts, never do.
fn is_missing_safeguard(name: &str, value: &str, provided: Provided) -> bool {
    let number = value.parse::<usize>().unwrap_or(0);
    match name {
        "offsets.topic.replication.factor" | "transaction.state.log.replication.factor" => {
            number > provided.replicas
        }
        "transaction.state.log.min.isr" => number > provided.min_insync,
        "max.connection.creation.rate" => number < i32::MAX as usize,
        "inter.broker.listener.name" => provided.has_open_peer_port,
        "process.roles" => !value.contains("broker"),
        "group.streams.rack.aware.assignment.tags" => !value.is_empty(),
        _ => false,
    }
}

fn ignored_safeguards(
    image: &MetadataImage,
    node: i32,
    given: &StaticConfigs,
    provided: Provided,
) -> Vec<String> {
    let warning = |def: &'static ConfigDef| {
        let Served::No(reason) = def.served else {
            return None;
        };
        let resolved = resolve_broker(def, image, Some(node), given);
        let (name, value) = (def.name, resolved.value()?);
        let is_set = resolved.source() != ConfigSource::Default;
        (is_set && is_missing_safeguard(name, value, provided))
            .then(|| format!("{name}={value} has no effect on node {node}: {reason}."))
    };
    broker::BROKER_CONFIGS.iter().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, topic_records};
    use dlog_metadata::record::PartitionState;

    use super::*;

    fn given(name: &str, value: &str) -> StaticConfigs {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn only_safeguards_that_ask_for_more_than_the_server_provides_are_reported() {
        let provided = Provided {
            replicas: 3,
            min_insync: 2,
            has_open_peer_port: true,
        };
        for (name, value, is_reported) in [
            ("num.io.threads", "2", false),
            ("offsets.topic.replication.factor", "3", false),
            ("offsets.topic.replication.factor", "5", true),
            ("transaction.state.log.replication.factor", "4", true),
            ("transaction.state.log.min.isr", "2", false),
            ("transaction.state.log.min.isr", "3", true),
            ("max.connection.creation.rate", "2147483647", false),
            ("max.connection.creation.rate", "100", true),
            ("inter.broker.listener.name", "SSL", true),
            ("process.roles", "broker,controller", false),
            ("process.roles", "controller", true),
            ("group.streams.rack.aware.assignment.tags", "zone", true),
        ] {
            let image = MetadataImage::default();
            let warnings = ignored_safeguards(&image, 1, &given(name, value), provided);
            assert_eq!(warnings.len(), usize::from(is_reported), "{name}={value}");
        }
    }

    #[test]
    fn a_minimum_above_the_replication_factor_is_reported() {
        let mut image = MetadataImage::default();
        let partitions = vec![PartitionState::new(vec![1, 2])];
        apply(&mut image, topic_records("t", partitions));
        let warning = |value| unreachable_minimum(&image, 1, &given("min.insync.replicas", value));
        assert_eq!(warning("2"), None);
        let text = warning("3").unwrap();
        assert!(text.contains("t has min.insync.replicas=3 but only 2"));
    }
}
