//! `dlog produce --expect-offset`: the whole input is one batch, which is written at that offset or not at all.

use std::process::ExitCode;

use anyhow::{Result, ensure};
use dlog_cli_common::connection::{CONFLICT, note, print_json};
use dlog_client::{Client, Conditional, ConfigResource, ProducerConfig};
use dlog_metadata::configs::topic::asks_for_conditions;
use kafka_protocol::ResponseError;
use serde_json::json;

use super::input::{Parsed, Parser};
use super::source::Source;
use super::{ProduceArgs, open, progress, report_delays};

/// Limit of the input. It bounds the memory; `max.message.bytes` of the topic is usually lower.
const MAX_INPUT_BYTES: u64 = 64 << 20;

pub(super) async fn produce(
    client: Client,
    arguments: &ProduceArgs,
    parser: &Parser,
    config: ProducerConfig,
    expected: i64,
) -> Result<ExitCode> {
    ensure!(arguments.acks == -1, "--expect-offset needs --acks all");
    let topic = &arguments.topic;
    check_topic(&client, topic).await?;
    let input = read_all(arguments, parser).await?;
    let (mut producer, mut keys) = arguments.producer(client, config).await?;
    let mut records = Vec::with_capacity(input.len());
    for parsed in &input {
        let mut record = arguments.outgoing(parsed, &parsed.headers);
        let partitions = keys.partitions_for(&record, &mut producer).await?;
        ensure!(
            partitions.len() <= 1,
            "an offset belongs to one partition, but the key of a tombstone is in {partitions:?}: name the partition"
        );
        record.partition = partitions.first().copied().or(record.partition);
        records.push(record);
    }
    report_delays(&mut producer, progress(arguments));
    let (written, log_end) = match producer.append_at(expected, &records).await? {
        Conditional::Written => (records.len(), expected + records.len() as i64),
        Conditional::Refused { log_end } => (0, log_end),
    };
    if arguments.remote.json {
        let failed = records.len() - written;
        print_json(
            &json!({ "topic": topic, "records": written, "failed": failed, "log_end": log_end }),
        )?;
    }
    if written > 0 {
        return Ok(ExitCode::SUCCESS);
    }
    note(&format!(
        "nothing was written: the log ends at {log_end}, not at {expected}"
    ));
    Ok(ExitCode::from(CONFLICT))
}

/// Fails if the topic has no `dlog.append.condition`. A broker of 0.4.0 would write the records unchecked.
async fn check_topic(client: &Client, topic: &str) -> Result<()> {
    let settings = match client.settings(ConfigResource::Topic(topic)).await {
        Err(error) if error.response_error() == Some(ResponseError::TopicAuthorizationFailed) => {
            return Ok(());
        }
        settings => settings?,
    };
    let mut values = settings
        .iter()
        .filter_map(|it| Some((&it.name, it.value.as_ref()?)));
    ensure!(
        values.any(|(name, value)| asks_for_conditions(name, value)),
        "the topic would ignore --expect-offset: run dlog topic alter {topic} --config dlog.append.condition=optional"
    );
    Ok(())
}

async fn read_all(arguments: &ProduceArgs, parser: &Parser) -> Result<Vec<Parsed>> {
    let headers = arguments.headers();
    let (mut records, mut bytes) = (Vec::new(), 0);
    for path in arguments.inputs() {
        let (input, name) = open(path).await?;
        let mut source = Source::open(input, parser, &name).await?;
        while let Some(mut record) = source.next().await? {
            bytes += source.take_progress() + size_of::<Parsed>() as u64;
            ensure!(
                bytes <= MAX_INPUT_BYTES,
                "nothing was written: with --expect-offset the input is one batch, and this one would have more than 64 MiB"
            );
            record.headers.splice(..0, headers.iter().cloned());
            records.push(record);
        }
    }
    Ok(records)
}
