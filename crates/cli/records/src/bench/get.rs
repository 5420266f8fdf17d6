//! `dlog bench get`: the latency of key lookups, one at a time.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use dlog_cli_common::connection::{RemoteArgs, now_ms};
use dlog_cli_common::times::whole_seconds;
use dlog_client::key_lookup::{KeyLookup, KeyQuery, PageLimits};
use dlog_storage::disk::SplitMix;

use super::report::{Report, histogram, record};

#[derive(Args, Clone, Debug)]
pub(super) struct GetArgs {
    /// Topic.
    topic: String,
    /// The keys are random decimal numbers below this one.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// No lookup begins after this many seconds.
    #[arg(long, default_value_t = 10, value_parser = whole_seconds)]
    seconds: u64,
}

/// Measures. The report counts the lookups as requests, and the keys that were found as records.
pub(super) async fn run(remote: &RemoteArgs, arguments: GetArgs) -> Result<Report> {
    let client = remote.connect().await?;
    let topic = client.refresh(&arguments.topic, false).await?;
    let (mut random, mut latencies) = (SplitMix(now_ms() as u64), histogram()?);
    let (began, mut records, mut bytes) = (Instant::now(), 0, 0);
    while began.elapsed() < Duration::from_secs(arguments.seconds) {
        let query = KeyQuery {
            key: random.below(arguments.keys).to_string().into(),
            is_history: false,
            at_ms: None,
        };
        let sent = Instant::now();
        let mut lookup = KeyLookup::new(&topic, &[], query)?;
        while !lookup.is_finished() {
            for found in lookup.next_page(&client, PageLimits::for_api(1)).await? {
                records += 1;
                bytes += found.record.value.map_or(0, |it| it.len() as u64);
            }
        }
        record(&mut latencies, sent.elapsed());
        ensure!(
            lookup.is_complete(),
            "a partition was not searched: dlog get shows the reason"
        );
    }
    let mut report = Report::new("get", arguments.topic, (records, bytes), began.elapsed());
    report.requests = Some(latencies.len());
    Ok(report.latencies(&latencies))
}
