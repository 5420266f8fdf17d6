//! One job of `dlog consume --exec`: runs the command for a record, renews the record's lock, and acknowledges it.
//!
//! No part of a record becomes part of the command line.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileExt as _;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dlog_cli_common::{connection, system};
use dlog_client::{Acknowledgement, Delivery, RecordLock};
use dlog_protocol::newer::share_acknowledge::MAX_REASON_BYTES;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{ChildStderr, Command};

/// The exit code that rejects a record: `EX_DATAERR` of sysexits.h.
const REJECT_CODE: i32 = 65;

/// The exit codes of a shell that cannot execute or find a command.
const SHELL_ERROR_CODES: [i32; 2] = [126, 127];

/// A longer environment variable is not set. Linux refuses to start a program with one of 128 KiB.
const MAX_VARIABLE_BYTES: usize = 64 << 10;

/// The wait for the end of standard error after the command has exited. A background process may keep it open.
const STDERR_TIMEOUT: Duration = Duration::from_millis(200);

/// The shortest interval of lock renewals.
const MIN_RENEW_INTERVAL: Duration = Duration::from_millis(100);

/// The values that all jobs of a worker share.
pub(super) struct JobCommand {
    shell_command: String,
    group: String,
}

impl JobCommand {
    pub(super) fn new(shell_command: &str, group: &str) -> Self {
        Self {
            shell_command: shell_command.to_owned(),
            group: group.to_owned(),
        }
    }
}

/// Fails if a command without shell syntax cannot be executed. Otherwise each restart of a mistyped worker would use up delivery
/// attempts of healthy jobs.
pub(super) async fn check_executable(shell_command: &str) -> Result<()> {
    let is_plain = |it: char| it.is_alphanumeric() || " ._-/,:+@".contains(it);
    let name = shell_command.split(' ').find(|it| !it.is_empty());
    let (Some(name), true) = (name, shell_command.chars().all(is_plain)) else {
        return Ok(());
    };
    let script = r#"case $1 in */*) [ -f "$1" ] && [ -x "$1" ];; *) command -v -- "$1";; esac"#;
    let mut shell = Command::new("/bin/sh");
    if !shell
        .args(["-c", script, "sh", name])
        .output()
        .await?
        .status
        .success()
    {
        bail!("the shell cannot find or execute {name}; no job was started");
    }
    Ok(())
}

/// A job that was released for a retry.
pub(super) struct Failure {
    /// Identifies the record.
    pub(super) job: String,
    pub(super) status: ExitStatus,
}

/// Runs a job. Returns `None` if the command accepted or rejected it. An error means that no further job can run either.
pub(super) async fn run(
    command: Arc<JobCommand>,
    delivery: Delivery,
    lock: RecordLock,
) -> Result<Option<Failure>> {
    let name = format!(
        "offset {} of {}-{}",
        delivery.record.offset, delivery.topic, delivery.partition
    );
    let ended = tokio::select! {
        ended = execute(&command, &delivery, &name) => ended,
        never = keep_locked(&lock, &name) => match never {},
    };
    let (outcome, reason, result) = match ended.context("cannot run the --exec command") {
        Ok((status, _)) if status.success() => (Acknowledgement::Accept, None, Ok(None)),
        Ok((status, last_line)) if status.code() == Some(REJECT_CODE) => {
            connection::note(&format!("rejected {name} ({status})"));
            (Acknowledgement::Reject, last_line, Ok(None))
        }
        Ok((status, _))
            if status
                .code()
                .is_some_and(|it| SHELL_ERROR_CODES.contains(&it)) =>
        {
            let error = anyhow!(
                "the shell cannot find or execute the --exec command ({status}); released {name}"
            );
            (Acknowledgement::Release, None, Err(error))
        }
        Ok((status, _)) => {
            let attempt = delivery.delivery_count;
            connection::note(&format!("attempt {attempt} of {name} failed ({status})"));
            let job = name.clone();
            (
                Acknowledgement::Release,
                None,
                Ok(Some(Failure { job, status })),
            )
        }
        Err(error) => (Acknowledgement::Release, None, Err(error)),
    };
    if let Err(error) = lock.acknowledge(outcome, reason.as_deref()).await {
        connection::note(&format!("{error}; the group may deliver {name} again"));
    }
    result
}

async fn keep_locked(lock: &RecordLock, name: &str) -> Infallible {
    loop {
        tokio::time::sleep((lock.duration() / 3).max(MIN_RENEW_INTERVAL)).await;
        if let Err(error) = lock.renew().await {
            connection::note(&format!(
                "cannot renew the lock: {error}; the job continues, but another worker may get {name}"
            ));
            std::future::pending::<()>().await;
        }
    }
}

/// Kills the processes of a command that has not exited when its job is cancelled.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // They may have exited already.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Returns the command's exit status, and the last line of its standard error.
async fn execute(
    command: &JobCommand,
    delivery: &Delivery,
    name: &str,
) -> io::Result<(ExitStatus, Option<String>)> {
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(&command.shell_command);
    for (variable, value) in variables(&command.group, delivery) {
        // The worker itself may run in a job.
        shell.env_remove(variable);
        match value {
            Some(value) if value.len() > MAX_VARIABLE_BYTES => {
                connection::note(&format!(
                    "{variable} is not set for {name}, because it exceeds 64 KiB"
                ));
            }
            Some(value) if !value.contains(&0) => {
                shell.env(variable, OsString::from_vec(value));
            }
            _ => {}
        }
    }
    // In its own process group, the command does not receive the terminal's Ctrl-C.
    shell.process_group(0);
    let input = input(delivery.record.value.as_deref().unwrap_or_default())?;
    let mut child = shell.stdin(input).stderr(Stdio::piped()).spawn()?;
    let mut processes = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let mut stderr = child.stderr.take();
    let mut last_line = LastLine::default();
    let mut is_copied = false;
    let status = {
        let mut copying = pin!(copy_stderr(stderr.as_mut(), &mut last_line));
        let status = loop {
            tokio::select! {
                status = child.wait() => break status?,
                () = &mut copying, if !is_copied => is_copied = true,
            }
        };
        processes.0 = None;
        if !is_copied {
            is_copied = tokio::time::timeout(STDERR_TIMEOUT, copying).await.is_ok();
        }
        status
    };
    if !is_copied && let Some(Err(error)) = stderr.map(relay_stderr) {
        connection::note(&format!(
            "the background processes of {name} lose their standard error, because cat cannot be started: {error}"
        ));
    }
    Ok((status, last_line.text()))
}

/// The standard input of a job. With a pipe, a command that outlives a killed worker would process a truncated value.
fn input(value: &[u8]) -> io::Result<File> {
    let file = system::anonymous_file()?;
    file.write_all_at(value, 0)?;
    Ok(file)
}

/// The environment variables of a job. A variable without a value is not set.
fn variables(group: &str, delivery: &Delivery) -> [(&'static str, Option<Vec<u8>>); 9] {
    let (record, key) = (&delivery.record, delivery.record.key.as_deref());
    let text = |value: &dyn ToString| Some(value.to_string().into_bytes());
    let headers = record.headers.iter().map(|header| {
        let value = header.value.as_deref().map(String::from_utf8_lossy);
        json!({"key": String::from_utf8_lossy(&header.key), "value": value})
    });
    [
        ("DLOG_JOB_GROUP", text(&group)),
        ("DLOG_JOB_TOPIC", text(&delivery.topic)),
        ("DLOG_JOB_PARTITION", text(&delivery.partition)),
        ("DLOG_JOB_OFFSET", text(&record.offset)),
        ("DLOG_JOB_TIMESTAMP", text(&record.timestamp_ms)),
        ("DLOG_JOB_DELIVERY_COUNT", text(&delivery.delivery_count)),
        ("DLOG_JOB_KEY", key.map(<[u8]>::to_vec)),
        (
            "DLOG_JOB_KEY_BASE64",
            key.map(|it| STANDARD.encode(it).into_bytes()),
        ),
        (
            "DLOG_JOB_HEADERS",
            text(&serde_json::Value::from_iter(headers)),
        ),
    ]
}

/// Copies the command's standard error to that of the worker.
async fn copy_stderr(stderr: Option<&mut ChildStderr>, last_line: &mut LastLine) {
    let Some(stderr) = stderr else { return };
    let (mut buffer, mut out) = (vec![0; 8 << 10], tokio::io::stderr());
    while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
        last_line.push(&buffer[..length]);
        // A closed standard error must not fail the job.
        let _ = out.write_all(&buffer[..length]).await;
        let _ = out.flush().await;
    }
}

/// Keeps copying the standard error of a job's background processes, which would die of SIGPIPE if the pipe were closed. They may
/// outlive the worker, so a separate process does it. That process exits after the last of them.
fn relay_stderr(stderr: ChildStderr) -> io::Result<()> {
    let pipe: Stdio = stderr.try_into()?;
    let mut relay = Command::new("cat");
    relay.stdin(pipe).stdout(io::stderr()).process_group(0);
    relay.spawn().map(drop)
}

/// The beginning of the last line that is not blank.
#[derive(Default)]
struct LastLine {
    bytes: Vec<u8>,
    is_complete: bool,
}

impl LastLine {
    fn push(&mut self, output: &[u8]) {
        for &byte in output {
            if self.is_complete && !byte.is_ascii_whitespace() {
                *self = Self::default();
            }
            self.is_complete |= byte == b'\n';
            if !self.is_complete && self.bytes.len() < MAX_REASON_BYTES {
                self.bytes.push(byte);
            }
        }
    }

    fn text(&self) -> Option<String> {
        let line = self.bytes.trim_ascii();
        (!line.is_empty()).then(|| String::from_utf8_lossy(line).into_owned())
    }
}
