//! The limits of the machine without a broker: plain writes with syncs, and the loopback connection.
//!
//! The disk's limit is measured with a sync after each MiB. Three nodes share the disk, so their limit is a third of it.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::catalog::PACED;
use super::disk::Disk;
use super::figures::{Figures, Measure};

/// Longest measurement of a throughput.
const THROUGHPUT_TIME: Duration = Duration::from_secs(2);

/// Measures the throughput of the disk and of the loopback connection, each for at most `time`.
pub fn throughputs(disk: &Disk, time: Duration) -> Result<Figures> {
    const WRITE_BYTES: usize = 1 << 20;
    let time = time.min(THROUGHPUT_TIME);
    let writes = synced_appends(disk, WRITE_BYTES, None, time)?;
    let seconds = writes.iter().sum::<Duration>().as_secs_f64();
    let sequential = (writes.len() * WRITE_BYTES) as f64 / 1e6 / seconds;
    Ok(Figures::from([
        (Measure::SequentialMbPerS, sequential),
        (Measure::LoopbackMbPerS, loopback_mb_per_s(time)?),
    ]))
}

/// The p99 and p99.9 of appends with `fdatasync` that have the size and the rate of the requests of [`PACED`].
pub fn paced_latencies(disk: &Disk, time: Duration) -> Result<Figures> {
    let write_bytes = PACED.request_batches * PACED.batch_records * PACED.record_bytes;
    let interval = PACED.per_second.map(|rate| Duration::from_secs(1) / rate);
    let mut latencies = synced_appends(disk, write_bytes as usize, interval, time)?;
    latencies.sort();
    let percentile = |(measure, per_mille): (Measure, usize)| {
        let latency = latencies.get(latencies.len() * per_mille / 1000);
        let latency = latency.context("no plain write has ended")?;
        Ok((measure, latency.as_secs_f64() * 1e3))
    };
    let measures = [(Measure::PlainP99Ms, 990), (Measure::PlainP999Ms, 999)];
    measures.into_iter().map(percentile).collect()
}

/// Appends to a new file for `time`, with a sync after each write. Returns the latencies. With an interval they count from the
/// time when a write was due, as those of `dlog bench` do.
fn synced_appends(
    disk: &Disk,
    write_bytes: usize,
    interval: Option<Duration>,
    time: Duration,
) -> Result<Vec<Duration>> {
    let path = disk.folder.join("plain");
    let append = || {
        let shortest_sync = disk.limit_this_thread()?;
        let (mut file, bytes) = (File::create(&path)?, vec![0x5a; write_bytes]);
        let mut latencies = Vec::new();
        let began = Instant::now();
        let mut due = began;
        while began.elapsed() < time {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            file.write_all(&bytes)?;
            let syncing = Instant::now();
            file.sync_data()?;
            thread::sleep(shortest_sync.saturating_sub(syncing.elapsed()));
            latencies.push(due.elapsed());
            due = interval.map_or_else(Instant::now, |interval| due + interval);
        }
        anyhow::Ok(latencies)
    };
    let latencies = thread::scope(|scope| scope.spawn(append).join());
    let latencies = latencies.map_err(|_| anyhow!("the plain writes panicked"))??;
    fs::remove_file(&path)?;
    Ok(latencies)
}

fn loopback_mb_per_s(time: Duration) -> Result<f64> {
    const WRITE_BYTES: usize = 64 << 10;
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let mut to = TcpStream::connect(listener.local_addr()?)?;
    let (mut from, _) = listener.accept()?;
    let reading = thread::spawn(move || {
        let mut buffer = vec![0; WRITE_BYTES];
        while from.read(&mut buffer).is_ok_and(|read| read > 0) {}
    });
    let (bytes, mut sent) = (vec![0x5a; WRITE_BYTES], 0);
    let began = Instant::now();
    while began.elapsed() < time {
        to.write_all(&bytes)?;
        sent += WRITE_BYTES;
    }
    drop(to);
    reading
        .join()
        .map_err(|_| anyhow!("the loopback reader panicked"))?;
    Ok(sent as f64 / 1e6 / began.elapsed().as_secs_f64())
}
