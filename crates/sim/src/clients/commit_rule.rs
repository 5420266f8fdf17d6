//! An administrator that switches the cluster and single topics between commits by quorum and by all in-sync replicas.

use std::sync::Arc;

use dlog_client::ConfigResource;

use super::Shared;

/// The settings that determine the commit rule of a topic. A minimum of 3 makes a topic with three replicas use `all`.
const TOPIC_CHANGES: [(&str, Option<&str>); 5] = [
    ("dlog.commit", Some("all")),
    ("dlog.commit", Some("quorum")),
    ("dlog.commit", None),
    ("min.insync.replicas", Some("3")),
    ("min.insync.replicas", None),
];

/// Changes the commit rules until the work is over. The topics then follow the cluster's default.
pub async fn switch_commit_rules(shared: Arc<Shared>, topics: &[&'static str]) {
    let pause_ms = shared.one_of(&[1_000, 5_000, 30_000]);
    loop {
        shared.pause(pause_ms).await;
        if shared.is_over() {
            break;
        }
        let (resource, (name, value)) = if shared.below(3) == 0 {
            let value = shared.one_of(&["all", "quorum", "quorum", "quorum"]);
            (ConfigResource::Brokers, ("dlog.commit", Some(value)))
        } else {
            let topic = ConfigResource::Topic(shared.one_of(topics));
            (topic, shared.one_of(&TOPIC_CHANGES))
        };
        tracing::info!(?resource, name, value, "a commit rule changes");
        shared.change_setting(resource, name, value).await;
    }
    for topic in topics {
        for name in ["dlog.commit", "min.insync.replicas"] {
            let topic = ConfigResource::Topic(topic);
            shared.change_setting(topic, name, None).await;
        }
    }
}
