//! A store that has lost objects: the commands name each loss, a recovery needs a flag to accept it, and a backup repairs it.

#![allow(clippy::unwrap_used)] // A step that fails is a test that fails.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use dlog_system_tests::cluster::Cluster;
use dlog_system_tests::command::Cli;
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::{retry, wait_for};

/// A node with the topic `t`, and a folder as its store.
pub struct Site {
    pub dir: tempfile::TempDir,
    pub store: String,
    server: Option<Server>,
    pub cli: Cli,
}

/// The files below a folder, by name.
pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let below = |path: PathBuf| {
        if path.is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    };
    let mut files: Vec<_> = entries.flat_map(|entry| below(entry.path())).collect();
    files.sort();
    files
}

impl Site {
    pub fn new() -> Self {
        Self::with(None, &[])
    }

    /// Without a folder, the store is beside the data folder.
    pub fn with(store: Option<&Path>, settings: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = store
            .unwrap_or(dir.path())
            .join("store")
            .display()
            .to_string();
        let options = ServerOptions::new(dir.path().join("old"))
            .set("dlog.remote.url", &store)
            .set("dlog.backup.interval.ms", 0);
        let mut values = BTreeMap::from([("dlog.remote.tail.ms", "100")]);
        values.extend(settings.iter().copied());
        let options = values
            .iter()
            .fold(options, |options, (name, value)| options.set(name, value));
        let server = options.start().unwrap();
        let cli = Cli::new(server.kafka);
        Self {
            dir,
            store,
            server: Some(server),
            cli,
        }
    }

    /// Ends the node with SIGKILL.
    pub fn kill(&mut self) {
        self.server.take().unwrap().kill().unwrap();
    }

    /// A folder of the cluster in the store.
    fn folder(&self, name: &str) -> PathBuf {
        let clusters = fs::read_dir(&self.store).unwrap().flatten();
        let mut clusters = clusters
            .map(|entry| entry.path())
            .filter(|it| it.join("metadata").is_dir());
        clusters.next().unwrap().join(name)
    }

    /// Writes these numbers, and waits until a recovery would get them.
    pub fn write(&self, topic: &str, numbers: Range<u32>) {
        let before = self.planned_bytes();
        let lines: String = numbers.map(|number| format!("{number}\n")).collect();
        self.cli
            .run_with(&["produce", topic], lines.as_bytes())
            .unwrap();
        wait_for("the copy", || {
            let status = self.cli.output(&["remote", "status", "--json"]).ok()?;
            let has_no_lag = String::from_utf8_lossy(&status.stdout).contains("\"lag_ms\":0");
            (has_no_lag && self.planned_bytes() != before).then_some(())
        })
        .unwrap();
    }

    /// The size of the records in the plan of a recovery, if there are any.
    fn planned_bytes(&self) -> Option<String> {
        let plan = self.plan(&[]);
        let size = plan.lines().find(|line| line.starts_with("Data:"))?;
        Some(size.rsplit(", ").next()?.to_owned()).filter(|size| !size.starts_with('0'))
    }

    /// The output of a recovery that ends before it changes anything.
    pub fn plan(&self, flags: &[&str]) -> String {
        let options = self.recovery("refused", flags);
        let (status, text) = options.refused().unwrap();
        assert!(!status.success(), "{text}");
        text
    }

    pub fn recovery(&self, folder: &str, flags: &[&str]) -> ServerOptions {
        let words = [&[&*self.store, "--old-cluster-is-gone"], flags].concat();
        ServerOptions::new(self.dir.path().join(folder)).recovering(&words)
    }

    fn verify(&self, flags: &[&str]) -> (Option<i32>, String) {
        let output = self
            .cli
            .output(&[&["remote", "verify"], flags].concat())
            .unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    /// Asserts that a verification and a recovery name a loss, and that `--yes` does not accept it.
    fn assert_loss(&self, loss: &str) {
        let (code, text) = self.verify(&["--url", &self.store]);
        assert!(code == Some(1) && text.contains(loss), "{text}");
        let plan = self.plan(&["--yes"]);
        assert!(
            plan.contains(loss) && plan.contains("--accept-data-loss"),
            "{plan}"
        );
        assert!(!plan.contains("have all records"), "{plan}");
    }

    /// Waits until the node has written so many further tails.
    fn until_tails(&self, count: usize) {
        let (tails, earlier) = (self.folder("tails"), files_in(&self.folder("tails")));
        let later = || {
            files_in(&tails)
                .into_iter()
                .filter(|tail| !earlier.contains(tail))
        };
        wait_for("later tails", || (later().count() >= count).then_some(())).unwrap();
    }

    /// Writes 50 records more, and returns the tails from the first one that has some of them.
    fn write_second_half(&self) -> Vec<PathBuf> {
        let earlier = files_in(&self.folder("tails"));
        self.write("t", 50..100);
        let mut later = files_in(&self.folder("tails"));
        later.retain(|tail| !earlier.contains(tail));
        later
    }
}

pub fn until_restored(server: &Server) -> Cli {
    let is_restored = || {
        server
            .metric("dlog_remote_restoring_partitions")
            .is_ok_and(|count| count == 0.0)
    };
    wait_for("the restore", || is_restored().then_some(())).unwrap();
    Cli::new(server.kafka)
}

#[test]
fn a_recovery_without_the_folder_of_the_topics_needs_the_flag_and_keeps_the_old_copies() {
    let mut site = Site::new();
    site.write("t", 0..100);
    site.cli.run(&["backup", "create", "b"]).unwrap();
    site.kill();
    let topics = site.folder("topics");
    let old = topics
        .parent()
        .unwrap()
        .file_name()
        .unwrap()
        .to_str()
        .unwrap();
    fs::remove_dir_all(&topics).unwrap();
    site.assert_loss("t-0 at offset 0 of at least 100: its manifest is missing");
    assert!(
        site.plan(&["--backup", "b", "--yes"])
            .contains("--accept-data-loss")
    );

    let new = site
        .recovery("new", &["--yes", "--accept-data-loss"])
        .start()
        .unwrap();
    let cli = until_restored(&new);
    cli.run(&["backup", "create", "whole"]).unwrap();
    let refusal = wait_for("the old cluster to count as stopped", || {
        let deletion = cli.run(&["remote", "delete", "--yes", &format!("--cluster={old}")]);
        Some(format!("{deletion:?}")).filter(|text| !text.contains("has just written"))
    });
    assert!(refusal.unwrap().contains("with a loss in 1 partitions"));
}

#[test]
fn tails_prove_the_loss_of_a_manifest_without_segments() {
    let mut site = Site::new();
    site.write("t", 0..100);
    site.kill();
    fs::remove_dir_all(site.folder("topics")).unwrap();
    site.assert_loss("t-0 at offset 0 of at least 100: its manifest is missing");
}

#[test]
fn a_backup_proves_that_a_manifest_went_back_to_an_earlier_version() {
    let mut site = Site::new();
    site.write("t", 0..50);
    let manifest = files_in(&site.folder("topics")).pop().unwrap();
    let earlier = fs::read(&manifest).unwrap();
    let later = site.write_second_half();
    site.cli.run(&["backup", "create", "b"]).unwrap();
    site.kill();
    fs::write(manifest, earlier).unwrap();
    later.iter().for_each(|tail| fs::remove_file(tail).unwrap());
    site.assert_loss("t-0 at offset 50 of at least 100");
    assert!(site.plan(&["--yes"]).contains("--backup b"));
}

#[test]
fn a_later_tail_without_records_proves_the_loss_of_the_last_records() {
    let mut site = Site::new();
    site.write("t", 0..50);
    let later = site.write_second_half();
    site.until_tails(1);
    site.kill();
    later.iter().for_each(|tail| fs::remove_file(tail).unwrap());
    site.assert_loss("t-0 at offset 50 of at least 100: a tail is missing");
}

#[test]
fn a_leader_without_any_tail_is_a_loss() {
    let mut site = Site::new();
    site.write("t", 0..50);
    site.kill();
    fs::remove_dir_all(site.folder("tails")).unwrap();
    site.assert_loss("t-0 at offset 0");
}

#[test]
fn the_running_cluster_proves_the_loss_of_all_its_copies_and_a_backup_repairs_them() {
    let site = Site::new();
    site.write("t", 0..100);
    site.cli.run(&["backup", "create", "a"]).unwrap();
    site.cli.run(&["backup", "delete", "a", "--yes"]).unwrap();
    assert_eq!(site.verify(&[]).0, Some(0));
    fs::remove_dir_all(site.folder("topics")).unwrap();
    // Later tails say nothing about records that segments have.
    files_in(&site.folder("tails"))
        .iter()
        .for_each(|tail| fs::remove_file(tail).unwrap());
    let (code, text) = site.verify(&[]);
    assert!(
        code == Some(1) && text.contains("t-0 at offset 0 of at least 100"),
        "{text}"
    );

    site.cli.run(&["backup", "create", "lacking"]).unwrap_err();
    site.cli.run(&["backup", "create", "whole"]).unwrap();
    assert!(
        site.plan(&["--backup", "lacking", "--yes"])
            .contains("t-0 at offset 100")
    );
    site.cli
        .run(&["backup", "delete", "lacking", "--yes"])
        .unwrap();
    wait_for("sound copies", || {
        (site.verify(&[]).0 == Some(0)).then_some(())
    })
    .unwrap();
}

#[test]
fn lost_metadata_are_a_loss() {
    let mut site = Site::new();
    site.write("t", 0..50);
    site.cli.run(&["backup", "create", "b"]).unwrap();
    let earlier = files_in(&site.folder("metadata"));
    site.write("later", 0..50);
    site.kill();
    let metadata = site.folder("metadata");
    let later = files_in(&metadata)
        .into_iter()
        .filter(|file| !earlier.contains(file));
    later.for_each(|file| fs::remove_file(file).unwrap());
    site.assert_loss("later-0 at offset 0 of at least 50: the object with its metadata is missing");

    // Without these two folders the store resembles one with only copies of backups.
    fs::remove_dir_all(site.folder("tails")).unwrap();
    fs::remove_dir_all(metadata).unwrap();
    let plan = site.plan(&["--yes"]);
    assert!(
        plan.contains("lost its metadata") && plan.contains("--accept-data-loss"),
        "{plan}"
    );
}

#[test]
fn a_backup_writes_lost_metadata_again() {
    let site = Site::new();
    site.write("t", 0..50);
    site.until_tails(1);
    files_in(&site.folder("metadata"))
        .iter()
        .for_each(|file| fs::remove_file(file).unwrap());
    site.cli.run(&["backup", "create", "b"]).unwrap();
    assert_eq!(site.verify(&[]).0, Some(0));
}

#[test]
fn a_sign_of_life_proves_the_loss_of_a_topic_that_only_segments_had() {
    let mut site = Site::with(None, &[("dlog.remote.copy.max.age.ms", "3000")]);
    site.write("t", 0..50);
    site.cli.run(&["backup", "create", "b"]).unwrap();
    site.cli.run(&["backup", "delete", "b", "--yes"]).unwrap();
    site.until_tails(1);
    let earlier = files_in(&site.folder("tails"));
    site.until_tails(1);
    site.kill();
    // The controller deletes such tails, too.
    earlier.iter().for_each(|tail| drop(fs::remove_file(tail)));
    fs::remove_dir_all(site.folder("topics")).unwrap();
    site.assert_loss("t-0 at offset 0 of at least 50: its manifest is missing");
}

#[test]
fn a_listed_segment_proves_that_a_manifest_went_back() {
    let mut site = Site::new();
    site.write("t", 0..50);
    site.cli.run(&["backup", "create", "a"]).unwrap();
    let manifest = files_in(&site.folder("topics")).pop().unwrap();
    let earlier = fs::read(&manifest).unwrap();
    site.write("t", 50..100);
    site.cli.run(&["backup", "create", "b"]).unwrap();
    site.until_tails(1);
    let tails = files_in(&site.folder("tails"));
    site.until_tails(3);
    site.kill();
    fs::write(manifest, earlier).unwrap();
    tails.iter().for_each(|tail| fs::remove_file(tail).unwrap());
    fs::remove_dir_all(site.folder("backups")).unwrap();
    site.assert_loss("t-0 at offset 50 of at least 51: the newest version of its manifest");
}

#[test]
fn the_loss_of_a_deleted_topic_is_named_and_its_restore_ends_with_1() {
    let site = Site::new();
    site.write("t", 0..50);
    let later = site.write_second_half();
    site.until_tails(1);
    // Otherwise the last upload of the topic would repair the loss.
    fs::remove_dir_all(site.dir.path().join("old/t-0")).unwrap();
    site.cli.run(&["topic", "delete", "t"]).unwrap();
    later.iter().for_each(|tail| fs::remove_file(tail).unwrap());
    let loss = "a restore of a deleted topic would end t-0 at offset 50 of at least 100";
    wait_for("the deletion to reach the store", || {
        site.verify(&[]).1.contains(loss).then_some(())
    })
    .unwrap();
    let restored = site.cli.output(&["topic", "restore", "t"]).unwrap();
    assert_eq!(restored.status.code(), Some(1), "{restored:?}");
    assert_eq!(
        site.cli
            .run(&["consume", "t", "--from", "beginning"])
            .unwrap()
            .lines()
            .count(),
        50
    );
}

#[test]
fn leaders_that_stop_before_the_last_node_are_no_loss() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store").display().to_string();
    let settings = [
        ("dlog.remote.url", &*store),
        ("dlog.remote.tail.ms", "100"),
        ("dlog.probe.interval.ms", "0"),
    ];
    let mut cluster = Cluster::start_here(&binary().unwrap(), dir.path(), 3, &settings).unwrap();
    let operator = cluster.operator();
    operator.create_topic("t", 3).unwrap();
    for partition in 0..3 {
        operator
            .produce(&format!("t --partition {partition}"), "one")
            .unwrap();
    }
    operator.run("backup create b").unwrap();
    retry("sound copies", || operator.run("remote verify")).unwrap();
    for node in [1, 2] {
        cluster.kill(node).unwrap();
    }
    let count = || files_in(Path::new(&store)).len();
    let before = count();
    wait_for("later tails", || (count() > before + 4).then_some(())).unwrap();
    let verify = ["remote", "verify", "--url", &store];
    Cli::new(cluster.address(0)).run(&verify).unwrap();
}
