//! The step `crashes`: a node gets SIGKILL in each step of a copy, a backup, a restore and a recovery. Then the work is repeated.
//!
//! The proxy holds back the answer to the request that ends a step, and its sender is killed. So the store has the effect, and the
//! node has not heard of it.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::Bench;
use super::load::{self, INPUTS, Load};
use super::proxy::{Caught, Filter, Proxy};
use super::site::{Nodes, OFTEN, Site};
use super::stores::Store;
use crate::wait_for;

const INTERVAL_MS: u32 = 200;
/// The first steps of a backup send nothing to the store. The log names them, and a paused node makes them last.
const SETTINGS: [(&str, &str); 3] = [
    ("log.level", "dlog_broker::backup::make=debug,info"),
    ("broker.session.timeout.ms", "10000"),
    ("dlog.backup.interval.ms", "0"),
];

pub const COPY_STEPS: [(&str, Filter); 4] = [
    ("a segment", |method, path| {
        method == "PUT" && is_segment(path)
    }),
    ("a manifest", |method, path| {
        method == "PUT" && path.ends_with("/manifest")
    }),
    ("a tail", |method, path| {
        method == "PUT" && path.contains("/tails/")
    }),
    ("the metadata", |method, path| {
        method == "PUT" && path.contains("/metadata/")
    }),
];
const LOGGED_BACKUP_STEPS: [&str; 3] = ["hold", "ends", "release"];
const BACKUP_STEPS: [(&str, Filter); 3] = [
    ("copy", COPY_STEPS[0].1),
    ("lists", writes_list),
    ("finish", completes_backup),
];
const RECOVERY_STEPS: [(&str, Filter); 4] = [
    ("choose", |method, path| {
        method == "GET" && path.contains("/metadata/")
    }),
    ("mark", |method, path| {
        method == "PUT" && path.ends_with("/recovered")
    }),
    ("plan", writes_list),
    ("the end of the plan", completes_backup),
];

fn is_segment(path: &str) -> bool {
    path.contains("/topics/") && !path.ends_with("/manifest")
}

pub fn reads_segment(method: &str, path: &str) -> bool {
    method == "GET" && is_segment(path)
}

fn writes_list(method: &str, path: &str) -> bool {
    method == "PUT" && path.contains("/backups/") && !path.ends_with("/complete")
}

fn completes_backup(method: &str, path: &str) -> bool {
    method == "PUT" && path.ends_with("/complete")
}

struct Crashes {
    site: Site,
    proxy: Proxy,
}

pub fn run(bench: &Bench<'_>) -> Result<()> {
    let store = Store::gofakes3(bench)?;
    let proxy = Proxy::start(store.address)?;
    let options = store.options_through(proxy.address);
    let settings = [&OFTEN[..], &SETTINGS].concat();
    let site = Site::start(bench, Nodes::Three, store.url(), &options, &settings)?;
    load::create_topics(&site.cluster)?;
    let mut writers = Load::new(bench, &site.cluster, "writers", 0)?;
    writers.add_sender(INTERVAL_MS)?;
    writers.add_transformers()?;
    let mut crashes = Crashes { site, proxy };
    for (step, filter) in COPY_STEPS {
        writers.work_for(Duration::ZERO)?;
        let node = crashes.site.kill_sender(crashes.proxy.trap(filter), step)?;
        crashes.site.revive(node)?;
        crashes.site.until_copied()?;
    }
    for step in LOGGED_BACKUP_STEPS {
        crashes.backup_in_logged_step(step).context(step)?;
        writers.work_for(Duration::ZERO)?;
    }
    for (step, filter) in BACKUP_STEPS {
        crashes.backup_at_request(step, filter).context(step)?;
        writers.work_for(Duration::ZERO)?;
    }
    writers.stop()?;
    crashes.restore().context("the restore of a topic")?;
    crashes.recovery().context("the recovery")?;
    crashes.site.finish()
}

impl Crashes {
    fn begin(&self, arguments: &str) -> Result<Child> {
        let mut command = self.site.cluster.operator().command(arguments);
        Ok(command.stdout(Stdio::null()).spawn()?)
    }

    /// Holds the backup at its first request, which looks at whether the name is taken.
    fn begin_backup(&self, name: &str) -> Result<(Child, Caught)> {
        let trap = (self.proxy).trap(|method, path| method == "GET" && path.ends_with("/complete"));
        Ok((self.begin(&format!("backup create {name}"))?, trap.wait()?))
    }

    fn backup_at_request(&mut self, step: &str, filter: Filter) -> Result<()> {
        let (command, begun) = self.begin_backup(step)?;
        let trap = self.proxy.trap(filter);
        drop(begun);
        let node = self.site.kill_sender(trap, &format!("backup, {step}"))?;
        self.end_backup(node, command, step)
    }

    fn backup_in_logged_step(&mut self, step: &str) -> Result<()> {
        let (command, caught) = self.begin_backup(step)?;
        let node = self.site.sender(&caught)?;
        let cluster = &mut self.site.cluster;
        let (controller, logged_bytes) = (cluster.controller()?, cluster.log(node)?.len());
        let other = (0..cluster.size()).find(|other| *other != node && Some(*other) != controller);
        let other = other.context("there is no third node")?;
        cluster.pause(other)?;
        drop(caught);
        wait_for("the step in the log", || {
            let log = cluster.log(node).ok()?;
            let mut lines = log.get(logged_bytes..)?.lines();
            let last = lines.rfind(|line| line.contains("a backup notes its state"))?;
            last.contains(step).then_some(())
        })?;
        cluster.kill(node)?;
        cluster.resume(other)?;
        println!("  killed node {node} at: backup, {step}");
        self.end_backup(node, command, step)
    }

    /// The command goes on with another node by itself. It is repeated if it fails, or if its backup lacks records.
    fn end_backup(&mut self, killed: usize, mut command: Child, name: &str) -> Result<()> {
        self.site.revive(killed)?;
        if !command.wait()?.success() {
            if self.site.run("backup list")?.contains(name) {
                self.site.run(&format!("backup delete {name} --yes"))?;
            }
            self.site.back_up(name)?;
        }
        self.site.run(&format!("backup verify {name}")).map(drop)
    }

    fn restore(&mut self) -> Result<()> {
        self.site.back_up("quiet")?;
        let trap = self.proxy.trap(reads_segment);
        let mut command =
            self.begin(&format!("topic restore {INPUTS} --backup quiet --as again"))?;
        let node = self.site.kill_sender(trap, "the restore of a topic")?;
        self.site.revive(node)?;
        ensure!(command.wait()?.success(), "the command has failed");
        let operator = self.site.cluster.operator();
        ensure!(
            operator.numbers("again")? == operator.numbers(INPUTS)?,
            "the restored topic has other records"
        );
        Ok(())
    }

    fn recovery(&mut self) -> Result<()> {
        let before = load::read(&self.site.cluster)?;
        self.site.until_copied()?;
        self.site.cluster.lose()?;
        for (step, filter) in RECOVERY_STEPS {
            let trap = self.proxy.trap(filter);
            self.site.launch_recovery(None)?;
            self.site.kill_sender(trap, &format!("recovery, {step}"))?;
        }
        for (step, joining) in [("found", None), ("place", Some(1))] {
            self.site.begin_recovery(None)?;
            let cluster = &mut self.site.cluster;
            joining.map(|node| cluster.launch(node)).transpose()?;
            cluster.until_ready()?;
            cluster.kill(0)?;
            println!("  killed node 0 at: recovery, {step}");
        }
        self.site.begin_recovery(None)?;
        let trap = self.proxy.trap(reads_segment);
        self.site.cluster.launch(2)?;
        let node = self.site.kill_sender(trap, "recovery, restore")?;
        self.site.revive(node)?;
        self.site.until_restored()?;
        let after = load::read(&self.site.cluster)?;
        ensure!(before == after, "the records differ");
        println!("  all {} records are back", after.len());
        Ok(())
    }
}
