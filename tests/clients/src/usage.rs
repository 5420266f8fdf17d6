//! Resource usage of a process by its id: processor time, memory, network.

use std::fs;

use anyhow::{Context, Result};

/// Ticks of `/proc/PID/stat` in a second; Linux has fixed it for user space.
pub const TICKS_PER_S: f64 = 100.0;

/// CPU time that a process has used so far, user and system, in seconds.
///
/// # Errors
/// When the process is gone.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    cpu_seconds_in(&format!("/proc/{pid}/stat")).context("the process has ended")
}

/// The same for a process or a thread, by the path of its `stat`.
///
/// # Errors
/// When it is gone.
pub fn cpu_seconds_in(path: &str) -> Result<f64> {
    let stat = fs::read_to_string(path)?;
    // The name, in parentheses, may have spaces; user and system time are fields 14 and 15.
    let fields = stat.rsplit_once(')').context("a stat line")?.1;
    let ticks = fields.split_whitespace().skip(11).take(2);
    let ticks: f64 = ticks.filter_map(|field| field.parse::<f64>().ok()).sum();
    Ok(ticks / TICKS_PER_S)
}

/// Resident memory of a process in MiB.
///
/// # Errors
/// When the process is gone.
pub fn resident_mib(pid: u32) -> Result<f64> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("the process has ended")?;
    Ok(kib(&status, "VmRSS:")? / 1024.0)
}

/// Anonymous memory of a process in MiB: without the files that it maps.
///
/// # Errors
/// When the process is gone.
pub fn anonymous_mib(pid: u32) -> Result<f64> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("the process has ended")?;
    Ok(kib(&status, "RssAnon:")? / 1024.0)
}

/// A line of `/proc/meminfo` or `/proc/PID/status`.
///
/// # Errors
/// When it is not there.
pub fn kib(text: &str, name: &str) -> Result<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let field = line.with_context(|| format!("{name} is missing"))?;
    Ok(field.trim().trim_end_matches("kB").trim().parse()?)
}

/// Bytes that the host of a process has received from other hosts.
///
/// # Errors
/// When the process is gone.
pub fn received_bytes(pid: u32) -> Result<f64> {
    let devices = fs::read_to_string(format!("/proc/{pid}/net/dev"));
    let devices = devices.context("the process has ended")?;
    let received = devices.lines().filter_map(|line| {
        let (name, figures) = line.split_once(':')?;
        let received = figures.split_whitespace().next()?.parse::<f64>().ok()?;
        (name.trim() != "lo").then_some(received)
    });
    Ok(received.sum())
}

/// Whether a process has a TCP connection over IPv4 from this local port.
///
/// # Errors
/// When the process is gone.
pub fn has_connection_from(pid: u32, port: u16) -> Result<bool> {
    let table = fs::read_to_string(format!("/proc/{pid}/net/tcp"));
    let table = table.context("the process has ended")?;
    // The local address is field 2, and the inode field 10.
    let sockets = table.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let is_wanted = fields.nth(1)?.ends_with(&format!(":{port:04X}"));
        Some(format!("socket:[{}]", fields.nth(7).filter(|_| is_wanted)?))
    });
    let sockets: Vec<_> = sockets.collect();
    let files = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
    let mut targets = files.filter_map(|file| fs::read_link(file.path()).ok());
    Ok(targets.any(|target| {
        sockets
            .iter()
            .any(|socket| target == std::path::Path::new(socket))
    }))
}
