//! Shared parts of the commands that talk to a broker: options, the runtime, exit codes, JSON.

pub mod client_file;
pub mod saved_login;

use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use dlog_client::{
    Client, ClientConfig, ClientError, CommittedOffsets, ConfigResource, Partitions, Position,
};
use dlog_storage::record::Compression;
use kafka_protocol::ResponseError;
use serde::Serialize;

use crate::similar_names::{closest, default_of_topics};
use crate::text::{Escaped, visible_json, write_line};
use crate::{times, units};
pub use dlog_storage::system_time_ms as now_ms;

/// Exit codes of the commands that talk to a broker, shown by their `--help`.
pub const EXIT_CODES: &str = "Exit codes: 0 success; 1 failure; 2 usage error; 3 there is no such topic, partition, node or \
 id; 4 the topic exists already; 5 the broker cannot be reached or does not respond; 6 the log \
 does not end at the expected offset; 130 interrupted before completion.";

/// Default address of the broker.
pub const DEFAULT_BROKER: &str = "127.0.0.1:9092";

const NOT_FOUND: u8 = 3;
const EXISTS: u8 = 4;
const UNREACHABLE: u8 = 5;
/// The exit code of a refused conditional append.
pub const CONFLICT: u8 = 6;
/// The code that shells report for a program that SIGINT ended.
pub const INTERRUPTED: u8 = 130;

/// A topic, partition or node does not exist.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NotFound(pub String);

/// A topic exists already.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Exists(pub String);

/// How to reach the cluster.
#[derive(Args, Clone, Debug)]
pub struct RemoteArgs {
    /// Bootstrap brokers as HOST:PORT, separated by commas. The default is bootstrap.servers from --command-config, or
    /// 127.0.0.1:9092.
    #[arg(
        short,
        long,
        visible_alias = "bootstrap-server",
        alias = "brokers",
        env = "DLOG_BOOTSTRAP",
        global = true
    )]
    pub bootstrap: Option<String>,
    /// Client properties file with credentials and TLS settings, in the format of the Java client or of librdkafka.
    ///
    /// A Java file sets security.protocol, sasl.mechanism, sasl.jaas.config and ssl.truststore.location (a PEM file).
    /// Instead of a user name and password, dlog.login.dir can point to a directory that contains the files `username`
    /// and `password`.
    #[arg(
        long,
        aliases = ["consumer.config", "producer.config"],
        env = "DLOG_COMMAND_CONFIG",
        value_name = "FILE",
        value_parser = crate::paths::parser(),
        global = true
    )]
    pub command_config: Option<PathBuf>,
    /// How long to wait for a response: a number of seconds, or a duration such as 500ms.
    #[arg(long, default_value = "30", value_parser = times::seconds, value_name = "SECONDS", global = true)]
    pub timeout: Duration,
    /// Print JSON, one object per line.
    #[arg(long, global = true)]
    pub json: bool,
}

impl RemoteArgs {
    /// Connects.
    pub async fn connect(&self) -> Result<Client, ClientError> {
        let file = match &self.command_config {
            Some(path) => client_file::read(path).map_err(ClientError::Usage)?,
            None => saved_login::settings(self.bootstrap.as_deref().unwrap_or(DEFAULT_BROKER))
                .map_err(|error| ClientError::Usage(sentence(&error)))?,
        };
        let bootstrap = self.bootstrap.clone().or(file.bootstrap);
        let defaults = ClientConfig::new(bootstrap.unwrap_or_else(|| DEFAULT_BROKER.to_owned()));
        let config = ClientConfig {
            client_id: file.client_id.unwrap_or(defaults.client_id),
            timeout: self.timeout,
            net: file.net,
            login: file.login,
            ..defaults
        };
        Client::connect_with_tokens(config, file.tokens).await
    }
}

/// Runs a command's future; errors become one line and an exit code.
pub fn run(command: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let done = runtime.block_on(command);
    // A broker that never answers must not delay the end of the program.
    runtime.shutdown_background();
    match done {
        Err(error) if !is_broken_pipe(&error) => {
            let is_not_in_store =
                matches!(error.downcast_ref(), Some(dlog_backup::Error::NotFound(_)));
            let code = match error.downcast_ref::<ClientError>() {
                _ if error.is::<NotFound>() || is_not_in_store => NOT_FOUND,
                _ if error.is::<Exists>() => EXISTS,
                error => error.map_or(1, exit_code),
            };
            print_error(&error);
            Ok(ExitCode::from(code))
        }
        done => done,
    }
}

/// Prints an error as one line on standard error, if that is open.
pub fn print_error(error: &anyhow::Error) {
    note(&sentence(error));
}

/// An error with its causes. Some errors already include the text of their cause: it is not
/// repeated.
fn sentence(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if !text.contains(&cause) {
            text += if text.is_empty() { "" } else { ": " };
            text += &cause;
        }
    }
    text
}

/// Prints a note as one line on standard error, if that is open.
pub fn note(text: &str) {
    let _ = write_line!(io::stderr(), "dlog: {text}");
}

/// Asks a question that `yes` answers already.
///
/// # Errors
/// When the answer is no, or there is no terminal to ask on.
pub fn confirm(question: &str, yes: bool) -> Result<()> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: add --yes to confirm {question:?}");
    }
    eprint!("{} [y/N] ", Escaped(question));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => bail!("nothing was changed"),
    }
}

/// Whether a person can see a question and answer it. Commands that scripts run without `--yes` ask only then.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Calls `act` for each of these topics or groups, and `report` with each result. A failure does not stop the others.
///
/// # Errors
/// The last error. Earlier ones were printed.
pub async fn each(
    names: &[String],
    act: impl AsyncFn(&str) -> Result<&'static str, ClientError>,
    report: impl Fn(&str, &str) -> Result<()>,
) -> Result<()> {
    let mut failed: Option<ClientError> = None;
    for name in names {
        match act(name).await {
            Ok(what) => report(what, name)?,
            Err(error) => {
                if let Some(before) = failed.replace(error) {
                    note(&before.to_string());
                }
            }
        }
    }
    failed.map_or(Ok(()), |error| Err(error.into()))
}

/// Whether the error is that the reader closed our output.
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let kind = |error: &(dyn std::error::Error + 'static)| {
        let json = error.downcast_ref::<serde_json::Error>();
        let io = error.downcast_ref::<io::Error>();
        io.map(io::Error::kind)
            .or_else(|| json.and_then(serde_json::Error::io_error_kind))
    };
    error
        .chain()
        .any(|error| kind(error) == Some(io::ErrorKind::BrokenPipe))
}

/// Resolves at Ctrl-C or SIGTERM.
pub async fn stop_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => {
            if interrupted.is_err() {
                std::future::pending::<()>().await;
            }
        }
        _ = terminate.recv() => {}
    }
}

fn exit_code(error: &ClientError) -> u8 {
    match error {
        ClientError::Unreachable { .. }
        | ClientError::Tls { .. }
        | ClientError::Disconnected { .. }
        | ClientError::Timeout { .. } => UNREACHABLE,
        ClientError::Uncertain { source, .. } => exit_code(source),
        other => match other.response_error() {
            Some(
                ResponseError::UnknownTopicOrPartition
                | ResponseError::UnknownTopicId
                | ResponseError::GroupIdNotFound
                | ResponseError::TransactionalIdNotFound
                | ResponseError::BrokerIdNotRegistered
                | ResponseError::ResourceNotFound,
            ) => NOT_FOUND,
            Some(ResponseError::TopicAlreadyExists) => EXISTS,
            _ => 1,
        },
    }
}

/// Prints a value as one line of JSON.
pub fn print_json(value: &impl Serialize) -> Result<()> {
    let json = visible_json(&serde_json::to_string(value)?);
    writeln!(io::stdout().lock(), "{json}")?;
    Ok(())
}

/// `KEY=VALUE`, for clap.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not of the form name=value")),
    }
}

/// `name=value` of a setting, for clap. Durations become ms, and sizes bytes.
pub fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = key_value(text)?;
    let value = units::setting(&name, &value)?.into_owned();
    Ok((name, value))
}

/// `topic` or `topic:0,1`, for clap. No partitions stand for all.
pub fn topic_partitions(text: &str) -> Result<(String, Vec<i32>), String> {
    let (topic, partitions) = text.split_once(':').unwrap_or((text, ""));
    if topic.is_empty() {
        return Err(format!("{text:?} contains no topic name"));
    }
    let parse = |one: &str| match one.trim().parse::<i32>() {
        Ok(partition) if partition >= 0 => Ok(partition),
        _ => Err(format!("{one:?} is not a partition")),
    };
    let partitions = partitions.split(',').filter(|one| !one.is_empty());
    Ok((
        topic.to_owned(),
        partitions.map(parse).collect::<Result<_, _>>()?,
    ))
}

/// The named partitions of a topic, or all if `named` is empty.
pub async fn partitions_of(client: &Client, topic: &str, named: &[i32]) -> Result<Vec<i32>> {
    Ok(client.refresh(topic, false).await?.choose(named)?)
}

/// Replaces an empty list of partitions by all partitions of the topic.
pub async fn resolve(client: &Client, topics: &[(String, Vec<i32>)]) -> Result<Partitions> {
    let mut resolved = Partitions::new();
    for (topic, partitions) in topics {
        let asked = partitions_of(client, topic, partitions).await?;
        resolved.entry(topic.clone()).or_default().extend(asked);
    }
    for partitions in resolved.values_mut() {
        partitions.sort_unstable();
        partitions.dedup();
    }
    Ok(resolved)
}

/// Unix seconds of the year 2020. An offset from here on that no partition has reached is more likely a time.
const MIN_LIKELY_TIME: i64 = 1_600_000_000;

/// Fails when `place` is an offset that no partition has reached: most likely it was meant as a time. Without `are_all`, `ends`
/// may be lower than the ends of the partitions.
pub fn check_position(
    place: Position,
    ends: impl Iterator<Item = i64>,
    are_all: bool,
) -> Result<()> {
    if let Position::Offset(offset) = place
        && (are_all || offset >= MIN_LIKELY_TIME)
        && ends.max().is_some_and(|end| end < offset)
    {
        let ms = times::in_other_unit(offset).map_or(offset, |(_, ms)| ms);
        bail!("no partition has reached offset {offset}; a time in Unix ms is written @{ms}");
    }
    Ok(())
}

/// Adds a hint to an error of one partition: how to run the command without it.
pub fn with_partition_hint(topic: &str) -> impl Fn(ClientError) -> anyhow::Error {
    move |error| {
        let is_led = error.response_error() != Some(ResponseError::LeaderNotAvailable);
        let error = anyhow::Error::from(error);
        match is_led {
            true => error,
            false => error.context(format!(
                "nothing was changed; to leave this partition out, name the others, such as {topic}:0,2"
            )),
        }
    }
}

/// Fails when a setting that is to be reset does not exist. Brokers would accept it.
pub async fn check_resets(
    client: &Client,
    of: ConfigResource<'_>,
    changes: &[(String, Option<String>)],
) -> Result<()> {
    let resets = changes.iter().filter(|(_, value)| value.is_none());
    let resets: Vec<&String> = resets.map(|(name, _)| name).collect();
    if resets.is_empty() {
        return Ok(());
    }
    // The settings for all brokers do not list all names. Those of a single broker do.
    let brokers = match of {
        ConfigResource::Brokers => client.cluster().await?.brokers,
        _ => Vec::new(),
    };
    let of = brokers
        .first()
        .map_or(of, |any| ConfigResource::Broker(any.id));
    check_names(&client.settings(of).await?, &of.to_string(), resets)
}

/// Fails for a name that is none of these settings, and suggests a similar one.
pub fn check_names<'a>(
    settings: &[dlog_client::Setting],
    of: &str,
    wanted: impl IntoIterator<Item = &'a String>,
) -> Result<()> {
    let names = || settings.iter().map(|setting| setting.name.as_str());
    for name in wanted {
        if !names().any(|known| known == name) {
            let default =
                default_of_topics(name).filter(|default| names().any(|known| known == *default));
            let hint = default.or_else(|| closest(name, names()));
            let hint = hint.map_or_else(String::new, |name| format!("; did you mean {name}?"));
            bail!("{of} has no setting {name}{hint}");
        }
    }
    Ok(())
}

/// The start offsets of a share group. A group that does not exist has none.
pub async fn share_offsets(client: &Client, group: &str) -> Result<CommittedOffsets> {
    match client.share_offsets(group).await {
        Err(error) if error.response_error() == Some(ResponseError::GroupIdNotFound) => {
            Ok(CommittedOffsets::new())
        }
        found => Ok(found?),
    }
}

/// A codec, for clap.
pub fn parse_compression(text: &str) -> Result<Compression, String> {
    text.parse::<Compression>()
        .map_err(|error| error.to_string())
}

/// `all`, `1` or `0`, for clap.
pub fn parse_acks(text: &str) -> Result<i16, String> {
    match text {
        "all" | "-1" => Ok(-1),
        "0" => Ok(0),
        "1" => Ok(1),
        other => Err(format!("{other:?} is not 0, 1 or all")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_said_once() {
        let refused = || ClientError::Usage("the disk is full".to_owned());
        let uncertain = ClientError::Uncertain {
            what: "produce to t".to_owned(),
            source: Box::new(refused()),
        };
        let text = sentence(&uncertain.into());
        assert_eq!(text.matches("the disk is full").count(), 1, "{text}");
        let text = sentence(&anyhow::Error::from(refused()).context("cannot produce"));
        assert_eq!(text, "cannot produce: the disk is full");
    }
}
