//! `dlog doctor`: checks whether this machine suits the server that the same flags, variables and file would start.
//!
//! Every check gives a [`Finding`]: the observation and, for a warning or problem, what to change. Nothing is left on the disk.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use clap::Args;
use dlog_broker::BrokerConfig;
use dlog_broker_node::disk_space::policy::{self, Level as Fullness, Limits};
use dlog_cli_common::text::write_line;
use dlog_cli_common::{render, system};
use dlog_env::Env;
use dlog_metadata::configs::broker::BrokerValues;
use dlog_storage::FlushPolicy;
use dlog_storage::disk::max_mappings;
use dlog_storage::system::{open_file_ceiling, sync_file};
use serde::Serialize;

use super::serve::ServeArgs;
use crate::config::{ServerConfig, budgets, cgroup};

/// Fewer open files than this are a warning. Each client connection and each segment file takes
/// one.
const MIN_OPEN_FILES: u64 = 65_536;
/// Fewer mappings than this are a warning. Each segment that is read takes up to three. Linux's
/// default is 65,530.
const MIN_MAPPINGS: u64 = 262_144;
/// A lower memory limit is a problem: a single request may have 100 MiB.
const MIN_MEMORY_BYTES: u64 = 128 << 20;
/// A lower memory limit is a warning. The page cache counts towards the limit, so consumers would read from the disk.
const ENOUGH_MEMORY_BYTES: u64 = 512 << 20;
/// No disk flushes faster than this. If a flush is faster, the disk has ignored it.
const FASTEST_FLUSH: Duration = Duration::from_micros(15);
const SLOW_FLUSH: Duration = Duration::from_millis(20);
const FLUSHES: usize = 32;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// The problem of a file system, if it has one.
fn fault_of(file_system: &str) -> Option<&'static str> {
    Some(match &*file_system.to_ascii_lowercase() {
        "ext4" | "xfs" | "zfs" | "f2fs" | "apfs" | "hfs" => return None,
        "btrfs" => "each flush writes file system trees as well: ext4 and XFS are faster",
        "tmpfs" | "ramfs" => "it is in memory: a restart of the machine loses everything",
        "overlayfs" => "its data is lost with the container: mount a volume there",
        "nfs" | "cifs" | "smb" | "smbfs" | "afpfs" | "webdav" => {
            "a log needs locks and flushes that do not depend on a network: use a local disk"
        }
        "fuse" | "macfuse" => "whether it keeps acknowledged writes depends on its driver",
        _ => "it is not known whether it keeps acknowledged writes",
    })
}

/// Options of `dlog doctor`.
#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 no problem was found; 1 a problem was found; 2 usage error.")]
pub struct DoctorArgs {
    /// One JSON object per line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// All is well.
    Ok,
    /// The server works, but not as well as it could.
    Warning,
    /// The server will fail or lose data.
    Problem,
}

#[derive(Debug, Serialize)]
struct Finding {
    level: Level,
    check: &'static str,
    /// The observation, and what to change.
    text: String,
}

fn finding(level: Level, check: &'static str, text: impl Into<String>) -> Finding {
    Finding {
        level,
        check,
        text: text.into(),
    }
}

/// Runs `dlog doctor`.
pub fn run(arguments: &DoctorArgs) -> Result<ExitCode> {
    let resolved = arguments.serve.resolve();
    let resolved = resolved.and_then(|resolved| resolved.check_data_dir().map(|()| resolved));
    let resolved = resolved.map_err(|error| anyhow!("{error}"))?;
    let mut findings = vec![finding(
        Level::Ok,
        "settings",
        "all names and values are valid",
    )];
    for (given, why) in resolved.without_effect() {
        let text = format!("{} has no effect here: {why}", given.name);
        findings.push(finding(Level::Warning, "settings", text));
    }
    let config = &resolved.server.broker;
    findings.push(durability(config));
    findings.extend(advertised_address(config));
    findings.extend(ports(&resolved.server));
    let limits = Limits::from(&BrokerValues::given(&config.settings).disk);
    findings.extend(disk(&config.data_dir, &limits));
    let cgroup = cgroup::Limits::of_process();
    let buffer_bytes = budgets::total_bytes(&config.settings);
    findings.push(memory(cgroup.memory_bytes, buffer_bytes));
    findings.push(processors(cgroup.cores));
    findings.push(open_files());
    findings.extend(system::LIMITS_MAPPINGS.then(mappings));
    findings.push(clock());
    findings.extend(peers(config));
    let mut out = io::stdout().lock();
    for finding in &findings {
        if arguments.json {
            dlog_cli_common::connection::print_json(finding)?;
            continue;
        }
        let word = match finding.level {
            Level::Ok => "ok",
            Level::Warning => "warning",
            Level::Problem => "PROBLEM",
        };
        write_line!(out, "{word:<8} {:<12} {}", finding.check, finding.text)?;
    }
    let is_well = findings.iter().all(|it| it.level != Level::Problem);
    Ok(match is_well {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    })
}

fn durability(config: &BrokerConfig) -> Finding {
    match config.flush_policy() {
        FlushPolicy::Always => finding(
            Level::Ok,
            "durability",
            "acknowledged records are on the disk",
        ),
        policy => finding(
            Level::Warning,
            "durability",
            format!("flush policy {policy}: a power loss can lose acknowledged records"),
        ),
    }
}

/// Warns if remote clients would get the address localhost. Clients connect to the advertised
/// address.
fn advertised_address(config: &BrokerConfig) -> Option<Finding> {
    let listener = config.listeners.iter().find(|it| it.has_no_host());
    // In a cluster, a node that listens on all addresses learns its own address from the other
    // nodes.
    let listener = listener.filter(|_| config.peer.is_none())?;
    let text = format!(
        "clients of {} get the address localhost, so those on other machines cannot connect: set advertised.listeners",
        listener.bind
    );
    Some(finding(Level::Warning, "clients", text))
}

/// Whether each port is free, and used once.
fn ports(server: &ServerConfig) -> Vec<Finding> {
    let listeners = server.broker.listeners.iter().chain(&server.broker.peer);
    let listeners = listeners.map(|listener| (listener.name.as_str(), listener.bind));
    let others = [
        ("http", server.http),
        ("grpc", server.grpc),
        ("registry", server.registry),
    ];
    let others = others
        .into_iter()
        .filter_map(|(name, port)| Some((name, port?.address)));
    let (mut taken, mut findings) = (Vec::new(), Vec::new());
    for (name, address) in listeners.chain(others) {
        match TcpListener::bind(address) {
            // Kept open until all are tried, because two of them may be the same.
            Ok(listener) => taken.push((name, address, listener)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                let twice = taken
                    .iter()
                    .find(|(_, other, _)| other.port() == address.port());
                findings.push(match twice {
                    Some((other, ..)) => finding(
                        Level::Problem,
                        "ports",
                        format!("{name} and {other} both want port {}", address.port()),
                    ),
                    None => finding(
                        Level::Warning,
                        "ports",
                        format!(
                            "{address} ({name}) is in use: by this server, or it will not start"
                        ),
                    ),
                });
            }
            // This is one of several addresses of a host. The server listens on the others.
            Err(error)
                if error.kind() == io::ErrorKind::AddrNotAvailable
                    && taken.iter().any(|(other, ..)| *other == name) => {}
            Err(error) => {
                let text = format!("{address} ({name}) cannot be listened on: {error}");
                findings.push(finding(Level::Problem, "ports", text));
            }
        }
    }
    if findings.is_empty() {
        findings.push(finding(Level::Ok, "ports", "all are free"));
    }
    findings
}

fn disk(data_dir: &Path, limits: &Limits) -> Vec<Finding> {
    // The server creates missing folders, so an existing parent is checked. The path must be
    // absolute to have parents.
    let whole = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let found = whole.ancestors().find(|path| path.exists());
    let Some(folder) = found.filter(|path| path.is_dir()) else {
        let text = format!(
            "{} cannot be created: it has no parent directory",
            data_dir.display()
        );
        return vec![finding(Level::Problem, "disk", text)];
    };
    let mut findings = vec![file_system(folder)];
    if let Ok(space) = Env::real().disk.space(folder) {
        let (all, free) = (space.total_bytes, space.free_bytes);
        let text = format!("{} of {} are free", render::bytes(free), render::bytes(all));
        findings.push(match policy::level(Fullness::Normal, space, limits) {
            Fullness::Refuse => finding(
                Level::Problem,
                "disk space",
                format!("{text}: producers are refused; free disk space"),
            ),
            Fullness::Throttle => finding(
                Level::Problem,
                "disk space",
                format!("{text}: producers are slowed down; free disk space"),
            ),
            Fullness::Alert => finding(
                Level::Warning,
                "disk space",
                format!("{text}: free disk space soon"),
            ),
            Fullness::Normal => finding(Level::Ok, "disk space", text),
        });
    }
    findings.push(match flush_time(folder) {
        Ok(time) => judge_flushes(time),
        Err(error) => finding(
            Level::Problem,
            "flushes",
            format!("{} cannot be written: {error}", folder.display()),
        ),
    });
    findings
}

fn file_system(folder: &Path) -> Finding {
    let name = match system::file_system(folder) {
        Ok(name) => name,
        Err(error) => return finding(Level::Warning, "file system", error.to_string()),
    };
    let text = format!("{name} at {}", folder.display());
    match fault_of(&name) {
        None => finding(Level::Ok, "file system", text),
        Some(fault) => finding(Level::Warning, "file system", format!("{text}: {fault}")),
    }
}

/// The median time of a small write with its flush.
fn flush_time(folder: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(folder)?;
    let mut times = Vec::with_capacity(FLUSHES);
    for _ in 0..FLUSHES {
        file.write_all(&[7; 4096])?;
        let began = Instant::now();
        sync_file(&file)?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[FLUSHES / 2])
}

fn judge_flushes(time: Duration) -> Finding {
    let text = format!("{} µs each", time.as_micros());
    match time {
        _ if time < FASTEST_FLUSH => finding(
            Level::Warning,
            "flushes",
            format!(
                "{text}: the disk seems to ignore flushes, and a power loss could lose acknowledged records"
            ),
        ),
        _ if time >= SLOW_FLUSH => finding(
            Level::Warning,
            "flushes",
            format!("{text}: each acknowledged write waits for one; use a faster disk"),
        ),
        _ => finding(Level::Ok, "flushes", text),
    }
}

fn memory(limit_bytes: Option<u64>, buffer_bytes: u64) -> Finding {
    let Some(limit) = limit_bytes else {
        return finding(Level::Ok, "memory", "no limit");
    };
    let (enough, buffers) = (
        render::bytes(ENOUGH_MEMORY_BYTES),
        render::bytes(buffer_bytes),
    );
    let (level, text) = match limit {
        ..MIN_MEMORY_BYTES => (
            Level::Problem,
            format!("one large request can crash the server; raise it to at least {enough}"),
        ),
        _ if buffer_bytes > limit / 8 * 7 => (
            Level::Warning,
            format!(
                "the buffers can take {buffers}; raise it, or lower log.cleaner.dedupe.buffer.size and dlog.remote.*.buffer.bytes"
            ),
        ),
        MIN_MEMORY_BYTES..ENOUGH_MEMORY_BYTES => (
            Level::Warning,
            format!("little is left for clients and the page cache; raise it to at least {enough}"),
        ),
        _ => (Level::Ok, format!("the buffers take at most {buffers}")),
    };
    let limit = render::bytes(limit);
    finding(level, "memory", format!("the limit is {limit}: {text}"))
}

fn processors(limit_cores: Option<f64>) -> Finding {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    match limit_cores {
        Some(cores) if cores < 1.0 => finding(
            Level::Warning,
            "processors",
            format!(
                "the limit is {cores:.2} cores: the kernel pauses a busy server, which delays its heartbeats; allow at least 1"
            ),
        ),
        _ => finding(
            Level::Ok,
            "processors",
            format!("{threads} thread(s) serve requests"),
        ),
    }
}

fn open_files() -> Finding {
    // The server raises its own limit up to this one.
    let most = open_file_ceiling().unwrap_or(u64::MAX);
    match most {
        ..MIN_OPEN_FILES => finding(
            Level::Warning,
            "open files",
            format!(
                "{most} at most: raise it (ulimit -Hn, LimitNOFILE= of a service) for many clients and partitions"
            ),
        ),
        u64::MAX => finding(Level::Ok, "open files", "no limit"),
        _ => finding(Level::Ok, "open files", format!("{most} at most")),
    }
}

fn mappings() -> Finding {
    match max_mappings() {
        most @ ..MIN_MAPPINGS => finding(
            Level::Warning,
            "mappings",
            format!(
                "{most} at most: for thousands of partitions, sysctl -w vm.max_map_count={MIN_MAPPINGS}"
            ),
        ),
        most => finding(Level::Ok, "mappings", format!("{most} at most")),
    }
}

/// Retention and lookups by time depend on the clocks of all nodes and clients.
fn clock() -> Finding {
    match system::is_clock_synchronized() {
        Some(true) => finding(Level::Ok, "clock", "synchronized"),
        Some(false) => finding(
            Level::Warning,
            "clock",
            "not synchronized: turn on systemd-timesyncd or chrony, or retention and timestamps will drift",
        ),
        None => finding(
            Level::Warning,
            "clock",
            "the system does not say whether it is synchronized: check it yourself",
        ),
    }
}

/// Checks the connections to the other nodes: those of --join, or those in the metadata of the data
/// folder.
fn peers(config: &BrokerConfig) -> Vec<Finding> {
    let folder = &config.data_dir;
    if !config.join.is_empty() {
        let others = config.join.iter().filter(|peer| !is_own(config, peer));
        return others.map(|peer| check_peer(peer)).collect();
    }
    match dlog_broker::force_quorum::peers(&Env::real(), folder) {
        Ok(peers) if peers.is_empty() => {
            let text =
                "no other node is known here; dlog cluster status shows those of a running cluster";
            vec![finding(Level::Ok, "peers", text)]
        }
        Ok(peers) => peers.iter().map(|peer| check_peer(peer)).collect(),
        Err(error) => vec![finding(Level::Problem, "metadata", error.to_string())],
    }
}

/// Whether `peer` is this node, which does not run yet. The list of --join also names it.
fn is_own(config: &BrokerConfig, peer: &str) -> bool {
    let Some(own) = &config.peer else {
        return false;
    };
    let mut addresses = peer.to_socket_addrs().into_iter().flatten();
    addresses.any(|address| {
        let is_bound = own.bind.ip() == address.ip() || own.bind.ip().is_unspecified();
        // Only addresses of this machine can be bound.
        let is_here = || TcpListener::bind((address.ip(), 0)).is_ok();
        address.port() == own.bind.port() && is_bound && is_here()
    })
}

fn check_peer(peer: &str) -> Finding {
    let connect = || {
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for address in peer.to_socket_addrs()? {
            match connect_to(&address) {
                Ok(()) => return Ok(address),
                Err(error) => last = error,
            }
        }
        Err(last)
    };
    match connect() {
        Ok(address) => finding(Level::Ok, "peer", format!("{peer} responds at {address}")),
        Err(error) => finding(
            Level::Warning,
            "peer",
            format!(
                "{peer} cannot be reached ({error}): start it, or look at its --peer and the firewall"
            ),
        ),
    }
}

fn connect_to(address: &SocketAddr) -> io::Result<()> {
    TcpStream::connect_timeout(address, PEER_TIMEOUT).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_are_judged_by_their_time() {
        for (us, level) in [
            (3, Level::Warning),
            (400, Level::Ok),
            (90_000, Level::Warning),
        ] {
            assert_eq!(judge_flushes(Duration::from_micros(us)).level, level);
        }
    }

    #[test]
    fn small_limits_are_named() {
        for (limit_mib, buffers_mib, level, text) in [
            (64, 30, Level::Problem, "one large request"),
            (256, 150, Level::Warning, "little is left"),
            (1024, 900, Level::Warning, "or lower log.cleaner"),
            (1024, 600, Level::Ok, "at most"),
        ] {
            let found = memory(Some(limit_mib << 20), buffers_mib << 20);
            assert!(
                found.level == level && found.text.contains(text),
                "{found:?}"
            );
        }
        let levels = [None, Some(0.25), Some(1.0)].map(|cores| processors(cores).level);
        assert_eq!(levels, [Level::Ok, Level::Warning, Level::Ok]);
    }

    #[test]
    fn a_folder_that_cannot_be_written_is_a_problem() {
        let disk = |path: &Path| disk(path, &Limits::default());
        let findings = disk(Path::new("/proc/nothing/here"));
        assert!(
            findings.iter().any(|it| it.level == Level::Problem),
            "{findings:?}"
        );
        let folder = tempfile::tempdir().unwrap();
        let findings = disk(&folder.path().join("not/there/yet"));
        assert!(
            findings
                .iter()
                .all(|it| it.check != "flushes" || it.level != Level::Problem)
        );
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
        std::fs::write(folder.path().join("file"), "").unwrap();
        let findings = disk(&folder.path().join("file/data"));
        assert_eq!(findings[0].level, Level::Problem, "{findings:?}");
        // A relative path, as in the README.
        let findings = disk(Path::new("not-there-yet"));
        assert!(findings.iter().all(|it| it.check != "disk"), "{findings:?}");
    }
}
