//! The settings of topics and of this node, with the values in force for the defaults that the server computes.
//!
//! *A computed value has the source `DEFAULT_CONFIG`. So tools that copy settings, such as MirrorMaker 2, leave it out.*

use dlog_broker_context::BrokerState;
use dlog_broker_node::partitions::TopicSettings;
use dlog_broker_node::settings::flush_policy;
use dlog_metadata::configs::broker::BROKER_CONFIGS;
use dlog_metadata::configs::topic::{TOPIC_CONFIGS, TopicValues};
use dlog_metadata::configs::{
    ConfigDef, ConfigSource, Resolved, Synonym, resolve_broker, resolve_topic,
};
use dlog_metadata::image::Configs;
use dlog_metadata::{MetadataImage, TopicImage};
use dlog_storage::FlushPolicy;

/// All settings of a topic.
pub fn of_topic(state: &BrokerState, image: &MetadataImage, topic: &TopicImage) -> Vec<Resolved> {
    let (given, own) = (&state.settings().given, Some(&topic.configs));
    let flush = policy_of(state, image, own);
    // While replicas are added, partitions differ. Tools that restart nodes need the strictest minimum.
    let replicas = topic.partitions.iter().map(|it| it.settled().count()).max();
    let min_insync = TopicSettings::default_min_insync(replicas.unwrap_or(0));
    let settings = TOPIC_CONFIGS.iter().map(|def| {
        let mut resolved = resolve_topic(def, own, image, state.node_id(), given);
        if def.name == TopicValues::min_insync_replicas.name {
            resolved.replace_default(min_insync.to_string());
        }
        describe_flush(&mut resolved, flush);
        resolved
    });
    settings.collect()
}

/// All settings of this node. The defaults of topic settings are those of a topic with the default number of replicas.
pub fn of_this_node(state: &BrokerState, image: &MetadataImage) -> Vec<Resolved> {
    let (given, node) = (&state.settings().given, state.node_id());
    let flush = policy_of(state, image, None);
    let replicas = state.cluster.planner(image).default_replication_factor();
    let min_insync = TopicSettings::min_insync_of(&Configs::new(), image, node, given, replicas);
    let computed = |name| match name {
        "min.insync.replicas" => Some(TopicSettings::default_min_insync(replicas).to_string()),
        "transaction.state.log.min.isr" => Some(min_insync.min(replicas).to_string()),
        "default.replication.factor"
        | "offsets.topic.replication.factor"
        | "transaction.state.log.replication.factor" => Some(replicas.to_string()),
        "num.recovery.threads.per.data.dir" => Some(state.env.threads.parallelism().to_string()),
        "cluster.id" => Some(state.identity.cluster_id.clone()),
        _ => None,
    };
    let settings = BROKER_CONFIGS.iter().map(|def| {
        let mut resolved = resolve_broker(def, image, Some(node), given);
        if let Some(value) = computed(def.name) {
            resolved.replace_default(value);
        }
        describe_flush(&mut resolved, flush);
        resolved
    });
    settings.collect()
}

/// The flush policy of a topic with these settings of its own.
fn policy_of(state: &BrokerState, image: &MetadataImage, own: Option<&Configs>) -> FlushPolicy {
    let settings = state.settings();
    let topic = TopicValues::resolve(own, image, state.node_id(), &settings.given);
    flush_policy(&topic, &settings.topics.log_flush)
}

/// Several settings together give the flush policy. Those that are not set describe the result.
fn describe_flush(resolved: &mut Resolved, policy: FlushPolicy) {
    let name = resolved.def.name;
    let is = |def: &ConfigDef| name == def.name || Some(name) == def.synonym;
    let value = match policy {
        FlushPolicy::Always if is(&TopicValues::flush_messages) => 1.to_string(),
        FlushPolicy::Messages(count) if is(&TopicValues::flush_messages) => count.to_string(),
        FlushPolicy::Interval(time) if is(&TopicValues::flush_ms) => time.as_millis().to_string(),
        _ if is(&TopicValues::dlog_flush) => policy.to_string(),
        _ => return,
    };
    let source = resolved.source();
    let is_inherited = name == TopicValues::dlog_flush.name && source != ConfigSource::Topic;
    if source == ConfigSource::Default {
        resolved.replace_default(value);
    } else if is_inherited && resolved.value().and_then(|it| it.parse().ok()) != Some(policy) {
        // `flush.messages` or `flush.ms` has replaced the server's `log.flush`.
        let computed = Synonym {
            name,
            value: Some(value),
            source: ConfigSource::Default,
        };
        resolved.synonyms.insert(0, computed);
    }
}
