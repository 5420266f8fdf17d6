//! `dlog bench produce`: records are built only once, so that the broker is measured and not the
//! client.
//!
//! Each connection has a [`Sender`]. It takes its partitions from [`routes`] and its batches from [`batches`], and counts in a
//! [`Tally`].

mod batches;
mod routes;
mod sender;
mod tally;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use dlog_cli_common::connection::RemoteArgs;
use dlog_client::Client;
use tokio::task::JoinSet;

use super::identity::Identity;
use super::load::{self, Lane, LoadArgs};
use super::pace::Pace;
use super::report::{Report, watched};
use batches::{Batches, Contents};
use routes::Routes;
use sender::Sender;
use tally::Tally;

/// Number of a producer's last batches in a partition that a broker recognises as duplicates.
const MAX_IDEMPOTENT_IN_FLIGHT: u32 = 5;

#[derive(Args, Clone, Debug)]
pub(super) struct ProduceArgs {
    #[command(flatten)]
    load: LoadArgs,
    /// Batches in a request, each for another partition; fewer if the broker leads fewer.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    request_batches: u32,
    /// Write only to the first N partitions of the topic.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    busy_partitions: Option<u32>,
    /// Make each connection an idempotent producer, so that no batch is stored twice.
    #[arg(long)]
    idempotent: bool,
}

impl ProduceArgs {
    fn check(&self) -> Result<()> {
        if self.idempotent {
            ensure!(self.load.acks == -1, "--idempotent needs --acks all");
            ensure!(
                self.load.in_flight <= MAX_IDEMPOTENT_IN_FLIGHT,
                "--idempotent allows at most --in-flight {MAX_IDEMPOTENT_IN_FLIGHT}"
            );
        }
        Ok(())
    }

    /// The mean number of batches in a request on these connections.
    fn mean_width(&self, lanes: &[Lane]) -> f64 {
        let width = |lane: &Lane| lane.partitions.len().min(self.request_batches as usize);
        lanes.iter().map(width).sum::<usize>() as f64 / lanes.len() as f64
    }
}

/// Measures.
pub(super) async fn run(remote: &RemoteArgs, arguments: ProduceArgs) -> Result<Report> {
    arguments.check()?;
    let load = &arguments.load;
    let client = remote.connect().await?;
    let busy = arguments.busy_partitions.unwrap_or(u32::MAX);
    let lanes = load::lanes_of_first(&client, load, busy as usize).await?;
    let width = arguments.mean_width(&lanes);
    let senders = senders(&client, &arguments, &lanes).await?;
    drop(lanes);

    let records = Arc::new(AtomicU64::new(0));
    let request_rate = load.rate.map(|rate| load.batch_rate(rate) / width);
    let pace = Pace::start(request_rate, load.length());
    let counts_from = pace.due(0) + Duration::from_secs(load.warmup);
    let mut total = Tally::new(counts_from, records.clone())?;
    let mut running = JoinSet::new();
    for sender in senders {
        running.spawn(sender.run(pace.clone(), total.clone()));
    }
    let gathering = async {
        while let Some(done) = running.join_next().await {
            total.add(&done??)?;
        }
        anyhow::Ok(())
    };
    let total_ms = u64::try_from(load.length().as_millis()).unwrap_or(u64::MAX);
    watched(total_ms, || pace.elapsed_ms(), &records, gathering).await?;

    let records = records.load(Ordering::Relaxed);
    let counted = (records, records * load.value_bytes());
    let measured = total.ended - counts_from;
    let mut report = Report::new("produce", load.topic.clone(), counted, measured);
    let request_records = width * f64::from(load.batch_records);
    report.missed_records = pace
        .missed()
        .map(|requests| (requests as f64 * request_records) as u64);
    report.requests = Some(total.requests);
    report.resent_batches = Some(total.resent_batches);
    if load.acks == 0 {
        return Ok(report);
    }
    report.longest_pause_ms = Some(total.longest_pause.as_secs_f64() * 1e3);
    Ok(report.latencies(&total.latencies))
}

/// Makes a sender for each connection.
async fn senders(client: &Client, arguments: &ProduceArgs, lanes: &[Lane]) -> Result<Vec<Sender>> {
    let load = Arc::new(arguments.load.clone());
    let contents = Arc::new(Contents::new(load.clone())?);
    let mut senders = Vec::with_capacity(lanes.len());
    for (number, lane) in lanes.iter().enumerate() {
        let mut identity = None;
        if arguments.idempotent {
            identity = Some(Identity::request(&lane.connection, client.timeout()).await?);
        }
        // The connections begin at different partitions, so that they do not all write to the same ones at a time.
        let first = number * lane.partitions.len() / lanes.len();
        let routes = Routes::new(lane, first, arguments.request_batches as usize);
        let batches = Batches::new(contents.clone(), identity);
        senders.push(Sender::new(client.clone(), load.clone(), routes, batches));
    }
    Ok(senders)
}
