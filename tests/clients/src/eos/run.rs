//! One run: starts a broker, a loader and clients, executes the plan, waits for the end, and checks
//! the results.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::EosOptions;
use super::broker::Broker;
use super::clients::{CHECK_INTERVAL, CLIENT_TIMEOUT, Clients, Role, Setting, now, until};
use super::judge::{self, Findings, Inputs};
use super::outside::{Follower, Loader};
use super::plan::{self, Failure};
use super::programs::{Library, Programs};

/// Prefix of all names. Each run has its own broker.
pub const PREFIX: &str = "eos";
/// Instances of each transforming client.
const INSTANCES: usize = 2;
/// Topics without the prefix, and their partitions.
pub const TOPICS: [(&str, usize); 10] = [
    ("in", 4),
    ("mix", 4),
    ("out-java", 4),
    ("out-confluent", 4),
    ("out-franz", 4),
    ("lines", 2),
    ("left", 2),
    ("right", 2),
    ("counts", 2),
    ("joined", 2),
];

/// Results of a run.
#[derive(Debug, Default)]
pub struct Summary {
    /// SIGKILLs of the broker.
    pub kills: usize,
    /// SIGKILLs of clients.
    pub client_kills: usize,
    /// Clients that resumed after they were replaced.
    pub zombies: usize,
    /// Records in committed transactions of the loader.
    pub inputs: usize,
    /// Records in aborted ones.
    pub aborted: usize,
    /// Outputs of all clients.
    pub outputs: usize,
    /// Events in the history.
    pub events: usize,
    /// Restarts of clients after errors.
    pub restarts: usize,
    away: Vec<Duration>,
    protocol: &'static str,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let away = self
            .away
            .iter()
            .map(|away| format!("{:.0}", away.as_secs_f64() * 1e3));
        let away: Vec<_> = away.collect();
        write!(
            f,
            "{} broker kills (away {} ms), {} client kills, {} zombies fenced, {} restarts after errors, {} groups\n  \
             {} inputs committed and {} aborted; {} outputs, each once, in order; {} events without an anomaly",
            self.kills,
            away.join(", "),
            self.client_kills,
            self.zombies,
            self.restarts,
            self.protocol,
            self.inputs,
            self.aborted,
            self.outputs,
            self.events
        )
    }
}

/// Does one run.
///
/// # Errors
/// When something is wrong with the outputs, the history, a client or the broker.
pub fn run(programs: &Programs, options: &EosOptions, seed: u64, folder: &Path) -> Result<Summary> {
    if folder.exists() {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir_all(folder)?;
    let protocol = match options.protocol.as_deref() {
        Some("consumer") => "consumer",
        Some(_) => "classic",
        None => ["classic", "consumer"][usize::from(seed.count_ones() % 2 == 1)],
    };
    let data = folder.join("data");
    let broker = Broker::start(options, programs, &data, protocol)?;
    for (topic, partitions) in TOPICS {
        broker.create_topic(programs, &format!("{PREFIX}-{topic}"), partitions)?;
    }
    let clients = Clients::new(Setting {
        programs,
        bootstrap: broker.bootstrap(),
        secured: None,
        prefix: PREFIX.to_owned(),
        protocol,
        given: Vec::new(),
        folder: folder.to_owned(),
        seed,
    });
    clients.setting().commit_first_offsets()?;
    let mut run = Run::new(broker, clients);
    let mut loader = run.loader(seed)?;
    let follower = run.follower()?;
    run.start_clients()?;
    let executed = run.execute_plan(options, seed);
    // If the loader has ended, no client commits. This error names the cause.
    loader.must_run()?;
    executed?;
    run.finish(loader, follower)?;
    run.broker.stop(&programs.dlog)?;
    // After a failed run, the folder stays for analysis.
    fs::remove_dir_all(folder)?;
    Ok(run.summary)
}

/// The broker and the clients of a run.
pub struct Run<'a> {
    /// The broker that the clients use.
    pub broker: Broker,
    /// The clients that may be killed.
    pub clients: Clients<'a>,
    folder: PathBuf,
    summary: Summary,
}

impl<'a> Run<'a> {
    /// The broker must have the topics.
    pub fn new(broker: Broker, clients: Clients<'a>) -> Self {
        Self {
            broker,
            folder: clients.setting().folder.clone(),
            summary: Summary {
                protocol: clients.setting().protocol,
                ..Summary::default()
            },
            clients,
        }
    }

    /// Waits for all outputs, stops all clients, and judges the run.
    pub fn finish(&mut self, mut loader: Loader, mut follower: Follower) -> Result<&Summary> {
        let inputs = loader.stop(&self.folder)?;
        self.drain(&inputs, &follower)?;
        self.clients.stop()?;
        self.summary.restarts = self.clients.restarts;
        follower.stop()?;
        self.judge(&inputs)?;
        Ok(&self.summary)
    }

    /// A program of librdkafka, with the login of the clients.
    fn script(&self, name: &str, argument: &str) -> Command {
        let setting = self.clients.setting();
        let mut command = setting.programs.script(name, argument);
        command.envs(setting.login(Library::Confluent));
        command
    }

    /// Starts a loader. It continues after the inputs of an earlier one.
    pub fn loader(&mut self, seed: u64) -> Result<Loader> {
        let (process, history) = self.clients.number();
        let mut command = self.script("eos_load.py", &self.clients.setting().bootstrap);
        command
            .args([PREFIX, &process.to_string(), &(seed >> 1).to_string()])
            .arg(history)
            .arg(self.folder.join("loaded"));
        Loader::start(&mut command, &self.folder)
    }

    /// Starts the reader of all topics.
    pub fn follower(&mut self) -> Result<Follower> {
        let (process, history) = self.clients.number();
        let mut command = self.script("eos_read.py", "follow");
        command
            .args([&self.clients.setting().bootstrap, &process.to_string()])
            .arg(history)
            .args(topic_arguments());
        Follower::start(&mut command, &self.folder)
    }

    /// SIGKILL for the broker, or for the next node of a cluster, and a restart.
    pub fn kill_broker(&mut self) -> Result<()> {
        self.summary.away.push(self.broker.kill_and_restart()?);
        self.summary.kills += 1;
        Ok(())
    }

    /// Waits until a transformer of each library has committed from now on.
    pub fn until_transformers_commit(&mut self) -> Result<()> {
        let since = now();
        for library in Library::ALL {
            let places = self.clients.places(|role| role == Role::Transform(library));
            until(&format!("{} to commit", library.name()), || {
                self.broker.must_run()?;
                self.clients.attend()?;
                thread::sleep(10 * CHECK_INTERVAL);
                let done = places.iter().map(|at| self.clients.has_done(*at, since));
                let done = done.collect::<Result<Vec<_>>>()?;
                Ok(done.contains(&true).then_some(()))
            })?;
        }
        Ok(())
    }

    /// Starts all clients, and waits until each library has committed.
    pub fn start_clients(&mut self) -> Result<()> {
        self.clients.add(Role::Streams, "s0")?;
        for library in Library::ALL {
            for instance in 0..INSTANCES {
                let id = format!("{}-{instance}", library.name());
                self.clients.add(Role::Transform(library), &id)?;
            }
            let id = format!("{}-mix", library.name());
            self.clients.add(Role::Mix(library), &id)?;
        }
        let writers = self.clients.places(|role| matches!(role, Role::Mix(_)));
        let (broker, clients) = (&mut self.broker, &mut self.clients);
        until("every library to commit", || {
            broker.must_run()?;
            clients.attend()?;
            for place in &writers {
                if !clients.has_committed(*place)? {
                    return Ok(None);
                }
            }
            Ok(Some(()))
        })
    }

    /// Executes the plan.
    fn execute_plan(&mut self, options: &EosOptions, seed: u64) -> Result<()> {
        let span = Duration::from_secs(options.seconds);
        let all = self.clients.places(|_| true);
        let zombies = self
            .clients
            .places(|role| matches!(role, Role::Transform(_)));
        let begun = Instant::now();
        for (time, failure) in plan::plan(seed, span, options.counts(), &all, &zombies) {
            self.wait(begun + time)?;
            match failure {
                Failure::Broker => self.kill_broker()?,
                Failure::Client(place) => {
                    self.clients.kill(place)?;
                    self.summary.client_kills += 1;
                }
                Failure::Zombie(place) => {
                    let broker = &mut self.broker;
                    self.clients.make_zombie(place, || broker.must_run())?;
                    self.summary.zombies += 1;
                }
            }
        }
        self.wait(begun + span)
    }

    /// Attends the broker and the clients until `end`.
    pub fn wait(&mut self, end: Instant) -> Result<()> {
        loop {
            self.broker.must_run()?;
            self.clients.attend()?;
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(CHECK_INTERVAL));
        }
    }

    /// Waits until a reader has as many outputs as expected, or until a timeout. The judge then reports the missing ones.
    fn drain(&mut self, inputs: &Inputs, follower: &Follower) -> Result<()> {
        let transformed = inputs.of("in").count();
        let mut expected = BTreeMap::from([
            ("counts", inputs.words().values().sum()),
            ("joined", inputs.pairs().len()),
        ]);
        expected.extend(["in", "out-java", "out-confluent", "out-franz"].map(|t| (t, transformed)));
        let begun = Instant::now();
        loop {
            self.broker.must_run()?;
            self.clients.attend()?;
            let counts = follower.counts();
            let count = |topic: &str| counts.get(&format!("{PREFIX}-{topic}")).copied();
            let lacks =
                |(topic, expected): &(&&str, &usize)| count(topic).unwrap_or(0) < **expected;
            if !expected.iter().any(|one| lacks(&one)) {
                return Ok(());
            }
            if begun.elapsed() > CLIENT_TIMEOUT {
                println!("  after {CLIENT_TIMEOUT:?} there is {counts:?} of {expected:?}");
                return Ok(());
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }

    /// Waits until clients that have ended have no open transactions, because records after an open transaction cannot be read.
    pub fn until_transactions_ended(&self) -> Result<()> {
        let operator = self.clients.setting().operator();
        let open = ["Ongoing", "PrepareCommit", "PrepareAbort"];
        until("all transactions to end", || {
            let mut command = operator.command("transaction list --json");
            command.args(open.iter().flat_map(|state| ["--state", state]));
            let listed = crate::process::must(&mut command)?;
            Ok(listed.is_empty().then_some(()))
        })
    }

    fn judge(&mut self, inputs: &Inputs) -> Result<()> {
        self.until_transactions_ended()?;
        let read = self.read()?;
        let mut findings = Findings::default();
        let topic = |name: &str| -> Result<Vec<judge::Record>> {
            let file = read.join(format!("{PREFIX}-{name}"));
            judge::topic(&fs::read_to_string(file)?).with_context(|| name.to_owned())
        };
        for (name, _) in TOPICS {
            let again = judge::topic(&self.read_with_dlog(name)?)?;
            judge::same(name, &topic(name)?, &again, &mut findings);
        }
        let loaded = topic("in")?;
        judge::loaded(inputs, &loaded, &mut findings);
        let committed = fs::read_to_string(read.join("committed"))?;
        for library in Library::ALL {
            let (name, group) = (format!("out-{}", library.name()), group(library));
            let outputs = topic(&name)?;
            self.summary.outputs += outputs.len();
            judge::transformed(&name, &loaded, &outputs, &mut findings);
            judge::offsets(
                &group,
                &loaded,
                &offsets_of(&committed, &group)?,
                &mut findings,
            );
        }
        let (counts, joined) = (topic("counts")?, topic("joined")?);
        self.summary.outputs += counts.len() + joined.len();
        judge::counted(inputs, &counts, &mut findings);
        judge::joined(inputs, &joined, &mut findings);
        self.summary.inputs = inputs.committed.len();
        self.summary.aborted = inputs.aborted;
        let anomalies = self.judge_history()?;
        for finding in &findings.kept {
            println!("    {finding}");
        }
        ensure!(
            findings.count == 0,
            "{} findings in the outputs",
            findings.count
        );
        ensure!(anomalies == 0, "{anomalies} findings in the history");
        ensure!(self.summary.inputs > 0, "nothing was loaded");
        Ok(())
    }

    /// Reads everything with librdkafka. Returns the folder with the output.
    fn read(&mut self) -> Result<PathBuf> {
        let folder = self.folder.join("read");
        fs::create_dir_all(&folder)?;
        let (process, history) = self.clients.number();
        let setting = self.clients.setting();
        let mut groups: Vec<_> = Library::ALL.iter().map(|library| group(*library)).collect();
        groups.push(format!("{PREFIX}-mixers"));
        let mut command = self.script("eos_read.py", "read");
        command
            .args([&setting.bootstrap, &process.to_string()])
            .arg(history)
            .arg(&folder)
            .arg(groups.join(","))
            .args(topic_arguments());
        crate::process::must(&mut command)?;
        Ok(folder)
    }

    /// The committed records of a topic, which is named without the prefix.
    pub fn read_with_dlog(&self, topic: &str) -> Result<String> {
        let reading = format!("consume {PREFIX}-{topic} --committed --from beginning");
        let mut command = self.clients.setting().operator().command(&reading);
        command.args(["--template", "%p\\t%o\\t%k\\t%v\\n"]);
        let output = command.output().context("cannot start dlog consume")?;
        ensure!(
            output.status.success(),
            "dlog consume failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Checks the history, which is kept, and prints the findings. Returns their number.
    fn judge_history(&mut self) -> Result<usize> {
        let events = dlog_history::merge::merge(self.clients.histories()?);
        self.summary.events = events.len();
        let file = self.folder.join("history.jsonl");
        dlog_history::write_lines(&events, std::io::BufWriter::new(File::create(&file)?))?;
        let report = dlog_history::check(&events).with_context(|| file.display().to_string())?;
        if !report.findings.is_empty() {
            println!("{report}\n  lines of {}", file.display());
        }
        Ok(report.findings.len())
    }
}

fn group(library: Library) -> String {
    format!("{PREFIX}-{}", library.name())
}

/// All topics as arguments. A mark means that the topic belongs to the history.
fn topic_arguments() -> impl Iterator<Item = String> {
    TOPICS.iter().map(|(topic, _)| {
        let recorded = *topic == "in" || *topic == "mix" || topic.starts_with("out-");
        format!("{}{PREFIX}-{topic}", if recorded { "+" } else { "" })
    })
}

/// Parses the offsets that a group committed for the inputs, by partition: lines `group log
/// offset`.
fn offsets_of(text: &str, group: &str) -> Result<BTreeMap<u32, i64>> {
    let mut offsets = BTreeMap::new();
    for line in text.lines() {
        let fields: Vec<_> = line.split('\t').collect();
        let [name, log, offset] = fields[..] else {
            bail!("{line:?} is no committed offset");
        };
        let partition = log
            .strip_prefix(PREFIX)
            .and_then(|log| log.strip_prefix("-in-"));
        if name == group {
            let partition =
                partition.with_context(|| format!("{group} committed offsets of {log}"))?;
            offsets.insert(partition.parse()?, offset.parse()?);
        }
    }
    Ok(offsets)
}
