//! Measures the costs of a load: the broker's CPU time and memory, and the requests and bytes of the disk.
//!
//! CPU time excludes the kernel's write-back threads and the JIT compiler threads. Disk counters are those of the block device, so
//! they include other processes.

use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use dlog_test_clients::usage::{anonymous_mib, cpu_seconds, cpu_seconds_in};

use super::disk::Disk;
use super::figures::{Figures, Measure};
use crate::bench::brokers::Broker;

/// Time between two readings of the broker's memory and of the disk's counters.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The report of a load's clients.
#[derive(Default)]
pub struct Traffic {
    /// All records that the clients have moved, also those of their own warm-up.
    pub records: u64,
    /// The bytes of those records.
    pub bytes: u64,
    pub figures: Figures,
}

/// The counters of a block device since its start.
#[derive(Debug, PartialEq)]
struct DiskCounters {
    /// Reads and writes, after merging. The kernel counts a flush as a write.
    requests: f64,
    written_bytes: f64,
}

impl DiskCounters {
    /// Returns `None` for a file system without one block device, such as an overlay.
    fn read(disk: &Disk) -> Option<Self> {
        let path = format!("/sys/dev/block/{}/stat", disk.device().ok()?);
        Self::parse(&fs::read_to_string(path).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        const SECTOR_BYTES: f64 = 512.0;
        let field = |index| stat.split_whitespace().nth(index)?.parse::<f64>().ok();
        // Reads have the first four fields, and writes the next four: requests, merges, sectors, time.
        Some(Self {
            requests: field(0)? + field(4)?,
            written_bytes: field(6)? * SECTOR_BYTES,
        })
    }
}

/// Runs the clients of a load, and adds the costs to their figures.
///
/// The disk is synced before and after. Its counters thus include the write-back of all bytes that the load has left in the page
/// cache, and nothing from an earlier load. The costs include the `drain_time` after the load.
pub fn measure(
    broker: &Broker,
    disk: &Disk,
    drain_time: Duration,
    clients: impl FnOnce() -> Result<Traffic> + Send,
) -> Result<Figures> {
    disk.sync()?;
    let (disk_before, cpu_before) = (DiskCounters::read(disk), broker.sum(cpu_seconds)?);
    let compilers_before = broker.sum(compiler_seconds)?;
    let (traffic, seconds, peaks) = watch_peaks(broker, disk, clients)?;
    let (records, bytes) = (traffic.records as f64, traffic.bytes as f64);
    let mut figures = traffic.figures;
    let cpu_so_far = || anyhow::Ok(broker.sum(cpu_seconds)? - cpu_before);
    let mut cpu = cpu_so_far()?;
    // A compiler thread may have ended.
    let compilers = (broker.sum(compiler_seconds)? - compilers_before).clamp(0.0, cpu);
    let syncing = Instant::now();
    disk.sync()?;
    let sync_time = syncing.elapsed();
    if !drain_time.is_zero() {
        thread::sleep(drain_time.saturating_sub(sync_time));
        cpu = cpu_so_far()?;
        disk.sync()?;
    }
    if compilers > 0.0 {
        figures.insert(Measure::CompilerPercent, compilers / cpu * 100.0);
        cpu -= compilers;
    }
    figures.insert(Measure::CpuPercent, cpu / seconds * 100.0);
    figures.extend(peaks);
    if traffic.records == 0 {
        return Ok(figures);
    }
    if let Some(&mb_per_s) = figures.get(&Measure::MbPerS) {
        let synced = synced_mb_per_s(bytes / 1e6, mb_per_s, sync_time);
        figures.insert(Measure::SyncedMbPerS, synced);
    }
    figures.extend([
        (Measure::CpuPerGib, cpu / bytes * f64::from(1 << 30)),
        (Measure::CpuUsPerRecord, cpu / records * 1e6),
    ]);
    if let Some((before, after)) = disk_before.zip(DiskCounters::read(disk)) {
        let requests = after.requests - before.requests;
        figures.extend([
            (Measure::DiskRequestsPerMb, requests / bytes * 1e6),
            (Measure::DiskRequestsPerS, requests / seconds),
            (
                Measure::DiskMbPerMb,
                (after.written_bytes - before.written_bytes) / bytes,
            ),
        ]);
    }
    Ok(figures)
}

/// CPU time of the compiler threads of a Java process so far. They are idle in a broker that has run for hours.
fn compiler_seconds(pid: u32) -> Result<f64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    let is_compiler = |thread: &fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm"))
            .is_ok_and(|name| name.contains(" CompilerThre"))
    };
    let seconds = |thread: fs::DirEntry| cpu_seconds_in(thread.path().join("stat").to_str()?).ok();
    Ok(threads.filter(is_compiler).filter_map(seconds).sum())
}

/// The throughput of a load of `mb` if the final sync counts as part of it.
fn synced_mb_per_s(mb: f64, mb_per_s: f64, sync_time: Duration) -> f64 {
    mb / (mb / mb_per_s + sync_time.as_secs_f64())
}

/// Runs the clients. Returns their report, their time in seconds, and the peaks of the broker's memory and of the disk's writes.
fn watch_peaks(
    broker: &Broker,
    disk: &Disk,
    clients: impl FnOnce() -> Result<Traffic> + Send,
) -> Result<(Traffic, f64, Figures)> {
    thread::scope(|scope| {
        let began = Instant::now();
        // The channel closes when the clients end, so that the final sync begins at once.
        let (sender, ended) = mpsc::channel::<()>();
        let running = scope.spawn(move || {
            let _sender = sender;
            anyhow::Ok((clients()?, began.elapsed().as_secs_f64()))
        });
        let mut peaks = Figures::from([(Measure::MemoryMib, broker.sum(anonymous_mib)?)]);
        let mut sample = |measure, value: f64| {
            let peak = peaks.entry(measure).or_default();
            *peak = value.max(*peak);
        };
        let written_mb = || Some(DiskCounters::read(disk)?.written_bytes / 1e6);
        let mut before_mb = written_mb();
        while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            sample(Measure::MemoryMib, broker.sum(anonymous_mib)?);
            let now_mb = written_mb();
            if let Some((before_mb, now_mb)) = before_mb.zip(now_mb) {
                sample(Measure::DiskBurstMb, now_mb - before_mb);
            }
            before_mb = now_mb;
        }
        let (traffic, seconds) = running.join().map_err(|_| anyhow!("the load panicked"))??;
        Ok((traffic, seconds, peaks))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_final_sync_adds_to_the_time_of_a_load() {
        assert_eq!(
            synced_mb_per_s(3000.0, 500.0, Duration::from_secs(4)),
            300.0
        );
    }

    #[test]
    fn requests_are_reads_and_writes_without_merges() {
        let stat = "   100  7  800  50   2000  9  4096  70  0  90  120  3  0  64  1  500  20\n";
        let expected = DiskCounters {
            requests: 2100.0,
            written_bytes: 2_097_152.0,
        };
        assert_eq!(DiskCounters::parse(stat), Some(expected));
        assert_eq!(DiskCounters::parse("1 2 3"), None);
    }
}
