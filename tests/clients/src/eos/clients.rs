//! Starts, kills and stops the client processes of a run, and starts their next instances.
//!
//! Each start has a number of its own, which is the `process` of the history that it writes. *An instance that ends without a
//! request has crashed, which is recorded after its end.*

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dlog_history::merge::{Timed, crash, read_timed};
use dlog_history::{Event, Op, Phase};
use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};

use super::programs::{Library, Programs};
use crate::compat::login::{self, Environment};
use crate::operator::Operator;
use crate::secured::Secured;

/// Exit code of a worker that was fenced by its next instance.
const FENCED: i32 = 3;
/// Exit code of a worker after an error that only a new instance can resolve.
const BROKEN: i32 = 4;
/// Length of the end of a history that shows what a client does now.
const RECENT_BYTES: u64 = 1 << 18;
/// Most restarts after errors in one run.
const MAX_RESTARTS: usize = 60;
/// Timeout for a single condition.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval between checks of a condition.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The task of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Consumes, transforms and produces.
    Transform(Library),
    /// Random sends and polls.
    Mix(Library),
    /// The Streams application.
    Streams,
    /// A steady stream of inputs, all of which must be acknowledged.
    Send(Library),
    /// Reads all topics while they are written.
    Watch(Library),
    /// Reads the inputs as the only member of a group, and commits its offsets.
    Listen(Library),
}

impl Role {
    /// Whether the client must not end after any error.
    fn is_steady(self) -> bool {
        matches!(self, Self::Send(_) | Self::Watch(_) | Self::Listen(_))
    }

    /// Whether this event shows progress of the client.
    fn is_done_by(self, event: &Event) -> bool {
        let is_it = match self {
            Self::Send(_) => matches!(event.op, Op::Send { .. }),
            Self::Watch(_) | Self::Listen(_) => matches!(event.op, Op::Poll { .. }),
            Self::Transform(_) | Self::Mix(_) | Self::Streams => matches!(event.op, Op::Commit),
        };
        event.phase == Phase::Ok && is_it
    }
}

/// A client, with all its instances.
struct Client {
    role: Role,
    /// The id that its instances share: the transactional id, the group's instance id.
    id: String,
    running: Instance,
}

struct Instance {
    process: u32,
    child: Child,
    /// The file with its standard error.
    log: PathBuf,
}

/// Settings of all clients.
pub struct Setting<'a> {
    /// Their programs.
    pub programs: &'a Programs,
    /// The bootstrap addresses.
    pub bootstrap: String,
    /// Certificates and the administrator, if clients have to log in.
    pub secured: Option<Secured>,
    /// Prefix of the names of topics and groups.
    pub prefix: String,
    /// The group protocol of those that know both; `default` leaves all settings as the libraries have them. Only Kafka
    /// Streams knows `streams`.
    pub protocol: &'static str,
    /// Settings, NAME=VALUE, that override all others.
    pub given: Vec<String>,
    /// Folder for their files.
    pub folder: PathBuf,
    /// Seed of their random choices.
    pub seed: u64,
}

impl Setting<'_> {
    /// The environment in which a library's programs log in, if they have to.
    pub fn login(&self, library: Library) -> Environment {
        let secured = self.secured.as_ref();
        secured.map_or_else(Vec::new, |secured| {
            login::of_client(secured, library.client())
        })
    }

    /// Commands for the same brokers, with the administrator's login if they need one.
    pub fn operator(&self) -> Operator {
        Operator {
            program: self.programs.dlog.clone(),
            bootstrap: self.bootstrap.clone(),
            login: self.secured.as_ref().map(Secured::for_java),
        }
    }

    /// Commits the first offsets for the new groups of librdkafka's workers, so that these never send ListOffsets.
    ///
    /// If a partition is assigned again while that request is in flight, librdkafka 2.16 repeats the request 500 ms later, and
    /// returns to the first record without a rebalance. The history would show a poll that goes backwards.
    ///
    /// # Errors
    /// When the command keeps failing.
    pub fn commit_first_offsets(&self) -> Result<()> {
        let prefix = &self.prefix;
        for (group, topic) in [(Library::Confluent.name(), "in"), ("mixers", "mix")] {
            let reset = format!(
                "group reset-offsets {prefix}-{group} --topic {prefix}-{topic} --to-earliest --execute"
            );
            crate::retry(&reset, || self.operator().run(&reset))?;
        }
        Ok(())
    }
}

/// All clients of a run. Dropping it kills them.
pub struct Clients<'a> {
    setting: Setting<'a>,
    clients: Vec<Client>,
    next_process: u32,
    crashes: Vec<Timed>,
    /// Number of restarts after errors of clients.
    pub restarts: usize,
}

/// The current time, on the clock of the histories.
pub fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    // Since the machine started: positive, and under 64 bits for centuries.
    let (seconds, nanoseconds) = (time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs());
    seconds * 1_000_000_000 + nanoseconds
}

impl<'a> Clients<'a> {
    /// No client runs yet.
    pub fn new(setting: Setting<'a>) -> Self {
        Self {
            setting,
            clients: Vec::new(),
            next_process: 1,
            crashes: Vec::new(),
            restarts: 0,
        }
    }

    /// The settings of the clients.
    pub fn setting(&self) -> &Setting<'a> {
        &self.setting
    }

    /// Sets the overriding settings of all clients that start later.
    pub fn give(&mut self, settings: Vec<String>) {
        self.setting.given = settings;
    }

    /// Sets the group protocol of all clients that start later.
    pub fn speak(&mut self, protocol: &'static str) {
        self.setting.protocol = protocol;
    }

    /// Sends all clients that start later to another cluster.
    pub fn move_to(&mut self, bootstrap: String, secured: impl Into<Option<Secured>>) {
        (self.setting.bootstrap, self.setting.secured) = (bootstrap, secured.into());
    }

    /// Starts a client that may be killed.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn add(&mut self, role: Role, id: &str) -> Result<()> {
        let running = self.start(role, id)?;
        self.clients.push(Client {
            role,
            id: id.to_owned(),
            running,
        });
        Ok(())
    }

    /// The places of the clients that match a filter.
    pub fn places(&self, wanted: impl Fn(Role) -> bool) -> Vec<usize> {
        let all = self.clients.iter().enumerate();
        all.filter(|(_, c)| wanted(c.role))
            .map(|(i, _)| i)
            .collect()
    }

    /// The number for a process that writes a history, and the file.
    pub fn number(&mut self) -> (u32, PathBuf) {
        let process = self.next_process;
        self.next_process += 1;
        (process, self.file(process))
    }

    /// The history file of the running instance of a client.
    pub fn history(&self, place: usize) -> PathBuf {
        self.file(self.clients[place].running.process)
    }

    fn file(&self, process: u32) -> PathBuf {
        self.setting.folder.join(format!("{process}.jsonl"))
    }

    fn start(&mut self, role: Role, id: &str) -> Result<Instance> {
        let (process, history) = self.number();
        let setting = &self.setting;
        let (library, mode) = match role {
            Role::Transform(library) => (library, "transform"),
            Role::Mix(library) => (library, "mix"),
            Role::Send(library) => (library, "send"),
            Role::Watch(library) => (library, "watch"),
            Role::Listen(library) => (library, "listen"),
            Role::Streams => (Library::Java, "streams"),
        };
        let name = match role {
            Role::Streams => mode,
            _ => library.name(),
        };
        let mut command = setting.programs.worker(library, mode);
        let seed = setting.seed.rotate_left(process) >> 1;
        let kept = match role {
            // Its state outlives the instance.
            Role::Streams => setting.folder.join(format!("state-{id}")),
            _ => history,
        };
        command
            .envs(setting.login(library))
            .args([&setting.bootstrap, &setting.prefix, id])
            .args([process.to_string(), seed.to_string()])
            .arg(kept)
            .arg(setting.protocol)
            .args(&setting.given);
        let log = setting.folder.join(format!("{process}-{name}-{id}.err"));
        let child = spawn(&mut command, &log)?;
        Ok(Instance {
            process,
            child,
            log,
        })
    }

    /// Restarts clients that ended after an error. Fails when one ended in another way.
    ///
    /// # Errors
    /// With the client's name and status.
    pub fn attend(&mut self) -> Result<()> {
        for place in 0..self.clients.len() {
            if let Some(status) = self.clients[place].running.child.try_wait()? {
                let client = &self.clients[place];
                let name = format!(
                    "process {} ({:?} {})",
                    client.running.process, client.role, client.id
                );
                let may_end = matches!(status.code(), Some(FENCED | BROKEN));
                ensure!(
                    may_end && !client.role.is_steady(),
                    "{name} ended by itself ({status}), see {}",
                    self.setting.folder.display()
                );
                let log = fs::read(&client.running.log)?;
                let log = String::from_utf8_lossy(&log);
                println!("  {name} restarts after an error: {}", last_error(&log));
                self.restarts += 1;
                ensure!(
                    self.restarts < MAX_RESTARTS,
                    "{name} was fenced or broken once too often"
                );
                self.next_instance(place)?;
            }
        }
        Ok(())
    }

    /// Starts the next instance, which takes over. The previous one has ended or is about to be
    /// fenced.
    fn next_instance(&mut self, place: usize) -> Result<Instance> {
        let (role, id) = (self.clients[place].role, self.clients[place].id.clone());
        let mut next = self.start(role, &id)?;
        std::mem::swap(&mut self.clients[place].running, &mut next);
        if role != Role::Streams && next.child.try_wait()?.is_some() {
            self.crashes.push(crash(now(), next.process));
        }
        Ok(next)
    }

    /// SIGKILL for a client, and its next instance.
    ///
    /// # Errors
    /// When that cannot be started.
    pub fn kill(&mut self, place: usize) -> Result<()> {
        let running = &mut self.clients[place].running;
        running.child.kill()?;
        running.child.wait()?;
        self.next_instance(place)?;
        Ok(())
    }

    /// Suspends a client, lets its next instance take over and commit, and resumes the first one, which must notice that it is
    /// fenced. Calls `meanwhile` while it waits.
    ///
    /// # Errors
    /// When it does not, or the next instance commits nothing.
    pub fn make_zombie(
        &mut self,
        place: usize,
        mut meanwhile: impl FnMut() -> Result<()>,
    ) -> Result<()> {
        // The first instance must have initialised its transactional id already. Otherwise it would
        // fence the next instance when it resumes.
        self.wait_for_commit(place, &mut meanwhile)?;
        signal(&self.clients[place].running.child, Signal::STOP)?;
        let mut zombie = self.next_instance(place)?;
        let woken = self.wait_for_commit(place, &mut meanwhile);
        // It may have ended by itself before it was stopped.
        if zombie.child.try_wait()?.is_none() {
            signal(&zombie.child, Signal::CONT)?;
        }
        let ended = woken.and_then(|()| {
            until("a zombie to be fenced", || {
                meanwhile()?;
                Ok(zombie.child.try_wait()?)
            })
        });
        if ended.is_err() {
            zombie.child.kill()?;
            zombie.child.wait()?;
        }
        let status = ended.with_context(|| format!("process {}", zombie.process))?;
        // librdkafka may hang instead of reporting the fencing. The worker ends itself then, and the history shows that it has
        // committed nothing.
        ensure!(
            matches!(status.code(), Some(FENCED | BROKEN)),
            "process {} came back too late and was not fenced ({status})",
            zombie.process
        );
        self.crashes.push(crash(now(), zombie.process));
        Ok(())
    }

    fn wait_for_commit(
        &mut self,
        place: usize,
        meanwhile: &mut impl FnMut() -> Result<()>,
    ) -> Result<()> {
        until("an instance to commit", || {
            meanwhile()?;
            self.attend()?;
            Ok(self.has_committed(place)?.then_some(()))
        })
    }

    /// Whether the running instance of a client has committed a transaction.
    ///
    /// # Errors
    /// When its history cannot be read.
    pub fn has_committed(&self, place: usize) -> Result<bool> {
        let file = self.file(self.clients[place].running.process);
        if !file.exists() {
            return Ok(false);
        }
        let text = fs::read_to_string(file)?;
        let is_commit = |line: &str| line.contains("\"commit\"") && line.contains("\"ok\"");
        Ok(text.lines().any(is_commit))
    }

    /// Whether the running instance of a client has made progress since a time of [`now`].
    ///
    /// # Errors
    /// When its history cannot be read.
    pub fn has_done(&self, place: usize, since: u64) -> Result<bool> {
        let client = &self.clients[place];
        let Ok(mut file) = File::open(self.history(place)) else {
            return Ok(false);
        };
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(RECENT_BYTES)))?;
        let mut lines = BufReader::new(file);
        if length > RECENT_BYTES {
            // The read may begin within a line.
            lines.skip_until(b'\n')?;
        }
        let recent = read_timed(lines)?;
        Ok(recent
            .iter()
            .any(|timed| timed.at > since && client.role.is_done_by(&timed.event)))
    }

    /// The names of the clients at these places, for messages.
    pub fn names(&self, places: &[usize]) -> String {
        let name = |place: &usize| {
            let client = &self.clients[*place];
            format!("process {} ({:?})", client.running.process, client.role)
        };
        places.iter().map(name).collect::<Vec<_>>().join(", ")
    }

    /// Asks all clients to end, and waits until they have.
    ///
    /// # Errors
    /// When one does not end, or fails.
    pub fn stop(&mut self) -> Result<()> {
        for client in &self.clients {
            signal(&client.running.child, Signal::TERM)?;
        }
        for mut client in self.clients.drain(..) {
            let name = format!("process {} ({:?})", client.running.process, client.role);
            let status = ended(&mut client.running.child, &name)?;
            // A Java virtual machine reports a signal in its exit code even after a clean end. A process that has hardly started
            // is ended by the signal itself. The last exit code may also be that of an error.
            let asked = status.signal() == Some(Signal::TERM.as_raw());
            let code = status.code();
            if !client.role.is_steady() && (asked || matches!(code, Some(FENCED | BROKEN))) {
                self.crashes.push(crash(now(), client.running.process));
            } else {
                ensure!(
                    matches!(code, Some(0 | 143)),
                    "{name} failed at its end ({status})"
                );
            }
        }
        Ok(())
    }

    /// The histories of all processes.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn histories(&self) -> Result<Vec<Timed>> {
        let mut all = self.crashes.clone();
        for process in 1..self.next_process {
            let file = self.file(process);
            if file.exists() {
                let read = read_timed(BufReader::new(File::open(&file)?));
                all.extend(read.with_context(|| file.display().to_string())?);
            }
        }
        Ok(all)
    }
}

impl Drop for Clients<'_> {
    fn drop(&mut self) {
        for client in &mut self.clients {
            // Already ended, or to be ended now.
            let _ = client.running.child.kill();
            let _ = client.running.child.wait();
        }
    }
}

/// The last line of a worker's log that is neither an indented frame of a stack trace nor a log message of librdkafka.
fn last_error(log: &str) -> &str {
    let is_message = |line: &&str| !line.is_empty() && !line.starts_with([' ', '\t', '%']);
    log.lines().rfind(is_message).unwrap_or("its log is empty")
}

/// Starts a process whose errors go to a file.
///
/// # Errors
/// When it cannot be started.
pub fn spawn(command: &mut Command, log: &Path) -> Result<Child> {
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(File::create(log)?);
    let name = command.get_program().to_owned();
    command
        .spawn()
        .with_context(|| format!("cannot start {}", name.display()))
}

/// Sends a signal to a child.
///
/// # Errors
/// The operating system's error.
pub fn signal(child: &Child, signal: Signal) -> Result<()> {
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    Ok(kill_process(pid.context("a process id")?, signal)?)
}

/// Waits for the end of a child.
///
/// # Errors
/// When it does not end; it is killed then.
pub fn ended(child: &mut Child, name: &str) -> Result<ExitStatus> {
    let status = until(name, || Ok(child.try_wait()?));
    if status.is_err() {
        child.kill()?;
        child.wait()?;
    }
    status
}

/// Waits until there is a value.
///
/// # Errors
/// When there is none for [`CLIENT_TIMEOUT`].
pub fn until<T>(what: &str, mut value: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let begun = Instant::now();
    loop {
        if let Some(value) = value()? {
            return Ok(value);
        }
        if begun.elapsed() > CLIENT_TIMEOUT {
            bail!("waited {CLIENT_TIMEOUT:?} for {what}");
        }
        thread::sleep(CHECK_INTERVAL);
    }
}
