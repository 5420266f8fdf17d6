//! The commands for tiered topics, with a folder as the store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use dlog_system_tests::operator::Operator;
use dlog_system_tests::retry;
use dlog_system_tests::server::{Server, ServerOptions, binary};
use dlog_system_tests::users::{self, ADMIN, PASSWORD};
use serde_json::Value;

use crate::audit::changes;
use crate::lost_copies::files_in;

/// The settings of nodes that offload records at once.
pub const QUICK: [(&str, &str); 2] = [
    ("dlog.remote.tail.ms", "200"),
    ("log.retention.check.interval.ms", "50"),
];

/// Makes a topic tiered, and waits until its leaders have no record on their disks.
pub fn offload(operator: &Operator, topic: &str) {
    let settings = "--config remote.storage.enable=true --config local.retention.bytes=0 --config local.retention.ms=1";
    operator
        .run(&format!("topic alter {topic} {settings}"))
        .unwrap();
    retry(topic, || {
        let described: Value =
            serde_json::from_str(&operator.run(&format!("topic describe {topic} --json"))?)?;
        let partitions = described["partitions"].as_array().unwrap();
        ensure!(
            partitions
                .iter()
                .all(|it| it["local_start_offset"] == it["next_offset"]),
            "{partitions:?}"
        );
        Ok(())
    })
    .unwrap();
}

fn user(server: &Server, folder: &Path, name: &str) -> Operator {
    let (file, login) = (
        folder.join(name),
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
    );
    fs::write(
        &file,
        format!("{login}\nsasl.username={name}\nsasl.password={PASSWORD}"),
    )
    .unwrap();
    Operator {
        program: binary().unwrap(),
        bootstrap: server.kafka.to_string(),
        login: Some(file),
    }
}

/// A server with logins. Its topic `t` has the offloaded records `a`, `b` and `c`, each in its own object. Returns the manifest and
/// these objects.
fn start(folder: &Path, settings: &[(&str, &str)]) -> (Server, Operator, PathBuf, Vec<PathBuf>) {
    let options = ServerOptions::new(folder.join("data"))
        .set("dlog.remote.url", folder.join("store").display());
    let options = QUICK
        .iter()
        .chain(settings)
        .fold(options, |options, (name, value)| options.set(name, value));
    let server = users::with_logins(options, folder)
        .unwrap()
        .start()
        .unwrap();
    let admin = user(&server, folder, ADMIN);
    admin.create_topic("t", 1).unwrap();
    for value in ["a", "b", "c"] {
        admin.produce("t", value).unwrap();
        offload(&admin, "t");
    }
    let described: Value =
        serde_json::from_str(&admin.run("topic describe t --json").unwrap()).unwrap();
    let id = described["id"].as_str().unwrap().replace('-', "");
    let mut objects = files_in(&folder.join("store"));
    objects.retain(|path| path.to_string_lossy().contains(&format!("/topics/{id}/0/")));
    (server, admin, objects.pop().unwrap(), objects)
}

/// Runs a command that must fail, and returns all that it has printed.
fn failure(operator: &Operator, arguments: &str) -> String {
    let output = operator.command(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(1), "{arguments}: {text}");
    text
}

#[test]
fn an_operator_repairs_a_manifest_and_gives_up_a_segment() {
    let folder = tempfile::tempdir().unwrap();
    let (server, admin, manifest, segments) = start(folder.path(), &[]);
    assert!(
        admin
            .run("topic describe t")
            .unwrap()
            .contains("local start 3  local 0 B  offloaded 2")
    );
    // Its problem is that the store shares the disk.
    assert!(failure(&admin, "remote status").contains("offloaded"));

    fs::remove_file(manifest).unwrap();
    fs::remove_file(&segments[1]).unwrap();
    let repaired = failure(&admin, "remote repair t");
    assert!(
        repaired.contains("t-0: its manifest was rebuilt; offsets 1 to 1 are lost"),
        "{repaired}"
    );
    let refused = failure(&admin, "consume t --from beginning --timeout 3");
    assert!(refused.contains("is damaged"), "{refused}");
    let asked = failure(&admin, "remote forget t");
    assert!(
        asked.contains("t-0: lost offsets 1 to 1") && asked.contains("--yes"),
        "{asked}"
    );
    admin.run("remote forget t --yes").unwrap();
    assert_eq!(admin.consume("t").unwrap(), "a\nc");
    admin.run("remote repair t").unwrap();

    admin.run("topic alter t --config remote.storage.enable=false --config remote.log.delete.on.disable=true").unwrap();
    let lines = [
        changes(&server, "store_changed"),
        changes(&server, "cluster_changed"),
    ]
    .concat()
    .join("\n");
    for line in [
        "asked for the repair of the topic t",
        "gave up the lost offsets 1 to 1 of partition 0",
        "switches tiered storage off",
    ] {
        assert!(lines.contains(line), "{line}: {lines}");
    }
}

#[test]
fn tools_for_folders_name_the_offloaded_offsets() {
    let folder = tempfile::tempdir().unwrap();
    let (server, admin, ..) = start(folder.path(), &[]);
    server.stop().unwrap();
    for tool in ["dump", "verify"] {
        let mut command = Command::new(&admin.program);
        command
            .args(["log", tool])
            .arg(folder.path().join("data/t-0"));
        let output = command.output().unwrap();
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{notes}");
        assert!(
            notes.contains("the offsets 0 to 2 are offloaded"),
            "{notes}"
        );
    }
}

#[test]
fn commands_do_not_take_the_wait_for_a_download_for_the_end() {
    let folder = tempfile::tempdir().unwrap();
    // Each download but the first takes half a second, and fetches do not wait for it.
    let slow = [
        ("remote.fetch.max.wait.ms", "1"),
        ("remote.log.manager.fetch.max.bytes.per.second", "140"),
    ];
    let (_server, admin, ..) = start(folder.path(), &slow);
    assert_eq!(admin.run("consume t --from -2").unwrap(), "b\nc");
    assert_eq!(admin.consume("t").unwrap(), "a\nb\nc");
}

#[test]
fn settings_need_a_right_on_the_topic_and_repairs_one_on_the_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (server, admin, ..) = start(folder.path(), &[]);
    admin.add_user("owner").unwrap();
    admin
        .allow("owner", "--topic t --operation describe")
        .unwrap();
    admin
        .allow("owner", "--cluster --operation describe")
        .unwrap();
    let (owner, alter) = (
        user(&server, folder.path(), "owner"),
        "topic alter t --config local.retention.ms=5",
    );
    for command in [alter, "remote repair t", "remote forget t --yes"] {
        assert!(
            failure(&owner, command).to_lowercase().contains("alter"),
            "{command}"
        );
    }
    admin
        .allow("owner", "--topic t --operation alter-configs")
        .unwrap();
    owner.run(alter).unwrap();
    admin.allow("owner", "--cluster --operation alter").unwrap();
    owner.run("remote repair t").unwrap();
}
