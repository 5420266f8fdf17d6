//! The commands of `dlog` with which an operator manages users, ACLs and topics.

use std::collections::BTreeSet;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use serde::Deserialize;

use crate::process::must;
use crate::retry;
use crate::secured::Secured;
use crate::users::PASSWORD;

/// Runs commands against one cluster.
#[derive(Clone, Debug)]
pub struct Operator {
    /// The program `dlog`.
    pub program: PathBuf,
    /// Addresses of the nodes, separated by commas.
    pub bootstrap: String,
    /// File for `--command-config`.
    pub login: Option<PathBuf>,
}

/// A line of `dlog acl denied`.
#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// For example `User:billing`.
    pub principal: String,
    operation: String,
    resource_type: String,
    resource: String,
    command: String,
}

impl Denial {
    /// The missing right, for example `write topic orders`.
    pub fn right(&self) -> String {
        format!(
            "{} {} {}",
            self.operation, self.resource_type, self.resource
        )
    }
}

impl Operator {
    /// The administrator of a secured cluster.
    pub fn admin(program: &Path, bootstrap: String, secured: &Secured) -> Self {
        Self {
            program: program.to_owned(),
            bootstrap,
            login: Some(secured.for_java()),
        }
    }

    /// The same operator with other addresses.
    pub fn at(&self, bootstrap: &str) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            ..self.clone()
        }
    }

    /// A command with these arguments, which spaces separate.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.program);
        self.add_options(command.args(arguments.split(' ')));
        command
    }

    fn add_options(&self, command: &mut Command) {
        command.args(["--bootstrap", &self.bootstrap]);
        if let Some(file) = &self.login {
            command.arg("--command-config").arg(file);
        }
    }

    /// Runs a command, and returns its output.
    ///
    /// # Errors
    /// When it fails.
    pub fn run(&self, arguments: &str) -> Result<String> {
        must(&mut self.command(arguments))
    }

    /// Repeats a command at each node until it succeeds there.
    ///
    /// # Errors
    /// After a timeout.
    pub fn until_each_node_accepts(&self, arguments: &str) -> Result<()> {
        for node in self.bootstrap.split(',') {
            retry(arguments, || self.at(node).run(arguments))?;
        }
        Ok(())
    }

    /// Creates a topic, and waits until all nodes know it.
    ///
    /// # Errors
    /// When a command fails.
    pub fn create_topic(&self, topic: &str, partitions: usize) -> Result<()> {
        self.run(&format!(
            "topic create {topic} --partitions {partitions} --if-not-exists"
        ))?;
        self.until_each_node_accepts(&format!("topic describe {topic}"))
    }

    /// Writes one record with `acks=all`.
    ///
    /// # Errors
    /// When the command fails.
    pub fn produce(&self, topic: &str, value: &str) -> Result<()> {
        let mut command = self.command(&format!("produce {topic} --acks all"));
        must(command.stdin(input(value)?)).map(drop)
    }

    /// The committed values of a topic, one in each line.
    ///
    /// # Errors
    /// When the command fails.
    pub fn consume(&self, topic: &str) -> Result<String> {
        self.run(&format!("consume {topic} --from beginning --committed"))
    }

    /// The values of a topic as sorted numbers.
    ///
    /// # Errors
    /// When the command fails, or a value is no number.
    pub fn numbers(&self, topic: &str) -> Result<Vec<usize>> {
        let values = self.consume(topic)?;
        let numbers = values.split_whitespace().map(str::parse);
        let mut numbers = numbers.collect::<Result<Vec<_>, _>>()?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// The number of records that a group has not finished.
    pub(crate) fn group_lag(&self, group: &str) -> Result<u64> {
        let described = self.run(&format!("group describe {group} --json"))?;
        let lag = serde_json::from_str::<serde_json::Value>(&described)?["lag"].as_u64();
        lag.ok_or_else(|| anyhow::anyhow!("the lag of {group} is unknown"))
    }

    /// Adds a user with [`PASSWORD`].
    ///
    /// # Errors
    /// When the command fails.
    pub fn add_user(&self, user: &str) -> Result<()> {
        let mut password = tempfile::NamedTempFile::new()?;
        password.write_all(PASSWORD.as_bytes())?;
        let mut command = self.command(&format!("user add {user}"));
        must(command.arg("--password-file").arg(password.path())).map(drop)
    }

    /// Adds ACLs for a user. `rights` are options of `dlog acl add`.
    ///
    /// # Errors
    /// When the command fails.
    pub fn allow(&self, user: &str, rights: &str) -> Result<()> {
        let mut command = self.command(&format!("acl add {rights}"));
        must(command.args(["--allow", user])).map(drop)
    }

    /// The denials of a user on all nodes.
    ///
    /// # Errors
    /// When a node does not report its denials.
    pub fn denials(&self, user: &str) -> Result<BTreeSet<Denial>> {
        // The command fails when a busy node answers late.
        let lines = retry("the denials", || self.run("acl denied --json"))?;
        let denials = lines.lines().map(serde_json::from_str);
        let mut denials = denials.collect::<Result<BTreeSet<Denial>, _>>()?;
        denials.retain(|denial| denial.principal == format!("User:{user}"));
        Ok(denials)
    }

    /// Runs the command that `dlog acl denied` has printed, in a shell.
    ///
    /// # Errors
    /// When it fails.
    pub fn grant(&self, denial: &Denial) -> Result<()> {
        let script = format!("dlog() {{ \"$0\" \"$@\"; }}; {} \"$@\"", denial.command);
        let mut shell = Command::new("sh");
        self.add_options(shell.args(["-c", &script]).arg(&self.program));
        must(&mut shell).map(drop)
    }
}

/// Standard input with one line.
pub(crate) fn input(line: &str) -> Result<std::fs::File> {
    let mut file = tempfile::tempfile()?;
    writeln!(file, "{line}")?;
    file.rewind()?;
    Ok(file)
}
