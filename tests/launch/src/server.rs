//! `dlog serve` as a child process.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use crate::addresses::free_port;
use crate::process::{Guarded, signal, terminate};
use crate::{CONDITION_TIMEOUT, wait_for};

/// How long a server may take from its start to its ready line; recovery is part of it.
const READY_BOUND: Duration = Duration::from_secs(120);

/// Path of the `dlog` binary: `DLOG_BIN`, or the one that was built beside this test.
///
/// # Errors
/// When none exists.
pub fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("DLOG_BIN") {
        return Ok(path.into());
    }
    let test = std::env::current_exe()?;
    let profile = test
        .ancestors()
        .nth(5)
        .context("a test runs in target/PROFILE/build/PACKAGE/HASH/out")?;
    let target = profile
        .parent()
        .context("a profile's folder is in the target folder")?;
    for candidate in [
        profile.join("dlog"),
        target.join("release/dlog"),
        target.join("debug/dlog"),
    ] {
        if candidate.is_file() {
            return Ok(candidate);
        }
    }
    bail!(
        "no dlog binary in {}: `cargo build -p dlog` first, or set DLOG_BIN",
        target.display()
    )
}

fn field_in<'a>(ready: &'a str, name: &str) -> Result<&'a str> {
    let mut words = ready.split(' ');
    let value = words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    value.with_context(|| format!("no {name}= in {ready}"))
}

fn open_log(path: &Path) -> Result<File> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let log = OpenOptions::new().create(true).append(true).open(path);
    log.with_context(|| format!("cannot create {}", path.display()))
}

fn log_in(stderr: &Path) -> Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(stderr)?).into_owned())
}

/// A server's process that may not serve yet. Dropping it kills the process.
#[derive(Debug)]
pub struct Launched {
    child: Guarded,
    stderr: PathBuf,
    begun: Instant,
    /// The lock only allows threads to share a running cluster.
    lines: Mutex<mpsc::Receiver<String>>,
    /// The first line of the output, once it was printed. It must be the ready line.
    first_line: Option<String>,
}

impl Launched {
    /// Starts a server, and appends its log to the file `stderr`.
    fn spawn(mut command: Command, stderr: PathBuf) -> Result<Self> {
        let begun = Instant::now();
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(open_log(&stderr)?)
            .spawn();
        let program = command.get_program().to_string_lossy();
        let mut child = Guarded(child.with_context(|| format!("cannot start {program}"))?);
        let stdout = child.stdout.take().context("standard output is piped")?;
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            // Reads to the end, because a server that cannot write would block.
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                let _ = sender.send(line);
            }
        });
        Ok(Self {
            child,
            stderr,
            begun,
            lines: Mutex::new(lines),
            first_line: None,
        })
    }

    /// The process.
    pub fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Its id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its log.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn log(&self) -> Result<String> {
        log_in(&self.stderr)
    }

    /// Waits for the ready line.
    ///
    /// # Errors
    /// When the server ends instead, or is not ready in time; with the end of its log.
    pub fn ready(&mut self) -> Result<&str> {
        if self.first_line.is_none() {
            // The channel closes when the process ends without a ready line.
            let lines = self.lines.get_mut();
            let lines = lines.unwrap_or_else(PoisonError::into_inner);
            self.first_line = lines.recv_timeout(READY_BOUND).ok();
        }
        if let Some(line) = &self.first_line {
            ensure!(line.starts_with("ready "), "not a ready line: {line}");
            return Ok(line);
        }
        let _ = self.child.kill();
        let status = self.child.wait()?;
        let log = tail(&self.stderr);
        bail!("the server did not become ready ({status}):\n{log}")
    }

    /// Waits for the ready line, and returns one of its fields.
    ///
    /// # Errors
    /// As [`Self::ready`], or when the line lacks the field.
    pub fn field(&mut self, name: &str) -> Result<&str> {
        field_in(self.ready()?, name)
    }

    /// Fails when the server has ended by itself.
    ///
    /// # Errors
    /// With its exit status.
    pub fn must_run(&mut self) -> Result<()> {
        must_run(&mut self.child, &self.stderr)
    }
}

/// A running server. Dropping it kills the process, and prints the end of its log if the test is
/// failing.
#[derive(Debug)]
pub struct Server {
    child: Guarded,
    stderr: PathBuf,
    /// Address of the Kafka listener.
    pub kafka: SocketAddr,
    /// Address of the HTTP listener.
    pub http: Option<SocketAddr>,
    /// From the start of the process to its ready line.
    pub start_up: Duration,
    /// That line.
    pub ready: String,
}

/// How to start a server.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    program: Option<PathBuf>,
    data_dir: PathBuf,
    log: Log,
    /// The command of the program, with its own arguments.
    command: Vec<String>,
    args: Vec<String>,
    /// Program and arguments that start the server's program, which follows them.
    starter: Vec<OsString>,
}

/// Options for a server on the folder's `data` that can restart on the same port.
///
/// # Errors
/// When no port is free.
pub fn on_one_port(folder: &Path) -> Result<ServerOptions> {
    let address = format!("127.0.0.1:{}", free_port()?);
    Ok(ServerOptions::new(folder.join("data")).args(["--kafka".to_owned(), address]))
}

/// Where the server's log goes.
#[derive(Clone, Debug)]
enum Log {
    /// Into a new file of this folder for each start.
    Folder(PathBuf),
    /// Appended to this file.
    File(PathBuf),
}

impl ServerOptions {
    /// A server on this data folder, on free ports of the loopback address. Its log goes beside the
    /// folder.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        let log_dir = data_dir.parent().map(Path::to_path_buf).unwrap_or_default();
        Self {
            program: None,
            data_dir,
            log: Log::Folder(log_dir),
            command: vec!["serve".to_owned()],
            args: Vec::new(),
            starter: Vec::new(),
        }
    }

    /// The same with a program that is not the one built beside this test. All starts on the same folder append to one log,
    /// `DATA_DIR.log`.
    pub fn of(program: impl Into<PathBuf>, data_dir: impl Into<PathBuf>) -> Self {
        let options = Self::new(data_dir);
        Self {
            program: Some(program.into()),
            log: Log::File(options.data_dir.with_extension("log")),
            ..options
        }
    }

    /// Puts the server's log into another folder: its own may be full or read-only.
    pub fn log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.log = Log::Folder(dir.into());
        self
    }

    /// Adds arguments of `dlog serve`.
    pub fn args(mut self, args: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }

    /// Runs `dlog recover` with these arguments in place of `dlog serve`.
    #[must_use]
    pub fn recovering(mut self, arguments: &[&str]) -> Self {
        let words = ["recover"].iter().chain(arguments);
        self.command = words.map(|word| (*word).to_owned()).collect();
        self
    }

    /// Sets a setting by its name.
    pub fn set(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        let flag = format!("--{}", name.replace('.', "-"));
        self.args.extend([flag, value.to_string()]);
        self
    }

    /// Sets the program for the next start.
    pub fn install(&mut self, program: &Path) {
        self.program = Some(program.to_owned());
    }

    /// The folder that the server keeps its data in.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Limits the number of open files of the server.
    pub fn open_files(self, most: u32) -> Self {
        let limit = format!("ulimit -n {most}; exec \"$0\" \"$@\"");
        self.started_by(["sh".into(), "-c".into(), limit.into()])
    }

    /// Starts the server through another program, which gets the server's program and arguments at the end of its own, and must
    /// replace itself with it.
    pub fn started_by(mut self, starter: impl IntoIterator<Item = OsString>) -> Self {
        self.starter.extend(starter);
        self
    }

    fn to_command(&self) -> Result<Command> {
        let program = self.program.clone().map_or_else(binary, Ok)?;
        let mut words = self.starter.iter().map(OsString::as_os_str);
        let mut command = Command::new(words.next().unwrap_or(program.as_os_str()));
        command.args(words);
        if !self.starter.is_empty() {
            command.arg(&program);
        }
        // A variable of the tests. The server would refuse it as an unknown setting.
        command.env_remove("DLOG_SEED");
        command
            .args(&self.command)
            .arg("--data-dir")
            .arg(&self.data_dir);
        let mut defaults = vec![("--kafka", "127.0.0.1:0"), ("--http", "127.0.0.1:0")];
        if self.program.is_none() {
            // Turns off the probe, whose topic tests do not expect. Programs of other releases may not know the setting.
            defaults.push(("--dlog-probe-interval-ms", "0"));
        }
        for (flag, value) in defaults {
            if !self.args.iter().any(|arg| arg == flag) {
                command.args([flag, value]);
            }
        }
        command.args(&self.args);
        Ok(command)
    }

    fn next_log(&self) -> PathBuf {
        match &self.log {
            Log::Folder(folder) => folder.join(format!("server-{}.log", rand::random::<u32>())),
            Log::File(path) => path.clone(),
        }
    }

    /// Starts the server without waiting for it.
    ///
    /// # Errors
    /// When there is no such program.
    pub fn launch(&self) -> Result<Launched> {
        Launched::spawn(self.to_command()?, self.next_log())
    }

    /// Starts the server and waits for its ready line.
    ///
    /// # Errors
    /// When it ends instead, with its log.
    pub fn start(&self) -> Result<Server> {
        Server::start_command(self.to_command()?, self.next_log())
    }

    /// Starts a server that should refuse to start. Returns its exit status and its log.
    ///
    /// # Errors
    /// When it does not end.
    pub fn refused(&self) -> Result<(ExitStatus, String)> {
        let Launched {
            mut child, stderr, ..
        } = self.launch()?;
        let status = wait_for("the server to refuse", || child.try_wait().ok().flatten());
        drop(child);
        let log = std::fs::read_to_string(&stderr)?;
        Ok((status.with_context(|| log.clone())?, log))
    }
}

impl Server {
    /// A server on a data folder with default settings.
    ///
    /// # Errors
    /// As [`ServerOptions::start`].
    pub fn start(data_dir: &Path) -> Result<Self> {
        ServerOptions::new(data_dir).start()
    }

    /// Starts a complete command without the defaults of [`ServerOptions`], and waits for its ready line. The server appends its
    /// log to the file `log`.
    ///
    /// # Errors
    /// As [`ServerOptions::start`].
    pub fn start_command(command: Command, log: PathBuf) -> Result<Self> {
        let mut launched = Launched::spawn(command, log)?;
        let ready = launched.ready()?.to_owned();
        let start_up = launched.begun.elapsed();
        let listeners = field_in(&ready, "kafka")?;
        let first = listeners.split(',').next().unwrap_or(listeners);
        let kafka = first
            .parse()
            .with_context(|| format!("ready line: {ready}"))?;
        let http = field_in(&ready, "http").ok();
        let http = http.and_then(|address| address.trim_start_matches("http://").parse().ok());
        Ok(Self {
            child: launched.child,
            stderr: launched.stderr,
            kafka,
            http,
            start_up,
            ready,
        })
    }

    /// A field of the ready line, such as `grpc`.
    ///
    /// # Errors
    /// When the line lacks the field.
    pub fn field(&self, name: &str) -> Result<&str> {
        field_in(&self.ready, name)
    }

    /// The value of a metric, named with its labels as the server writes them.
    ///
    /// # Errors
    /// When the server does not answer, or has no such metric.
    pub fn metric(&self, name: &str) -> Result<f64> {
        let text = self.metrics("/metrics")? + &self.metrics("/metrics/partitions")?;
        value_in(&text, name)
    }

    /// The metrics at a path of the HTTP port.
    ///
    /// # Errors
    /// When the server does not answer.
    pub fn metrics(&self, path: &str) -> Result<String> {
        http_answer(self.http.context("the server has an HTTP port")?, path)
    }

    /// The process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether the process has not ended.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// SIGKILL, and waits until the process is gone.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn kill(mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn signal(&self, kind: Signal) -> Result<()> {
        signal(&self.child, kind)
    }

    /// Sends SIGTERM.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn terminate(&self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGHUP.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn hang_up(&self) -> Result<()> {
        self.signal(Signal::HUP)
    }

    /// Fails when the server has ended by itself.
    ///
    /// # Errors
    /// With its exit status.
    pub fn must_run(&mut self) -> Result<()> {
        must_run(&mut self.child, &self.stderr)
    }

    /// Stops the server as an operator would.
    ///
    /// # Errors
    /// When it has ended before, or does not end in time.
    pub fn stop(mut self) -> Result<()> {
        self.must_run()?;
        terminate(&mut self.child)
    }

    /// Waits until the process has ended by itself. Returns its status and its log.
    ///
    /// # Errors
    /// When it does not end.
    pub fn wait(mut self) -> Result<(ExitStatus, String)> {
        let status = wait_for("the server to end", || self.child.try_wait().ok().flatten())?;
        Ok((status, self.log()?))
    }

    /// The log of the server.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn log(&self) -> Result<String> {
        log_in(&self.stderr)
    }

    /// Resident memory of the process now, in bytes.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn resident_bytes(&self) -> Result<u64> {
        self.status_field("VmRSS:")
    }

    /// Largest resident memory that the process ever had, in bytes.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn peak_resident_bytes(&self) -> Result<u64> {
        self.status_field("VmHWM:")
    }

    /// Number of open sockets of the process.
    ///
    /// # Errors
    /// When the process is gone.
    pub fn open_sockets(&self) -> Result<usize> {
        let files = std::fs::read_dir(format!("/proc/{}/fd", self.pid()))?;
        // A file may be closed between listing and looking.
        let targets = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
        Ok(targets
            .filter(|target| target.to_string_lossy().starts_with("socket:"))
            .count())
    }

    fn status_field(&self, name: &str) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()))?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .context("the process has ended")?;
        let kib: u64 = line.trim().trim_end_matches("kB").trim().parse()?;
        Ok(kib << 10)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the server's log ends with:\n{}", tail(&self.stderr));
        }
    }
}

/// The answer at a path of an HTTP port, with its headers.
///
/// # Errors
/// When the port does not answer.
pub fn http_answer(http: SocketAddr, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(http)?;
    stream.set_read_timeout(Some(CONDITION_TIMEOUT))?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// The value of a metric in the answer of an HTTP port.
///
/// # Errors
/// When the answer has no such metric.
pub fn value_in(text: &str, name: &str) -> Result<f64> {
    let value = text.lines().find_map(|line| {
        let (found, value) = line.rsplit_once(' ')?;
        (found == name).then_some(value)
    });
    let value = value.with_context(|| format!("there is no {name} in\n{text}"))?;
    Ok(value.parse()?)
}

fn must_run(child: &mut Child, log: &Path) -> Result<()> {
    match child.try_wait()? {
        None => Ok(()),
        Some(status) => bail!(
            "the server ended by itself ({status}), see {}:\n{}",
            log.display(),
            tail(log)
        ),
    }
}

fn tail(path: &Path) -> String {
    let log = std::fs::read(path)
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .unwrap_or_default();
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(12)..].join("\n")
}
