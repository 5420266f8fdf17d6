//! The instances of the application with their loader, and Kafka's tools for their group.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::eos::broker::Broker;
use crate::eos::clients::{Clients, Role, Setting, until};
use crate::eos::judge::{self, Findings, Record};
use crate::eos::outside::Loader;
use crate::eos::programs::Programs;
use crate::eos::run::{PREFIX, Run, TOPICS};
use crate::kafka::SHORT_RUN_FLAGS;
use crate::process::must;
use crate::retry;

/// The `application.id`.
pub(super) const GROUP: &str = "eos-streams";

/// Time between two looks at the outputs or the group.
const PAUSE: Duration = Duration::from_secs(1);

/// With these settings a killed member is removed after 10 s.
pub(super) const QUICK_SESSIONS: [(&str, &str); 4] = [
    ("group.streams.min.session.timeout.ms", "10000"),
    ("group.streams.session.timeout.ms", "10000"),
    ("group.streams.min.heartbeat.interval.ms", "1000"),
    ("group.streams.heartbeat.interval.ms", "1000"),
];

pub(super) struct Application<'a> {
    pub(super) run: Run<'a>,
    pub(super) loader: Loader,
}

impl<'a> Application<'a> {
    /// Creates the topics, asks for one standby replica, and starts the loader.
    pub(super) fn prepare(
        programs: &'a Programs,
        broker: Broker,
        folder: &Path,
        seed: u64,
    ) -> Result<Self> {
        let clients = Clients::new(Setting {
            programs,
            bootstrap: broker.bootstrap(),
            secured: None,
            prefix: PREFIX.to_owned(),
            protocol: "streams",
            given: Vec::new(),
            folder: folder.to_owned(),
            seed,
        });
        for (topic, partitions) in TOPICS {
            retry(topic, || {
                broker.create_topic(programs, &format!("{PREFIX}-{topic}"), partitions)
            })?;
        }
        let mut run = Run::new(broker, clients);
        let application = Self {
            loader: run.loader(seed)?,
            run,
        };
        application.dlog(&format!(
            "group config {GROUP} --set streams.num.standby.replicas=1"
        ))?;
        Ok(application)
    }

    /// Starts instances, and waits until they have written a count.
    pub(super) fn start(&mut self, protocol: &'static str, instances: usize) -> Result<()> {
        self.run.clients.speak(protocol);
        let before = self.read("counts")?.len();
        for instance in 0..instances {
            self.run
                .clients
                .add(Role::Streams, &format!("s{instance}"))?;
        }
        self.until("a new count", |it| Ok(it.read("counts")?.len() > before))
    }

    /// Stops all instances, and waits until the group is empty.
    pub(super) fn stop(&mut self) -> Result<()> {
        self.run.clients.stop()?;
        self.until("an empty group", |it| {
            Ok(it.dlog("group list")?.contains("Empty"))
        })
    }

    /// Waits until `kafka-streams-groups` shows this many members, with standby tasks. Returns its table.
    pub(super) fn until_standby_tasks(&mut self, members: usize) -> Result<String> {
        let mut table = String::new();
        self.until("a stable group with standby tasks", |it| {
            table = it.groups_tool("--describe --members")?;
            let is_complete =
                table.matches("eos-streams-").count() >= members && table.contains("STANDBY");
            Ok(is_complete && it.dlog("group list")?.contains("Stable"))
        })?;
        Ok(table)
    }

    /// Waits for a condition. An error counts as "not yet", because a node may be starting.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> Result<bool>) -> Result<()> {
        until(what, || {
            self.run.wait(Instant::now() + PAUSE)?;
            let outcome =
                holds(self).inspect_err(|error| println!("  waiting for {what}: {error:#}"));
            Ok(outcome.is_ok_and(|it| it).then_some(()))
        })
    }

    pub(super) fn dlog(&self, arguments: &str) -> Result<String> {
        self.run.clients.setting().operator().run(arguments)
    }

    /// Runs `kafka-streams-groups` for the group.
    pub(super) fn groups_tool(&self, arguments: &str) -> Result<String> {
        let group = if arguments.starts_with("--list") {
            String::new()
        } else {
            format!("--group {GROUP}")
        };
        let setting = self.run.clients.setting();
        let mut java = setting.programs.distribution.java(None);
        java.args(SHORT_RUN_FLAGS)
            .arg("org.apache.kafka.tools.streams.StreamsGroupCommand");
        let arguments = format!(
            "--bootstrap-server {} {arguments} {group}",
            setting.bootstrap
        );
        must(java.args(arguments.split_whitespace()))
    }

    fn read(&self, topic: &str) -> Result<Vec<Record>> {
        judge::topic(&self.run.read_with_dlog(topic)?)
    }

    /// Stops the loader, waits for all results, and stops the instances. *No result is lost or repeated.*
    pub(super) fn judge(&mut self) -> Result<()> {
        let inputs = self.loader.stop(&self.run.clients.setting().folder)?;
        let expected = (inputs.words().values().sum::<usize>(), inputs.pairs().len());
        // After a timeout the judge names the missing results.
        let complete = self.until("all results", |it| {
            Ok(it.read("counts")?.len() >= expected.0 && it.read("joined")?.len() >= expected.1)
        });
        self.stop()?;
        self.run.until_transactions_ended()?;
        let mut findings = Findings::default();
        judge::counted(&inputs, &self.read("counts")?, &mut findings);
        judge::joined(&inputs, &self.read("joined")?, &mut findings);
        ensure!(
            findings.count == 0,
            "{} findings: {:#?}",
            findings.count,
            findings.kept
        );
        ensure!(expected.0 > 0 && expected.1 > 0, "nothing was loaded");
        println!(
            "  {} counts and {} joined pairs, each once",
            expected.0, expected.1
        );
        complete
    }
}
