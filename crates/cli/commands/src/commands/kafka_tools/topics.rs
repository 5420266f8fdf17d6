//! `kafka-topics --list`, `--create` and `--describe`.

use std::io::{self, Write as _};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{ArgGroup, Parser};
use dlog_broker_node::identity::kafka_uuid;
use dlog_cli_common::text::Escaped;
use dlog_client::{Client, ConfigResource, TopicInfo};
use kafka_protocol::ResponseError;
use regex::Regex;

use super::{Broker, WAIT_FOR_BROKER};

/// Lists, creates and describes topics, as Kafka's tool does. `dlog topic` does more.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true), infer_long_args = true, allow_negative_numbers = true)]
pub struct Topics {
    #[command(flatten)]
    broker: Broker,
    /// List the topics.
    #[arg(long, group = "action")]
    list: bool,
    /// Create a topic.
    #[arg(long, group = "action", requires = "topic")]
    create: bool,
    /// Show the partitions of topics.
    #[arg(long, group = "action")]
    describe: bool,
    #[arg(long, group = "action", hide = true)]
    delete: bool,
    #[arg(long, group = "action", hide = true)]
    alter: bool,
    /// The topic. For --list and --describe it is a regular expression.
    #[arg(long)]
    topic: Option<String>,
    /// Partitions of the new topic.
    #[arg(long, conflicts_with_all = ["list", "describe"])]
    partitions: Option<i32>,
    /// Replicas of the new topic.
    #[arg(long, conflicts_with_all = ["list", "describe"])]
    replication_factor: Option<i16>,
    /// A setting of the new topic.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with_all = ["list", "describe"])]
    config: Vec<String>,
    /// Succeed if the topic to create exists.
    #[arg(long, conflicts_with_all = ["list", "describe"])]
    if_not_exists: bool,
    /// Succeed if the topic to describe does not exist.
    #[arg(long, conflicts_with_all = ["list", "create"])]
    if_exists: bool,
    /// Leave out the topics of the broker itself.
    #[arg(long, conflicts_with = "create")]
    exclude_internal: bool,
}

pub async fn run(arguments: Topics) -> Result<()> {
    ensure!(
        !arguments.delete,
        "--delete is not part of this tool: use dlog topic delete TOPIC"
    );
    ensure!(
        !arguments.alter,
        "--alter is not part of this tool: use dlog topic alter TOPIC"
    );
    let client = arguments.broker.connect(WAIT_FOR_BROKER).await?;
    if arguments.create {
        return create(&client, &arguments).await;
    }
    let topics = matching(&client, &arguments).await?;
    if arguments.list {
        let names: Vec<_> = topics
            .iter()
            .map(|it| Escaped(&it.name).to_string())
            .collect();
        // Kafka prints an empty line for an empty list.
        return Ok(writeln!(io::stdout(), "{}", names.join("\n"))?);
    }
    if let Some(name) = &arguments.topic
        && topics.is_empty()
        && !arguments.if_exists
    {
        bail!("Topic '{name}' does not exist as expected");
    }
    for topic in &topics {
        describe(&client, topic).await?;
    }
    Ok(())
}

async fn create(client: &Client, arguments: &Topics) -> Result<()> {
    let name = arguments.topic.as_deref().unwrap_or_default();
    let setting = |text: &String| {
        let (name, value) = text.split_once('=').context("--config needs NAME=VALUE")?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    };
    let settings = arguments
        .config
        .iter()
        .map(setting)
        .collect::<Result<Vec<_>>>()?;
    let partitions = arguments.partitions.unwrap_or(-1);
    let replicas = arguments.replication_factor.unwrap_or(-1);
    match client
        .create_topic(name, partitions, replicas, &settings)
        .await
    {
        Ok(()) => Ok(writeln!(io::stdout(), "Created topic {name}.")?),
        Err(error) if error.response_error() != Some(ResponseError::TopicAlreadyExists) => {
            Err(error.into())
        }
        Err(_) if arguments.if_not_exists => Ok(()),
        Err(error) => {
            // Scripts look for this sentence on standard output.
            writeln!(
                io::stdout(),
                "Error while executing topic command : Topic '{name}' already exists."
            )?;
            Err(error.into())
        }
    }
}

async fn matching(client: &Client, arguments: &Topics) -> Result<Vec<TopicInfo>> {
    let pattern = arguments.topic.as_deref().unwrap_or(".*");
    let pattern = pattern
        .trim_matches(['"', '\''])
        .replace(',', "|")
        .replace(' ', "");
    let pattern =
        Regex::new(&format!("^(?:{pattern})$")).context("--topic is not a regular expression")?;
    let mut topics = client.topics().await?;
    topics.retain(|topic| {
        pattern.is_match(&topic.name) && !(topic.internal && arguments.exclude_internal)
    });
    Ok(topics)
}

async fn describe(client: &Client, topic: &TopicInfo) -> Result<()> {
    let settings = client.settings(ConfigResource::Topic(&topic.name)).await?;
    let settings = settings.into_iter().filter(|setting| setting.is_set);
    let settings = settings.map(|it| format!("{}={}", it.name, it.value.unwrap_or_default()));
    let settings = Escaped(settings.collect::<Vec<_>>().join(","));
    let (name, id, count) = (
        Escaped(&topic.name),
        kafka_uuid(topic.id),
        topic.partitions.len(),
    );
    let factor = topic
        .partitions
        .first()
        .map_or(0, |first| first.replicas.len());
    let mut out = io::stdout().lock();
    writeln!(
        out,
        "Topic: {name}\tTopicId: {id}\tPartitionCount: {count}\tReplicationFactor: {factor}\tConfigs: {settings}"
    )?;
    let list = |nodes: &[i32]| {
        nodes
            .iter()
            .map(i32::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    for partition in &topic.partitions {
        let leader = if partition.leader < 0 {
            "none".to_owned()
        } else {
            partition.leader.to_string()
        };
        let (index, replicas, isr) = (
            partition.index,
            list(&partition.replicas),
            list(&partition.in_sync),
        );
        writeln!(
            out,
            "\tTopic: {name}\tPartition: {index}\tLeader: {leader}\tReplicas: {replicas}\tIsr: {isr}"
        )?;
    }
    Ok(())
}
