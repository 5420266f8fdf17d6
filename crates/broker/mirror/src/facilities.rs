//! Names the feature levels, log levels, delegation tokens, backups and mirrors of a source. The mirror copies none of them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dlog_broker_cluster::message::OPERATOR_KEY;
use dlog_broker_node::features::feature;
use dlog_broker_node::loggers::{BROKER_LOGGER, ROOT};
use dlog_client::{Client, Setting};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{ApiVersionsRequest, DescribeConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::Value;

use super::MirrorQuestion;
use super::omissions::Omissions;

/// Time limit of the question for the source's mirrors. The source asks all its nodes, and one that hangs must not block a dry run.
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(3);

const TOKENS: &str = "the source issues delegation tokens, and this cluster accepts none: give their clients other credentials";
const BACKUPS: &str = "the backups and deleted topics in the source's object storage are not copied: keep that storage for as long as you need them";

/// Names the features of the source that have another level here.
pub(super) async fn compare_features(client: &Client, found: &mut Omissions) {
    match feature_levels(client).await {
        Some(levels) => name_features(&levels, found),
        None => found.add_sentence(unknown("feature levels")),
    }
}

/// Names the rest, with the `settings` of this broker of the source.
pub(super) async fn compare(
    client: &Client,
    broker: i32,
    settings: &[Setting],
    found: &mut Omissions,
) {
    name_enabled(settings, found);
    match log_levels(client, broker).await {
        Some(levels) => name_loggers(&levels, found),
        None => found.add_sentence(unknown("log levels")),
    }
    // Kafka ends a connection at an unknown API.
    if !settings.iter().any(|it| it.name == "dlog.mirror.dir") {
        return;
    }
    let asking = dlog_env::transfer::timeout(MIRRORS_TIMEOUT, mirrors(client, broker));
    let Ok(Some(names)) = asking.await else {
        found.add_sentence(unknown("mirrors"));
        return;
    };
    for name in names {
        found.add("mirror", &name, "of the source is not copied: its topics get no records from it after their cut-over here");
    }
}

fn unknown(what: &str) -> String {
    format!("the source does not list its {what}, which are not copied")
}

/// Returns the levels that the source uses, by feature.
pub(super) async fn feature_levels(client: &Client) -> Option<BTreeMap<String, i16>> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("dlog"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let answer = client.call(&request, 3).await.ok()?;
    let levels = answer
        .finalized_features
        .iter()
        .map(|it| (it.name.to_string(), it.max_version_level));
    let mut by_name = BTreeMap::new();
    by_name.extend(levels);
    (answer.error_code == 0).then_some(by_name)
}

fn name_features(levels: &BTreeMap<String, i16>, found: &mut Omissions) {
    for (name, there) in levels {
        let here = feature(name).map_or(0, |it| it.level);
        if here != *there {
            let reason = format!("has the level {there} at the source, and {here} here");
            found.add("feature", name, &reason);
        }
    }
}

/// A list of tokens has their secrets, and lacks those of other users. So only the settings are read.
fn name_enabled(settings: &[Setting], found: &mut Omissions) {
    for it in settings
        .iter()
        .filter(|it| it.is_set && it.value.as_deref() != Some(""))
    {
        match it.name.as_str() {
            "delegation.token.secret.key" | "delegation.token.master.key" => {
                found.add_sentence(TOKENS);
            }
            "dlog.remote.url" => found.add_sentence(BACKUPS),
            _ => {}
        }
    }
}

async fn log_levels(client: &Client, broker: i32) -> Option<BTreeMap<String, String>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_LOGGER)
        .with_resource_name(StrBytes::from_string(broker.to_string()))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let connection = client.broker(broker).await.ok()?;
    let answer = connection.call(&request, 4).await.ok()?;
    let result = answer.results.first().filter(|it| it.error_code == 0)?;
    let levels = result
        .configs
        .iter()
        .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
    let mut by_name = BTreeMap::new();
    by_name.extend(levels);
    Some(by_name)
}

/// Names the root unless it has the usual level, and the loggers that differ from it.
fn name_loggers(levels: &BTreeMap<String, String>, found: &mut Omissions) {
    for (name, level) in levels {
        let inherited = levels.get(ROOT).filter(|_| name.as_str() != ROOT);
        if level.as_str() != inherited.map_or("INFO", String::as_str) {
            let reason = format!("has the level {level} at the source, which is not copied");
            found.add("logger", name, &reason);
        }
    }
}

/// Returns the names of the source's own mirrors. It opens a connection, so that a late answer delays no other request.
async fn mirrors(client: &Client, broker: i32) -> Option<Vec<String>> {
    let address = client.address_of(broker).ok()?;
    let connection = client.connect_to(&address).await.ok()?;
    let question = Bytes::from(MirrorQuestion::Status(None).to_request());
    let answer = connection.call_own(OPERATOR_KEY, question).await.ok()?;
    // The source may run another release, so only the names are read.
    let reply: Value = serde_json::from_slice(&answer).ok()?;
    let all = reply["mirror"]["status"].as_array()?;
    all.iter()
        .map(|it| it["name"].as_str().map(str::to_owned))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::omissions::lines;

    #[test]
    fn tokens_and_other_levels_are_named() {
        let mut found = Omissions::default();
        let features = [("group.version", 1), ("kraft.version", 1)];
        let features = features.map(|(name, level)| (name.to_owned(), level));
        name_features(&BTreeMap::from(features), &mut found);
        let loggers = [("a", "WARN"), ("b", "DEBUG"), (ROOT, "WARN")];
        let loggers = loggers.map(|(name, level)| (name.to_owned(), level.to_owned()));
        name_loggers(&BTreeMap::from(loggers), &mut found);
        let settings = [
            ("delegation.token.secret.key", true),
            ("dlog.remote.url", false),
        ];
        let settings = settings.map(|(name, is_set)| Setting {
            name: name.to_owned(),
            value: None,
            is_set,
        });
        name_enabled(&settings, &mut found);
        assert_eq!(
            lines(&found.into_list(), &|_| true),
            [
                TOKENS,
                "the feature kraft.version has the level 1 at the source, and 0 here",
                "the logger b has the level DEBUG at the source, which is not copied",
                "the logger root has the level WARN at the source, which is not copied",
            ]
        );
    }
}
