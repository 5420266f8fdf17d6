//! Applications run on three nodes as ordinary users, with only the ACLs that Kafka's documentation names.
//!
//! The names of a user's topics, groups and transactional ids begin with the user's name.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::node::QUICK_START;
use super::programs::{Library, Programs, SCRAM, login};
use crate::cluster::Cluster;
use crate::compat::clients::run_program;
use crate::operator::{Operator, input};
use crate::process::{Guarded, must};
use crate::secured::Secured;
use crate::users::PASSWORD;
use crate::{grpc, retry};

/// The status of a denied call, and the error of a denied record.
const GRPC_DENIALS: [&str; 2] = ["PERMISSION_DENIED", "access to the topic is denied"];
const WRITE_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    // A node that a busy machine delays does not count as dead.
    let settings = [&QUICK_START[..], &[("broker.session.timeout.ms", "30000")]].concat();
    let mut cluster = Cluster::start_secured(&programs.dlog, folder, 3, &settings)?;
    let secured = cluster.secured().context("the cluster has no logins")?;
    let applications = Applications {
        programs,
        folder,
        secured,
        admin: cluster.operator(),
        grpc: format!("{}:9640", cluster.network().address(0)),
    };
    applications.transactions().context("transactions")?;
    applications.share_group().context("share group")?;
    applications.streams().context("Kafka Streams")?;
    applications.grpc_and_java().context("gRPC and Java")?;
    cluster.stop()
}

struct Applications<'a> {
    programs: &'a Programs,
    folder: &'a Path,
    secured: &'a Secured,
    admin: Operator,
    /// The gRPC address of one node.
    grpc: String,
}

impl Applications<'_> {
    fn transactions(&self) -> Result<()> {
        let rights = [
            "--operation read --topic copy-in --group copy",
            "--operation write --topic copy-out --transactional-id copy",
        ];
        self.prepare("copy", &["in", "out"], &rights)?;
        self.admin.produce("copy-in", "once")?;
        self.java("transactions", "copy")?;
        self.until_values("copy-out", "once")?;
        self.check_no_denials("copy")
    }

    fn share_group(&self) -> Result<()> {
        self.prepare(
            "queue",
            &["in"],
            &["--operation read --topic queue-in --group queue"],
        )?;
        thread::scope(|scope| {
            // A share group begins at the end of the log, so it needs a record after it has joined.
            let member = scope.spawn(|| self.java("share", "queue"));
            while !member.is_finished() {
                self.admin.produce("queue-in", "job")?;
                thread::sleep(WRITE_INTERVAL);
            }
            member.join().ok().context("the member's thread panicked")?
        })?;
        self.check_no_denials("queue")
    }

    fn streams(&self) -> Result<()> {
        let rights = [
            "--operation read --topic words-lines --topic words-left --topic words-right --group words-streams",
            "--operation write --topic words-counts --topic words-joined",
            // The application's id is the prefix of its internal topics and transactional ids.
            "--operation create,read,write,delete --prefixed --topic words-streams-",
            "--operation write --prefixed --transactional-id words-streams-",
        ];
        self.prepare(
            "words",
            &["lines", "left", "right", "counts", "joined"],
            &rights,
        )?;
        self.admin.produce("words-lines", "word word word")?;
        let mut java = self
            .programs
            .command(Library::Java, &login(self.secured, "words", SCRAM));
        java.args(["streams", &self.admin.bootstrap, "words"])
            .arg(self.folder.join("streams"))
            .stderr(File::create(self.folder.join("streams.err"))?);
        let _running = Guarded(java.spawn()?);
        self.until_values("words-counts", "1\n2\n3")?;
        self.check_no_denials("words")
    }

    fn grpc_and_java(&self) -> Result<()> {
        const ALLOWED: &str = "produce writable, consume readable";
        let topics = ["writable", "readable", "forbidden"];
        let rights = [
            "--operation write --topic both-writable",
            "--operation read --topic both-readable",
            "--operation read --prefixed --group both-",
        ];
        self.prepare("both", &topics, &rights)?;
        let mut by_grpc = Vec::new();
        for name in topics {
            let topic = format!("both-{name}");
            self.admin.produce(&topic, "first")?;
            for action in ["produce", "consume"] {
                if self.grpc_allows("both", action, &topic)? {
                    by_grpc.push(format!("{action} {name}"));
                }
            }
        }
        for (client, allowed) in [
            ("gRPC", by_grpc.join(", ")),
            ("Java", self.java("access", "both")?),
        ] {
            ensure!(
                allowed == ALLOWED,
                "{client} may {allowed:?}, expected {ALLOWED:?}"
            );
            println!("{client} may only: {allowed}");
        }
        Ok(())
    }

    /// Creates a user with its topics and ACLs.
    fn prepare(&self, user: &str, topics: &[&str], rights: &[&str]) -> Result<()> {
        self.admin.add_user(user)?;
        for rights in rights {
            self.admin.allow(user, rights)?;
        }
        topics
            .iter()
            .try_for_each(|name| self.admin.create_topic(&format!("{user}-{name}"), 1))
    }

    /// Runs a mode of the Java program, and returns the detail of its step.
    fn java(&self, mode: &str, user: &str) -> Result<String> {
        let Programs { root, java, .. } = self.programs;
        let arguments = [mode, &self.admin.bootstrap, user];
        let login = login(self.secured, user, SCRAM);
        let step = run_program(root, &format!("rights-{mode}"), java, &arguments, &login).pop();
        let step = step.context("the program printed no step")?;
        ensure!(step.ok == Some(true), "{}", step.detail);
        Ok(step.detail)
    }

    /// Writes or reads one record with the example in Python. Each failure other than a denial is an error.
    fn grpc_allows(&self, user: &str, action: &str, topic: &str) -> Result<bool> {
        let password = self.folder.join("password");
        fs::write(&password, PASSWORD)?;
        // The example retries without a limit.
        let mut example = Command::new("timeout");
        example
            .arg(crate::CONDITION_TIMEOUT.as_secs().to_string())
            .arg(grpc::python(&self.programs.root)?)
            .arg(self.programs.root.join("examples/python/lines.py"))
            .args([action, topic, "--nodes", &self.grpc, "--group", topic])
            .args(["--count", "1", "--user", user, "--password-file"])
            .arg(password)
            .arg("--ca")
            .arg(self.secured.authority());
        match must(example.stdin(input("by gRPC")?)) {
            Ok(_) => Ok(true),
            Err(error)
                if GRPC_DENIALS
                    .iter()
                    .any(|text| error.to_string().contains(text)) =>
            {
                Ok(false)
            }
            Err(error) => Err(error.context(format!("{action} {topic}"))),
        }
    }

    fn until_values(&self, topic: &str, expected: &str) -> Result<()> {
        retry(&format!("{expected:?} in {topic}"), || {
            let values = self.admin.consume(topic)?;
            ensure!(values == expected, "it has {values:?}");
            Ok(())
        })
    }

    /// Finds also the denials that a library hides from its application.
    fn check_no_denials(&self, user: &str) -> Result<()> {
        let denials = self.admin.denials(user)?;
        ensure!(denials.is_empty(), "{denials:?}");
        println!("{user}: works without a denial");
        Ok(())
    }
}
