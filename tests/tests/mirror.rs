//! `dlog mirror` between two of our clusters: `moves` has cut-overs, `sources` has sources that change or fail, `settings` has
//! settings, `offsets` has groups, `patterns` has the choice of topics, and `refusals` has bad input.

mod access;
mod links;
mod moves;
mod offsets;
mod patterns;
mod refusals;
mod settings;
mod sources;

use std::net::SocketAddr;

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, ServerOptions, on_one_port};
use dlog_system_tests::transactions::{Protocol, Step, Transaction};
use dlog_system_tests::wire::Connection;
use dlog_system_tests::{retry, wait_for};
use kafka_protocol::protocol::{Request, StrBytes};
use serde_json::Value;
use tempfile::TempDir;

use crate::tiered::QUICK;

/// The commands of one cluster. Spaces separate their arguments.
struct Side(Cli);

impl Side {
    fn at(address: SocketAddr) -> Self {
        Self(Cli::new(address))
    }

    fn try_run(&self, arguments: &str) -> anyhow::Result<String> {
        self.0.run(&Vec::from_iter(arguments.split(' ')))
    }

    #[track_caller]
    fn run(&self, arguments: &str) -> String {
        self.try_run(arguments).unwrap()
    }

    /// Runs a command that must fail with this text.
    #[track_caller]
    fn refused(&self, arguments: &str, text: &str) {
        let error = format!("{:#}", self.try_run(arguments).unwrap_err());
        assert!(error.contains(text), "{arguments}: {error}");
    }

    /// Writes a record for each word.
    fn try_produce(&self, topic: &str, words: &str) -> anyhow::Result<String> {
        let lines = words.replace(' ', "\n");
        self.0.run_with(&["produce", topic], lines.as_bytes())
    }

    #[track_caller]
    fn produce(&self, topic: &str, words: &str) {
        self.try_produce(topic, words).unwrap();
    }

    /// Returns the committed records of a topic as `partition/offset=value`, sorted.
    #[track_caller]
    fn records(&self, topic: &str) -> Vec<String> {
        let reading =
            format!(r"consume {topic} --from beginning --committed --template %p/%o=%v\n");
        let text = retry("records", || self.try_run(&reading)).unwrap();
        let mut records: Vec<_> = text.lines().map(str::to_owned).collect();
        records.sort();
        records
    }

    #[track_caller]
    fn await_records(&self, topic: &str, expected: &[impl AsRef<str>]) {
        let expected: Vec<_> = expected.iter().map(AsRef::as_ref).collect();
        let compare = || {
            let found = self.records(topic);
            let status = || self.try_run("mirror status");
            anyhow::ensure!(
                found == expected,
                "{found:?}, not {expected:?}: {:?}",
                status()
            );
            Ok(())
        };
        retry("the copy", compare).unwrap();
    }

    #[track_caller]
    fn await_status(&self, text: &str) {
        let find = || {
            let status = self.try_run("mirror status")?;
            anyhow::ensure!(status.contains(text), "{status}");
            Ok(())
        };
        retry(text, find).unwrap();
    }

    /// Waits until a dry run with these options passes, and has all these texts.
    #[track_caller]
    fn await_checks(&self, options: &str, texts: &[&str]) {
        let command = format!("mirror cutover old --dry-run --json {options}");
        let find = || {
            let checks = self.try_run(command.trim_end())?;
            anyhow::ensure!(texts.iter().all(|text| checks.contains(text)), "{checks}");
            Ok(())
        };
        retry("the checks", find).unwrap();
    }

    /// Returns the offset of a group in its first partition.
    fn offset_of(&self, group: &str) -> Option<i64> {
        let described = self
            .try_run(&format!("group describe {group} --json"))
            .ok()?;
        described.parse::<Value>().ok()?["offsets"][0]["offset"].as_i64()
    }

    #[track_caller]
    fn await_offset(&self, group: &str, offset: i64) {
        wait_for("the offset", || {
            (self.offset_of(group)? == offset).then_some(())
        })
        .unwrap();
    }

    #[track_caller]
    fn commit(&self, group: &str, topic: &str, offset: i64) {
        self.run(&format!(
            "group reset-offsets {group} --topic {topic}:0 --to-offset {offset} --execute"
        ));
    }
}

/// A cluster of one node, which keeps its port at a restart.
struct Node {
    server: Server,
    options: ServerOptions,
    side: Side,
    folder: TempDir,
}

impl Node {
    fn start() -> Self {
        Self::start_with(|options| options)
    }

    fn start_with(change: impl FnOnce(ServerOptions) -> ServerOptions) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let options = change(on_one_port(folder.path()).unwrap());
        let server = options.start().unwrap();
        Self {
            side: Side::at(server.kafka),
            server,
            options,
            folder,
        }
    }

    /// Starts a node that offloads at once to a store in this folder.
    fn with_store(store: &TempDir) -> Self {
        Self::start_with(|options| {
            let options = options.set("dlog.remote.url", store.path().display());
            (QUICK.iter()).fold(options, |options, (name, value)| options.set(name, value))
        })
    }

    fn call<R: Request>(&self, version: i16, request: &R) -> R::Response {
        let mut connection = Connection::open(self.server.kafka).unwrap();
        connection.call(version, request).unwrap()
    }

    /// Kills the node, runs `meanwhile`, and starts the node again.
    fn restarted(self, meanwhile: impl FnOnce()) -> Self {
        self.server.kill().unwrap();
        meanwhile();
        Self {
            server: self.options.start().unwrap(),
            ..self
        }
    }
}

impl std::ops::Deref for Node {
    type Target = Side;

    fn deref(&self) -> &Side {
        &self.side
    }
}

/// Runs the steps of a transaction up to `last`. Its group has the same name, and gets the offset 1.
fn transact(node: &Node, id: &str, commits: bool, last: Step) {
    let mut connection = Connection::open(node.server.kafka).unwrap();
    let mut transaction = Transaction::new(Protocol::V1, id, "orders", 1, commits);
    for step in Step::of(Protocol::V1).into_iter().filter(|it| *it <= last) {
        transaction.run(&mut connection, step).unwrap();
    }
}

/// Returns the command that creates the mirror `old`.
fn create_from(source: &Node) -> String {
    format!("mirror create old --from {}", source.server.kafka)
}

/// Returns a source with the records `a b c` in the topic `t`, and a target that has copied them.
fn copied() -> (Node, Node) {
    let (source, target) = (Node::start(), Node::start());
    source.run("topic create t --partitions 1");
    source.produce("t", "a b c");
    target.run(&create_from(&source));
    target.await_records("t", &ABC);
    (source, target)
}

const ABC: [&str; 3] = ["0/0=a", "0/1=b", "0/2=c"];
