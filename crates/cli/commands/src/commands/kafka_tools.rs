//! Kafka's command-line tools, as far as health checks and set-up steps of containers use them.
//!
//! The program acts as a tool when it is started under the tool's name, through a link. Output and exit codes are those of Kafka's
//! tools. Other tools and options name the `dlog` command to use.

mod topics;

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use clap::error::ErrorKind;
use clap::{Args, FromArgMatches as _, Parser};
use dlog_cli_common::connection::{self, RemoteArgs, note};
use dlog_cli_common::text::write_line;
use dlog_cli_records::produce::{ProduceArgs, produce};
use dlog_client::{Client, ClientError};
use dlog_protocol::newer::ExtraApi;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use tokio::time::Instant;

/// Time for which a tool waits for the broker: Kafka's `default.api.timeout.ms`. A set-up step may start before the broker.
const WAIT_FOR_BROKER: Duration = Duration::from_secs(60);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Kafka's tools, and the commands that replace them.
const REPLACEMENTS: [(&str, &str); 14] = [
    ("kafka-topics", "dlog topic"),
    ("kafka-broker-api-versions", "dlog cluster status"),
    ("kafka-cluster", "dlog cluster"),
    ("cub", "dlog health"),
    ("kafka-acls", "dlog acl"),
    (
        "kafka-configs",
        "dlog topic alter, dlog config, dlog user or dlog quota",
    ),
    ("kafka-console-consumer", "dlog consume TOPIC"),
    ("kafka-console-producer", "dlog produce TOPIC"),
    ("kafka-consumer-groups", "dlog group"),
    ("kafka-delete-records", "dlog topic"),
    ("kafka-get-offsets", "dlog topic describe TOPIC"),
    ("kafka-metadata-quorum", "dlog cluster status"),
    ("kafka-share-groups", "dlog group"),
    ("kafka-streams-groups", "dlog group"),
];

/// How a tool reaches the broker.
#[derive(Args, Debug)]
struct Broker {
    /// Brokers to connect to, HOST:PORT.
    #[arg(long, short = 'b', aliases = ["broker-list", "bootstrap_broker_list"])]
    bootstrap_server: String,
    /// File with the settings of a client.
    #[arg(long, short = 'c', alias = "producer.config")]
    command_config: Option<PathBuf>,
}

impl Broker {
    fn remote(&self, timeout: Duration) -> RemoteArgs {
        let addresses = self.bootstrap_server.split(',').map(|address| {
            let host = if address.starts_with(':') {
                "localhost"
            } else {
                ""
            };
            format!("{host}{address}")
        });
        RemoteArgs {
            bootstrap: Some(addresses.collect::<Vec<_>>().join(",")),
            command_config: self.command_config.clone(),
            timeout,
            json: false,
        }
    }

    /// Connects, and tries again while the broker does not listen yet.
    async fn connect(&self, patience: Duration) -> Result<Client, ClientError> {
        let remote = self.remote(patience);
        let began = Instant::now();
        loop {
            match remote.connect().await {
                Err(error) if error.is_retriable() && began.elapsed() < patience => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}

/// Lists the brokers, with the versions of each request that they serve.
#[derive(Debug, Parser)]
struct ApiVersions {
    #[command(flatten)]
    broker: Broker,
}

/// Queries the cluster.
#[derive(Debug, Parser)]
enum Cluster {
    /// Prints the id of the cluster.
    ClusterId(Broker),
}

/// Sends the lines of standard input as records.
#[derive(Debug, Parser)]
struct ConsoleProducer {
    #[command(flatten)]
    broker: Broker,
    /// The topic.
    #[arg(long)]
    topic: String,
}

/// The checks of Confluent's images.
#[derive(Debug, Parser)]
enum Cub {
    /// Waits until the cluster has enough brokers.
    KafkaReady {
        #[command(flatten)]
        broker: Broker,
        brokers: usize,
        seconds: u32,
    },
}

/// Runs the tool whose name the program has. `None` if it has another name.
pub fn run() -> Option<ExitCode> {
    let path = std::env::args_os().next()?;
    let name = Path::new(&path).file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    let (_, replacement) = REPLACEMENTS.iter().find(|(tool, _)| *tool == name)?;
    let code = match name {
        "kafka-topics" => run_tool(replacement, topics::run),
        "kafka-broker-api-versions" => run_tool(replacement, api_versions),
        "kafka-cluster" => run_tool(replacement, cluster_id),
        "kafka-console-producer" => run_tool(replacement, console_producer),
        "cub" => run_tool(replacement, kafka_ready),
        _ => {
            note(&format!("{name} is not part of dlog: use {replacement}"));
            ExitCode::FAILURE
        }
    };
    Some(code)
}

/// Kafka's tools end with 1 after any error.
fn run_tool<T: Parser>(replacement: &str, tool: impl AsyncFnOnce(T) -> Result<()>) -> ExitCode {
    let arguments = match T::try_parse() {
        Ok(arguments) => arguments,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => error.exit(),
        Err(error) => {
            drop(error.print());
            note(&format!(
                "this tool has only a part of Kafka's options: use {replacement} for the others"
            ));
            return ExitCode::FAILURE;
        }
    };
    let done = connection::run(async { tool(arguments).await.map(|()| ExitCode::SUCCESS) });
    match done {
        Ok(code) if code != ExitCode::SUCCESS => ExitCode::FAILURE,
        Err(error) if !connection::is_broken_pipe(&error) => {
            connection::print_error(&error);
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

async fn api_versions(ApiVersions { broker }: ApiVersions) -> Result<()> {
    let client = broker.connect(WAIT_FOR_BROKER).await?;
    let mut out = io::stdout();
    for broker in client.cluster().await?.brokers {
        let rack = broker.rack.as_deref().unwrap_or("null");
        let title = format!(
            "{} (id: {} rack: {rack} isFenced: false)",
            broker.address, broker.id
        );
        // As in Kafka, an advertised address that cannot be reached from here is no failure.
        let ask = async {
            client
                .broker(broker.id)
                .await?
                .call(&ApiVersionsRequest::default(), 2)
                .await
        };
        let apis = match ask.await {
            Ok(answer) => answer.api_keys,
            Err(error) => {
                write_line!(out, "{title} -> ERROR: {error}")?;
                continue;
            }
        };
        let lines = apis.iter().filter_map(|api| {
            let (key, oldest, newest) = (api.api_key, api.min_version, api.max_version);
            let name = match ExtraApi::find(key) {
                Some(api) => api.name.to_owned(),
                None => format!("{:?}", ApiKey::try_from(key).ok()?),
            };
            let older = if oldest < newest {
                format!("{oldest} to ")
            } else {
                String::new()
            };
            Some(format!(
                "\t{name}({key}): {older}{newest} [usable: {newest}]"
            ))
        });
        write_line!(out, "{title} -> (")?;
        writeln!(out, "{}\n)", lines.collect::<Vec<_>>().join(",\n"))?;
    }
    Ok(())
}

async fn console_producer(ConsoleProducer { broker, topic }: ConsoleProducer) -> Result<()> {
    broker.connect(WAIT_FOR_BROKER).await?;
    let flags = ProduceArgs::augment_args(clap::Command::new("produce").no_binary_name(true));
    let mut arguments =
        ProduceArgs::from_arg_matches(&flags.try_get_matches_from(["--", &topic])?)?;
    arguments.remote = broker.remote(WAIT_FOR_BROKER);
    let code = produce(&arguments).await?;
    ensure!(code == ExitCode::SUCCESS, "not all lines were sent");
    Ok(())
}

async fn cluster_id(Cluster::ClusterId(broker): Cluster) -> Result<()> {
    let Some(id) = broker.connect(WAIT_FOR_BROKER).await?.cluster().await?.id else {
        bail!("the broker reports no cluster id");
    };
    Ok(write_line!(io::stdout(), "Cluster ID: {id}")?)
}

async fn kafka_ready(
    Cub::KafkaReady {
        broker,
        brokers,
        seconds,
    }: Cub,
) -> Result<()> {
    let client = broker.connect(Duration::from_secs(seconds.into())).await?;
    let found = client.cluster().await?.brokers.len();
    ensure!(
        found >= brokers,
        "expected {brokers} brokers, and found {found}"
    );
    Ok(())
}
