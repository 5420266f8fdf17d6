//! `dlog bench`: measures the throughput and latency of a broker from outside. It works with any
//! Kafka broker, so that the same client can compare two.
//!
//! `load` makes the records and `pace` says when they are due. `identity` gives batches a producer id. `report` shows the results.
//! The other modules are the measurements.

mod e2e;
mod fetch;
mod get;
mod group;
mod group_member;
mod identity;
mod load;
mod pace;
mod produce;
mod producers;
mod report;
mod transactions;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use dlog_cli_common::connection::{self, EXIT_CODES, RemoteArgs};

use fetch::FetchArgs;
use get::GetArgs;
use group::GroupArgs;
use load::LoadArgs;
use produce::ProduceArgs;
use producers::ProducersArgs;
use transactions::TransactionsArgs;

/// Options of `dlog bench`.
#[derive(Args, Debug)]
#[command(after_help = EXIT_CODES)]
pub struct BenchArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Measure produce throughput and acknowledgement latency with pre-built batches.
    ///
    /// The partitions are written in turn. --rate counts records, so `--rate 4000 --request-batches 20 --batch-records
    /// 1` sends 200 requests per second. Latencies come from an HDR histogram with three significant digits.
    ///
    /// The command waits up to --timeout for an unresponsive leader. After a retriable error, it resends unacknowledged
    /// batches for up to --timeout; with --acks 0, it fails instead.
    ///
    /// In the JSON report, `missed_records` were due but could not be sent in time, `longest_pause_ms` is the longest
    /// wait of a connection for its next acknowledgement, and `resent_batches` may be stored twice unless --idempotent
    /// is given.
    Produce(ProduceArgs),
    /// Fetch all records that a topic has now, without decoding them.
    Fetch(FetchArgs),
    /// Measure the latency of key lookups, one at a time. Only dlog supports them.
    Get(GetArgs),
    /// Measure end-to-end latency at a fixed rate. Exits when every acknowledged batch has been read.
    E2e(LoadArgs),
    /// Send in transactions that are committed at a fixed interval; each connection is a producer.
    Transactions(TransactionsArgs),
    /// Measure how long a group takes to rebalance when one member leaves and another joins.
    Group(GroupArgs),
    /// Have many idempotent producers write once each, to measure the memory that idle ones take in
    /// a broker.
    ///
    /// Each writes one small record, so only --producers, --connections and --in-flight apply.
    Producers(ProducersArgs),
}

/// Runs `dlog bench`.
pub fn run(arguments: BenchArgs) -> Result<ExitCode> {
    let BenchArgs { remote, command } = arguments;
    connection::run(async move {
        let report = match command {
            BenchCommand::Produce(load) => produce::run(&remote, load).await?,
            BenchCommand::Fetch(fetch) => fetch::run(&remote, fetch).await?,
            BenchCommand::Get(get) => get::run(&remote, get).await?,
            BenchCommand::E2e(load) => e2e::run(&remote, load).await?,
            BenchCommand::Transactions(load) => transactions::run(&remote, load).await?,
            BenchCommand::Producers(load) => producers::run(&remote, load).await?,
            BenchCommand::Group(load) => {
                group::run(&remote, load).await?;
                return Ok(ExitCode::SUCCESS);
            }
        };
        report.print(&remote)?;
        Ok(ExitCode::SUCCESS)
    })
}
