//! Measures and describes the machine: steal time, the page cache, hardware and system.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use dlog_test_clients::usage::{TICKS_PER_S, cpu_seconds_in, kib};

/// The page cache counts as full when no more than this much memory is free.
const LEAVE_FREE_BYTES: u64 = 1 << 30;

const CHUNK: usize = 4 << 20;

/// Steal time so far: processor time that the host of a virtual machine has taken away.
///
/// # Errors
/// When `/proc/stat` is not as expected.
pub fn steal_time() -> Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    let whole = stat.lines().next().unwrap_or_default();
    // After the name: user, nice, system, idle, iowait, irq, softirq, steal.
    let ticks = whole
        .split_whitespace()
        .nth(8)
        .context("steal is missing")?;
    Ok(Duration::from_secs_f64(ticks.parse::<f64>()? / TICKS_PER_S))
}

fn free_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/meminfo")?;
    Ok((kib(&text, "MemFree:")? * 1024.0) as u64)
}

/// A sparse file as large as memory. Reading it fills the page cache, so that writes take recycled pages, as
/// they do on a machine that has been up for a while. On a virtual machine the first touch of a page
/// costs more than everything that a broker does with it, and would hide the difference.
pub struct Filler {
    path: PathBuf,
    /// Where the last read ended. The next pages were read the longest time ago, so they were
    /// evicted first.
    position: Cell<u64>,
}

impl Filler {
    /// Creates the file, which takes no space on the disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn create(folder: &Path) -> Result<Self> {
        let text = fs::read_to_string("/proc/meminfo")?;
        let total = (kib(&text, "MemTotal:")? * 1024.0) as u64;
        let filler = Self {
            path: folder.join("filler"),
            position: Cell::new(0),
        };
        File::create(&filler.path)?.set_len(total)?;
        Ok(filler)
    }

    /// Continues to read the file in a cycle until little memory is free; at most the whole file.
    ///
    /// # Errors
    /// An I/O error.
    pub fn fill_page_cache(&self) -> Result<()> {
        let file = File::open(&self.path)?;
        let size = file.metadata()?.len();
        let mut chunk = vec![0; CHUNK];
        let mut read = 0;
        while read < size && free_bytes()? > LEAVE_FREE_BYTES {
            let position = self.position.get();
            read += file.read_at(&mut chunk, position)? as u64;
            let next = position + CHUNK as u64;
            self.position.set(if next < size { next } else { 0 });
        }
        Ok(())
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        // It lies in the target folder; the next run replaces it.
        let _ = fs::remove_file(&self.path);
    }
}

/// Writes back dirty pages, so that they do not slow the next run.
///
/// # Errors
/// When `sync` cannot be started.
pub fn settle() -> Result<()> {
    Command::new("sync").status()?;
    Ok(())
}

/// CPU seconds that a bare blocking loop of `sendfile` takes for each GiB sent over the loopback address:
/// a baseline for fetches, which spend nearly all of their time in the kernel too. The file is in the page
/// cache.
///
/// # Errors
/// An I/O error.
pub fn sendfile_baseline(folder: &Path) -> Result<f64> {
    const SIZE: usize = 1 << 30;
    let path = folder.join("baseline");
    let mut file = File::create(&path)?;
    for _ in 0..SIZE / CHUNK {
        file.write_all(&vec![0x5a; CHUNK])?;
    }
    file.sync_data()?;
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let mut to = TcpStream::connect(listener.local_addr()?)?;
    let (mut from, _) = listener.accept()?;
    let reading = thread::spawn(move || {
        let mut buffer = vec![0; CHUNK];
        while from.read(&mut buffer).is_ok_and(|read| read > 0) {}
    });
    let mut samples = Vec::new();
    for _ in 0..5 {
        let before = cpu_seconds_in("/proc/thread-self/stat")?;
        // The standard library uses sendfile from a file to a socket.
        io::copy(&mut File::open(&path)?, &mut to)?;
        samples.push(cpu_seconds_in("/proc/thread-self/stat")? - before);
    }
    drop(to);
    // The thread ends with the stream.
    let _ = reading.join();
    fs::remove_file(&path)?;
    samples.sort_by(f64::total_cmp);
    Ok(samples[samples.len() / 2])
}

/// A description of the machine in one line.
pub fn describe(folder: &Path) -> String {
    let cpu = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("unknown processor", |line| {
            line.trim_start_matches([' ', '\t', ':'])
        });
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let memory = fs::read_to_string("/proc/meminfo").ok();
    let gib = memory
        .and_then(|text| kib(&text, "MemTotal:").ok())
        .unwrap_or_default()
        / 1024.0
        / 1024.0;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let file_system = Command::new("df")
        .args(["--output=fstype"])
        .arg(folder)
        .output()
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    format!(
        "{cores} cores of {model}, {gib:.0} GiB, Linux {}, {}",
        kernel.trim(),
        file_system.lines().nth(1).unwrap_or_default().trim()
    )
}
