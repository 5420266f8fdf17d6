//! Asks before a change of settings that makes retention delete existing records.
//!
//! Retention deletes whole segments, so the estimates here are upper bounds.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use dlog_cli_common::connection::{self, now_ms};
use dlog_cli_common::render;
use dlog_client::{Client, ClientError, ConfigResource, Position, TopicInfo};
use dlog_metadata::configs::ConfigSource;
use dlog_metadata::configs::topic::TopicValues;
use jiff::SignedDuration;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::protocol::StrBytes;

const POLICY: &str = TopicValues::cleanup_policy.name;
const AGE: &str = TopicValues::retention_ms.name;
const SIZE: &str = TopicValues::retention_bytes.name;
const TIERED: &str = TopicValues::remote_storage_enable.name;

/// Kafka's number for the resource type of topics.
const TOPIC_RESOURCE: i8 = 2;

/// The maximum number of topics that are listed before the question.
const MAX_LISTED: usize = 10;

/// Settings with their new values; `None` resets one.
type Changes = [(String, Option<String>)];

/// On a terminal, asks for confirmation if the changes would delete records now, or if that cannot be determined.
pub(in crate::commands) async fn confirm(
    client: &Client,
    of: ConfigResource<'_>,
    changes: &Changes,
    yes: bool,
) -> Result<()> {
    let is_changed = |name| new_value(of, changes, name).is_some();
    if yes || !connection::is_interactive() || ![POLICY, AGE, SIZE].into_iter().any(is_changed) {
        return Ok(());
    }
    let losses = losses(client, of, changes).await.unwrap_or_else(|error| {
        vec![format!(
            "cannot determine which records would be deleted: {error:#}"
        )]
    });
    if losses.is_empty() {
        return Ok(());
    }
    for loss in losses.iter().take(MAX_LISTED) {
        connection::note(loss);
    }
    if losses.len() > MAX_LISTED {
        connection::note(&format!("and {} more", losses.len() - MAX_LISTED));
    }
    connection::confirm("Change the retention, and delete these records?", false)
}

/// The change that affects the topic setting `name`. Brokers have its default under the prefix `log.`.
fn new_value<'a>(
    of: ConfigResource<'_>,
    changes: &'a Changes,
    name: &str,
) -> Option<Option<&'a str>> {
    let prefix = if matches!(of, ConfigResource::Topic(_)) {
        ""
    } else {
        "log."
    };
    let change = changes
        .iter()
        .rfind(|it| it.0.strip_prefix(prefix) == Some(name));
    change.map(|it| it.1.as_deref())
}

/// The value of a topic setting after the changes. The synonyms list its values from the strongest source to the weakest.
fn value_after<'a>(
    setting: &'a DescribeConfigsResourceResult,
    of: ConfigResource<'_>,
    changes: &'a Changes,
) -> Option<&'a str> {
    let Some(new) = new_value(of, changes, &setting.name) else {
        return setting.value.as_deref();
    };
    let source = match of {
        ConfigResource::Topic(_) => ConfigSource::Topic,
        ConfigResource::Broker(_) => ConfigSource::DynamicBroker,
        ConfigResource::Brokers => ConfigSource::DynamicDefaultBroker,
    } as i8;
    if setting.config_source < source {
        return setting.value.as_deref();
    }
    let weaker = setting.synonyms.iter().find(|it| it.source > source);
    // Kafka also lists defaults in hours and minutes.
    let weaker = weaker.filter(|it| it.name.ends_with(&*setting.name));
    new.or_else(|| weaker?.value.as_deref())
}

/// The limits that retention enforces; `None` is no limit.
#[derive(Clone, Copy)]
struct Limits {
    age_ms: Option<u64>,
    bytes: Option<u64>,
}

impl Limits {
    fn new<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Result<Self> {
        let known = |name| value(name).with_context(|| format!("the value of {name} is unknown"));
        let deletes = known(POLICY)?.contains("delete");
        // A negative number is no limit, and the broker rejects other text.
        let limit = |name| anyhow::Ok(known(name)?.trim().parse().ok().filter(|_| deletes));
        Ok(Self {
            age_ms: limit(AGE)?,
            bytes: limit(SIZE)?,
        })
    }

    /// Only the limits that are lower than before.
    fn lowered_from(self, before: Self) -> Self {
        let lower =
            |new: Option<u64>, old: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
        Self {
            age_ms: lower(self.age_ms, before.age_ms),
            bytes: lower(self.bytes, before.bytes),
        }
    }
}

/// A sentence for each topic and limit that would delete records.
async fn losses(client: &Client, of: ConfigResource<'_>, changes: &Changes) -> Result<Vec<String>> {
    let topics = match of {
        ConfigResource::Topic(name) => vec![client.refresh(name, false).await?],
        _ => client.topics().await?,
    };
    let (mut losses, mut sizes) = (Vec::new(), None);
    for topic in &topics {
        let settings = describe(client, of, &topic.name).await?;
        let setting = |name: &str| settings.iter().find(|it| *it.name == *name);
        let before = Limits::new(|name| setting(name)?.value.as_deref())?;
        let after = Limits::new(|name| value_after(setting(name)?, of, changes))?;
        let Limits { age_ms, bytes } = after.lowered_from(before);
        if let Some(age_ms) = age_ms {
            losses.extend(loss_by_age(client, topic, age_ms).await?);
        }
        let Some(limit) = bytes else {
            continue;
        };
        let (name, shown) = (&topic.name, render::bytes(limit));
        if setting(TIERED).is_some_and(|it| it.value.as_deref() == Some("true")) {
            losses.push(format!(
                "{name} would lose its oldest records beyond {shown} per partition, also in object storage"
            ));
            continue;
        }
        if sizes.is_none() {
            sizes = Some(largest_replicas(client).await?);
        }
        let largest = sizes.as_ref().and_then(|it| it.get(name));
        if let Some(largest) = largest.filter(|it| **it > limit) {
            losses.push(format!(
                "{name} would lose its oldest records: a partition has {}, and the limit is {shown}",
                render::bytes(*largest)
            ));
        }
    }
    Ok(losses)
}

/// The settings of a topic with their synonyms, as the broker that is changed resolves them.
async fn describe(
    client: &Client,
    of: ConfigResource<'_>,
    topic: &str,
) -> Result<Vec<DescribeConfigsResourceResult>> {
    let keys = [POLICY, AGE, SIZE, TIERED].map(StrBytes::from_static_str);
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(topic.to_owned().into())
        .with_configuration_keys(Some(keys.into()));
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);
    let broker = match of {
        ConfigResource::Broker(id) => client.broker(id).await?,
        _ => client.any().await?,
    };
    let result = broker.call(&request, 4).await?.results.pop();
    let result = result.context("the response contains no topic")?;
    let what = || format!("settings of {topic}");
    ClientError::check(result.error_code, what, result.error_message.as_deref())?;
    Ok(result.configs)
}

async fn loss_by_age(client: &Client, topic: &TopicInfo, age_ms: u64) -> Result<Option<String>> {
    let (name, partitions) = (&topic.name, topic.choose(&[])?);
    let at = |position| client.offsets(name, &partitions, position, false);
    let first = at(Position::Beginning).await?;
    let kept = at(Position::Timestamp(
        now_ms().saturating_sub_unsigned(age_ms),
    ))
    .await?;
    let older = kept.values().zip(first.values());
    let older: u64 = older
        .filter_map(|(kept, first)| u64::try_from(kept - first).ok())
        .sum();
    let age = SignedDuration::from_millis(i64::try_from(age_ms).unwrap_or(i64::MAX));
    let records = render::count(older, "record");
    Ok((older > 0).then(|| format!("{name} would lose up to {records} older than {age:#}")))
}

/// The size of each topic's largest replica, in bytes.
async fn largest_replicas(client: &Client) -> Result<BTreeMap<String, u64>> {
    let mut largest = BTreeMap::new();
    for replica in client.sizes().await? {
        let bytes: &mut u64 = largest.entry(replica.topic).or_default();
        *bytes = u64::try_from(replica.bytes).unwrap_or(0).max(*bytes);
    }
    Ok(largest)
}
