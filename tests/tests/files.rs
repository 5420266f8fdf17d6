//! Files and options as people and other programs write them.

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::Server;

fn started() -> (tempfile::TempDir, Server, Cli) {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(&folder.path().join("data")).unwrap();
    let cli = Cli::new(server.kafka);
    (folder, server, cli)
}

#[test]
fn a_file_with_a_bad_line_is_sent_once_in_all() {
    let (folder, _server, cli) = started();
    let file = |name: &str| folder.path().join(name).display().to_string();
    let (first, second) = (file("first"), file("second"));
    std::fs::write(&first, "\u{feff}a:1\r\n\r\nb:2\r\n").unwrap();
    std::fs::write(&second, "c:3\nd 4\ne:5\n").unwrap();
    let produce = ["produce", "t", "-k", ":", &first, &second];
    let refused = cli.output(&produce).unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        said.contains("line 2 of") && said.contains("--skip 3"),
        "{said}"
    );
    std::fs::write(&second, "c:3\nd:4\ne:5\n").unwrap();
    cli.run(&[&produce[..], &["--skip", "3"]].concat()).unwrap();
    let consume = [
        "consume",
        "t",
        "--from",
        "beginning",
        "--template",
        "%k=%v ",
    ];
    assert_eq!(cli.run(&consume).unwrap(), "a=1 b=2 c=3 d=4 e=5 ");
    let refused = cli
        .output(&[&produce[..], &["--skip", "6"]].concat())
        .unwrap();
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(said.contains("the input has only 5 records"), "{said}");
}

/// The standard error of a command that must fail.
fn refused(cli: &Cli, args: &[&str]) -> String {
    let output = cli.output(args).unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{args:?}: {said}");
    said
}

#[test]
fn the_advice_after_a_bad_line_leads_to_the_end_of_the_file() {
    let (folder, _server, cli) = started();
    let path = folder.path().join("keyed.txt");
    std::fs::write(&path, "k1:v1\n\nk2:v:2\nnokey\nk3:v3\n").unwrap();
    let name = path.to_str().unwrap();
    let produce = ["produce", "t", "-k", ":", name];
    let said = refused(&cli, &produce);
    let advice = format!(
        "exactly the first 2 records of the input are written: correct line 4 of {name}, then add --skip 2"
    );
    assert!(said.contains(&advice), "{said}");
    // Nothing is known of records that were skipped.
    let said = refused(&cli, &[&produce[..], &["--skip", "2"]].concat());
    assert!(!said.contains("written"), "{said}");
    std::fs::write(&path, "k1:v1\n\nk2:v:2\nk:v\nk3:v3\nnokey\n").unwrap();
    let said = refused(&cli, &[&produce[..], &["--skip", "2"]].concat());
    let advice = format!(
        "exactly the records 3 to 4 of the input are written: correct line 6 of {name}, then use --skip 4"
    );
    assert!(said.contains(&advice), "{said}");
}

#[test]
fn a_mistyped_file_name_creates_no_topic() {
    let (folder, _server, cli) = started();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (there, missing) = (path("there"), path("missing"));
    std::fs::write(&there, "a\n").unwrap();
    for files in [[&missing, &there], [&there, &missing], [&there, &path("")]] {
        let said = refused(&cli, &["produce", "typo", files[0], files[1]]);
        assert!(said.contains("cannot open"), "{said}");
    }
    assert_eq!(cli.run(&["ls"]).unwrap().matches("typo").count(), 0);
}

#[test]
fn a_separator_is_written_as_in_a_template() {
    let (_folder, _server, cli) = started();
    cli.run_with(&["produce", "t", "-k", r"\t"], b"a\tb\n")
        .unwrap();
    let consume = ["consume", "t", "--from", "beginning", "--template"];
    let read = cli.run(&[&consume[..], &[r"%k\t%v"]].concat()).unwrap();
    assert_eq!(read, "a\tb");
}

#[test]
fn printed_records_that_are_sent_as_text_give_a_hint() {
    let (folder, _server, cli) = started();
    cli.run_with(&["produce", "t"], b"x\n").unwrap();
    let printed = cli
        .run(&["consume", "t", "--from", "beginning", "--json"])
        .unwrap();
    let path = folder.path().join("lines.jsonl");
    for (text, is_hint) in [(&*printed, true), ("{\"id\":1}\n", false)] {
        std::fs::write(&path, text).unwrap();
        let produce = ["produce", "copy", "--json", path.to_str().unwrap()];
        let output = cli.output(&produce).unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{said}");
        assert_eq!(said.contains("--input json"), is_hint, "{said}");
    }
}

#[test]
fn the_setting_of_a_topic_leads_to_its_default_in_the_broker() {
    let (_folder, _server, cli) = started();
    for change in [
        &["config", "set", "retention.ms=3d"][..],
        &["config", "reset", "retention.ms"],
    ] {
        let said = refused(&cli, change);
        assert!(said.contains("log.retention.ms"), "{said}");
    }
}

/// Waiting would not help.
#[test]
fn a_single_node_says_that_there_is_no_other() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "solo"]).unwrap();
    let output = cli.output(&["cluster", "safe-to-stop", "1"]).unwrap();
    let said = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("there is no other node"), "{said}");
}

#[test]
fn sizes_are_taken_as_people_write_them() {
    let (_folder, _server, cli) = started();
    cli.run(&["topic", "create", "t", "-c", "retention.bytes=2.5 GB"])
        .unwrap();
    cli.run(&["topic", "alter", "t", "-c", "segment.bytes=512m"])
        .unwrap();
    cli.run(&["config", "set", "log.cleaner.io.max.bytes.per.second=50MB"])
        .unwrap();
    let topic = cli.run(&["topic", "describe", "t"]).unwrap();
    assert!(topic.contains("retention.bytes = 2684354560"), "{topic}");
    assert!(topic.contains("segment.bytes = 536870912"), "{topic}");
    let shown = cli.run(&["config", "show"]).unwrap();
    // Brokers write this setting as Java writes numbers with decimal places.
    assert!(
        shown.contains("log.cleaner.io.max.bytes.per.second = 5.24288E7"),
        "{shown}"
    );
    let wrong = cli
        .output(&["topic", "create", "u", "-c", "retention.bytes=2XB"])
        .unwrap();
    assert_eq!(wrong.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("is not a size"));
}

#[test]
fn lines_may_end_with_cr_alone() {
    let (folder, server, cli) = started();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let produced = cli
        .output(&["produce", "t", &file("lines", "a\r\rb\r")])
        .unwrap();
    let note = String::from_utf8_lossy(&produced.stderr);
    assert!(
        produced.status.success() && note.contains("--input whole"),
        "{note}"
    );
    let consume = ["consume", "t", "--from", "beginning"];
    assert_eq!(cli.run(&consume).unwrap(), "a\n\nb\n");

    for of_client in ["client.id=java", "ssl.ca.location=unused"] {
        let address = server.kafka;
        let text =
            format!("security.protocol=PLAINTEXT\r{of_client}\rbootstrap.servers={address}\r");
        let list = ["ls", "--command-config", &file("client.properties", &text)];
        assert_eq!(cli.run(&list).unwrap(), "t\n");
    }

    let of_dlog = file("dlog.toml", "# Two lines.\r\"num.partitions\" = 17\r");
    let of_kafka = file("server.properties", "log.dirs=/kafka\rnum.partitions=17\r");
    for path in [of_dlog, of_kafka] {
        let printed = cli.output(&["config", "print", "--config", &path]).unwrap();
        let printed = String::from_utf8(printed.stdout).unwrap();
        assert!(
            printed.contains("num.partitions\" = 17"),
            "{path}: {printed}"
        );
    }
}
