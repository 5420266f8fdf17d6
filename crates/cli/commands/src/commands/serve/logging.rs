//! Structured logs on standard error: text for people, JSON for machines. Levels can be changed while the
//! server runs. A thread of its own writes the lines, so that a blocked output does not stop the server.

mod queue;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{panic, thread};

use anyhow::{Context as _, anyhow};
use dlog_broker::loggers::{self, ROOT};
use dlog_broker_node::request_id;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::MakeWriter;

use crate::config::{LogFormat, ServerConfig};
use queue::LineQueue;

/// The loggers that tools can see and change: the crates of the program.
const LOGGERS: &[&str] = &[
    "dlog",
    "dlog_broker",
    "dlog_console",
    "dlog_groups",
    "dlog_metadata",
    "dlog_storage",
    "dlog_transactions",
];

/// The target of the audit log. Tools cannot change its level.
const AUDIT: &str = "audit";

/// A flush gives up when the output takes no line for this time.
const FLUSH_PATIENCE: Duration = Duration::from_secs(10);

static QUEUE: LazyLock<LineQueue> = LazyLock::new(LineQueue::default);

/// The filter for these directives. Raft is off unless they name it: it logs each of its steps, and the controller logs the
/// important ones.
fn filter(directives: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(format!("openraft=off,{directives}"))
}

/// Starts logging for the process; returns what changes its levels.
///
/// # Errors
/// When the level cannot be parsed, no thread can be started, or something logs already.
pub fn start(config: &ServerConfig) -> anyhow::Result<Arc<Loggers>> {
    let filter = filter(&config.log_level)?;
    let is_terminal = io::stderr().is_terminal();
    let json = match config.log_format {
        LogFormat::Auto => !is_terminal,
        LogFormat::Text => false,
        LogFormat::Json => true,
    };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Such errors would go straight to standard error, which may block, or fail and panic.
        .log_internal_errors(false)
        .with_writer(ToQueue);
    let (started, reload): (_, Box<Reload>) = if json {
        let builder = builder
            .json()
            .flatten_event(true)
            .with_span_list(false)
            .with_filter_reloading();
        let handle = builder.reload_handle();
        let reload = move |filter| handle.reload(filter).map_err(|error| error.to_string());
        (builder.try_init(), Box::new(reload))
    } else {
        let builder = builder.with_ansi(is_terminal).with_filter_reloading();
        let handle = builder.reload_handle();
        let reload = move |filter| handle.reload(filter).map_err(|error| error.to_string());
        (builder.try_init(), Box::new(reload))
    };
    started.map_err(|error| anyhow!("cannot start logging: {error}"))?;
    start_writer().context("cannot start the thread that writes the log")?;
    Ok(Arc::new(Loggers {
        levels: Mutex::new(Levels {
            base: config.log_level.clone(),
            changed: BTreeMap::new(),
        }),
        reload,
    }))
}

/// Starts the thread that writes the queued lines. It sleeps while the queue is empty, and ends with the process.
fn start_writer() -> io::Result<()> {
    let named = thread::Builder::new().name("dlog-log".to_owned());
    named.spawn(write_lines)?;
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        flush();
        print_panic(info);
    }));
    Ok(())
}

fn write_lines() {
    loop {
        let lines = QUEUE.write_next(&mut io::stderr());
        if lines > 0 {
            tracing::warn!(
                event = "log_lines_dropped",
                lines,
                "standard error was blocked or too slow, so log lines were dropped"
            );
        }
    }
}

/// Waits until all lines so far are written, unless the output hangs.
pub fn flush() {
    QUEUE.flush(FLUSH_PATIENCE);
}

/// Calls [`flush`] when it is dropped, so that the process does not end with lines in the queue.
pub struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        flush();
    }
}

/// Sends the subscriber's lines to the queue.
struct ToQueue;

impl MakeWriter<'_> for ToQueue {
    type Writer = WithIds<QueueWriter>;

    fn make_writer(&self) -> Self::Writer {
        WithIds(QueueWriter { is_audit: false })
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Self::Writer {
        let is_audit = event.target() == AUDIT;
        WithIds(QueueWriter { is_audit })
    }
}

/// Queues each write as one line.
struct QueueWriter {
    is_audit: bool,
}

impl Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_audit {
            QUEUE.push_audit(line.to_vec());
        } else {
            QUEUE.push(line.to_vec());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The id of this broker, once it is known.
static BROKER: OnceLock<i32> = OnceLock::new();

/// Adds the broker's id to all following JSON lines, to tell nodes apart where their logs are collected.
pub fn set_broker_id(id: i32) {
    // A process is one broker.
    let _ = BROKER.set(id);
}

/// Adds the id of the broker and that of the current request to JSON lines. Each line arrives in one write, and leaves in one.
struct WithIds<W>(W);

impl<W: Write> Write for WithIds<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_all(line).map(|()| line.len())
    }

    fn write_all(&mut self, line: &[u8]) -> io::Result<()> {
        match (BROKER.get(), line.strip_prefix(b"{")) {
            (Some(id), Some(fields)) => {
                let mut begin = format!("{{\"broker\":{id},");
                // The line is written by the task that logs it, so this is its request.
                if let Some(request) = request_id::current() {
                    // Escaped, because another node may have chosen the id.
                    begin += &format!("\"request\":{},", serde_json::json!(&*request));
                }
                self.0.write_all(&[begin.as_bytes(), fields].concat())
            }
            _ => self.0.write_all(line),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

type Reload = dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync;

/// The levels of the process.
pub struct Loggers {
    levels: Mutex<Levels>,
    reload: Box<Reload>,
}

/// The levels given at the start, and the changes by tools since then, by logger.
#[derive(Clone, Debug)]
struct Levels {
    base: String,
    changed: BTreeMap<String, String>,
}

impl Loggers {
    /// Replaces `log.level`, and keeps the changes by tools. Returns false if nothing changes.
    ///
    /// # Errors
    /// When `tracing` refuses it.
    pub fn rebase(&self, base: &str) -> Result<bool, String> {
        self.change(|levels| base.clone_into(&mut levels.base))
    }

    fn change(&self, change: impl FnOnce(&mut Levels)) -> Result<bool, String> {
        let mut levels = self.levels.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = levels.clone();
        change(&mut next);
        let directives = directives(&next.base, &next.changed);
        if directives == self::directives(&levels.base, &levels.changed) {
            return Ok(false);
        }
        let filter = filter(&directives).map_err(|error| error.to_string())?;
        (self.reload)(filter)?;
        *levels = next;
        Ok(true)
    }
}

impl std::fmt::Debug for Loggers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let levels = &self.levels;
        f.debug_struct("Loggers")
            .field("levels", levels)
            .finish_non_exhaustive()
    }
}

impl loggers::Loggers for Loggers {
    fn levels(&self) -> Vec<(String, String)> {
        let levels = self.levels.lock().unwrap_or_else(PoisonError::into_inner);
        let Levels { base, changed } = &*levels;
        let root = level_of(base, changed, ROOT).unwrap_or_else(|| "ERROR".to_owned());
        let parts = LOGGERS.iter().map(|part| {
            let own = level_of(base, changed, part);
            ((*part).to_owned(), own.unwrap_or_else(|| root.clone()))
        });
        let mut levels: Vec<_> = parts.collect();
        levels.push((ROOT.to_owned(), root.clone()));
        levels
    }

    fn set(&self, logger: &str, level: Option<&str>) -> Result<(), String> {
        let changed = self.change(|Levels { changed, .. }| {
            match level {
                Some(level) => changed.insert(logger.to_owned(), level.to_owned()),
                None => changed.remove(logger),
            };
        });
        changed.map(|_| ())
    }
}

/// The effective directives. Of several for one target, the last one wins.
fn directives(base: &str, changed: &BTreeMap<String, String>) -> String {
    let mut all = base.to_owned();
    for (logger, level) in changed {
        // Kafka's level above ERROR, which `tracing` does not have.
        let level = if level == "FATAL" { "ERROR" } else { level };
        if logger == ROOT {
            all = format!("{all},{level}");
            // A client must not be able to turn the audit log off.
            if level_of(base, changed, AUDIT).is_none() {
                all = format!("{all},{AUDIT}=info");
            }
        } else {
            all = format!("{all},{logger}={level}");
        }
    }
    all
}

/// The level that was set for this logger itself.
fn level_of(base: &str, changed: &BTreeMap<String, String>, logger: &str) -> Option<String> {
    if let Some(level) = changed.get(logger) {
        return Some(level.clone());
    }
    let of = |directive: &str| match directive.trim().split_once('=') {
        Some((target, level)) if target == logger => Some(level.to_ascii_uppercase()),
        None if logger == ROOT => Some(directive.trim().to_ascii_uppercase()),
        _ => None,
    };
    base.split(',').filter_map(of).next_back()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_the_id_of_the_broker() {
        let mut out = WithIds(Vec::new());
        set_broker_id(7);
        out.write_all(b"{\"level\":\"INFO\"}\n").unwrap();
        out.write_all(b"no JSON\n").unwrap();
        let expected = b"{\"broker\":7,\"level\":\"INFO\"}\nno JSON\n";
        assert_eq!(out.0, expected);
    }

    #[test]
    fn levels_are_those_of_the_start_until_they_are_changed() {
        let base = "info,dlog_storage=debug";
        let mut changed = BTreeMap::new();
        let level = |changed: &_, logger| level_of(base, changed, logger);
        assert_eq!(level(&changed, ROOT).as_deref(), Some("INFO"));
        assert_eq!(level(&changed, "dlog_storage").as_deref(), Some("DEBUG"));
        assert_eq!(level(&changed, "dlog_broker"), None);
        changed.insert("dlog_storage".to_owned(), "FATAL".to_owned());
        changed.insert(ROOT.to_owned(), "WARN".to_owned());
        assert_eq!(level(&changed, "dlog_storage").as_deref(), Some("FATAL"));
        let all = directives(base, &changed);
        assert_eq!(
            all,
            "info,dlog_storage=debug,dlog_storage=ERROR,WARN,audit=info"
        );
        EnvFilter::builder().parse(all).expect("tracing reads it");
    }
}
