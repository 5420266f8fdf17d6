//! `dlog topic redrive` sends each selected dead letter back once.

use std::fmt::Write as _;

use dlog_system_tests::command::Cli;
use dlog_system_tests::server::Server;
use dlog_system_tests::wait_for;
use serde_json::json;
use tempfile::TempDir;

const HISTORY: &str = "dlq.jobs.redrive-history";

struct Site {
    cli: Cli,
    /// The timestamp that `add_letters` uses, so that only the content distinguishes dead letters.
    timestamp_ms: i64,
    _server: Server,
    _directory: TempDir,
}

impl Site {
    fn new(partitions: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::start(directory.path()).unwrap();
        let site = Self {
            cli: Cli::new(server.kafka),
            timestamp_ms: dlog_storage::system_time_ms(),
            _server: server,
            _directory: directory,
        };
        site.run(&format!("topic create jobs --partitions {partitions}"));
        site.run("topic create dlq.jobs --config errors.deadletterqueue.group.enable=true");
        site
    }

    fn run(&self, command: &str) -> String {
        self.feed(command, "")
    }

    fn feed(&self, command: &str, input: &str) -> String {
        let words: Vec<_> = command.split_whitespace().collect();
        self.cli.run_with(&words, input.as_bytes()).unwrap()
    }

    /// Writes dead letters as Kafka Connect does. Their values are these numbers.
    fn add_letters(&self, numbers: std::ops::Range<u32>, partitions: u32) {
        let mut lines = String::new();
        for number in numbers {
            let partition = (number % partitions).to_string();
            let headers =
                json!({"__connect.errors.topic": "jobs", "__connect.errors.partition": partition});
            let letter = json!({"value": number.to_string(), "headers": headers, "timestamp_ms": self.timestamp_ms});
            writeln!(lines, "{letter}").unwrap();
        }
        self.feed("produce dlq.jobs --input json", &lines);
    }

    fn redrive(&self, options: &str) -> String {
        self.run(&format!("topic redrive dlq.jobs {options}"))
    }

    /// The output of a redrive that exits with 1.
    fn failed_redrive(&self) -> String {
        let output = self
            .cli
            .output(&["topic", "redrive", "dlq.jobs", "--execute"]);
        let output = output.unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// The sorted values in `jobs`.
    fn numbers(&self) -> Vec<u32> {
        let values = self.run("consume jobs --from beginning");
        let mut numbers: Vec<u32> = values.lines().map(|it| it.parse().unwrap()).collect();
        numbers.sort_unstable();
        numbers
    }
}

#[test]
fn rejected_jobs_return_once_and_filters_select_them() {
    let site = Site::new(1);
    site.run("group config workers --set errors.deadletterqueue.topic.name=dlq.jobs");
    site.feed(
        "produce jobs -k : -H trace=7",
        "a:red\nb:green\nc:blue\nd:grey\n",
    );
    let worker = "consume jobs --share-group workers --from beginning -n 4 --exec";
    let mut worker: Vec<_> = worker.split(' ').collect();
    worker.push("echo \"no $(cat)\" >&2; exit 65");
    site.cli.run(&worker).unwrap();
    site.run("consume dlq.jobs --from beginning --follow -n 4");

    assert_eq!(
        site.redrive(""),
        "would send 4 dead letters to jobs\n  including 4 without a copy, read from the source topic\n\
         nothing was sent: add --execute\n"
    );
    assert_eq!(site.run("topic list"), "dlq.jobs\njobs\n");
    for filter in ["--group others", "--source mails", "--key z"] {
        let output = site.redrive(&format!("{filter} --execute"));
        let expected = "nothing to send\nskipped 4 dead letters: excluded by the filter\n";
        assert_eq!(output, expected, "{filter}");
    }
    assert_eq!(site.redrive("--until 0 --execute"), "nothing to send\n");
    for filter in ["--key c", "-H __dlq.errors.reason=red", "--contains een"] {
        let output = site.redrive(&format!("--group workers --source jobs {filter} --execute"));
        assert!(output.starts_with("sent 1 dead letter to jobs"), "{output}");
    }
    let rest = site.redrive("--execute");
    assert!(
        rest.ends_with("skipped 3 dead letters: already sent\n"),
        "{rest}"
    );
    site.run("topic delete-records jobs --before 4 --execute");
    assert_eq!(
        site.redrive("--execute"),
        "nothing to send\nskipped 4 dead letters: already sent\n"
    );
    assert_eq!(
        site.run("consume jobs --share-group workers -n 4 --template %k:%v:%h;"),
        "c:blue:trace=7;a:red:trace=7;b:green:trace=7;d:grey:trace=7;"
    );
}

#[test]
fn a_dead_letter_that_cannot_be_sent_does_not_block_the_others() {
    let site = Site::new(2);
    site.run("topic alter jobs --config max.message.bytes=2000");
    let large = format!("{}9\n", "0".repeat(3000));
    site.add_letters(0..3, 3);
    site.feed("produce dlq.jobs -H dead-letter-topic=jobs", &large);
    site.feed("produce dlq.jobs -H dead-letter-topic=mails", "8\n");
    site.feed("produce dlq.jobs", "no source\n");
    site.add_letters(3..5, 2);
    let output = site.failed_redrive();
    for expected in [
        "sent 4 dead letters to jobs\nskipped 1 record: no header specifies a source topic\n",
        "offset 2): the topic jobs has no partition 2",
        "offset 3): produce to jobs-1",
        "offset 4): the topic mails does not exist",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    site.run("topic alter jobs --reset max.message.bytes --partitions 3");
    site.run("topic create mails");
    let report = site
        .cli
        .json(&["topic", "redrive", "dlq.jobs", "--execute", "--json"]);
    assert_eq!(report.unwrap()[0]["sent"], json!({"jobs": 2, "mails": 1}));
    assert_eq!(site.numbers(), [0, 1, 2, 3, 4, 9]);
}

#[test]
fn killed_and_concurrent_runs_send_each_dead_letter_once() {
    const LETTERS: u32 = 12_000;
    let site = Site::new(3);
    site.add_letters(0..LETTERS, 3);
    let start = || {
        let command = site
            .cli
            .command(&["topic", "redrive", "dlq.jobs", "--execute"]);
        command.unwrap().spawn().unwrap()
    };
    for _ in 0..3 {
        let (before, mut run) = (site.cli.records_of("jobs").unwrap(), start());
        wait_for("a batch", || {
            let has_ended = run.try_wait().unwrap().is_some();
            (has_ended || site.cli.records_of("jobs").unwrap() > before).then_some(())
        })
        .unwrap();
        run.kill().unwrap();
        run.wait().unwrap();
    }
    site.add_letters(LETTERS..LETTERS + 3000, 3);
    for run in [start(), start(), start()] {
        let output = run.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    assert!(site.numbers().into_iter().eq(0..LETTERS + 3000));
}

#[test]
fn a_batch_without_a_recorded_result_is_sent_again_only_to_a_recreated_topic() {
    let site = Site::new(2);
    site.add_letters(0..4, 2);
    site.redrive("--execute");
    let claim = site.run(&format!("consume {HISTORY} --from beginning -n 1"));
    // Restores the state that a run leaves if it is killed after sending.
    let reopen_claim = || {
        site.run(&format!(
            "topic delete-records {HISTORY} --before end --execute"
        ));
        site.feed(&format!("produce {HISTORY}"), &claim);
    };
    reopen_claim();
    site.add_letters(4..5, 2);
    assert_eq!(
        site.redrive("--from 3 --execute"),
        "sent 1 dead letter to jobs\nskipped 4 dead letters: already sent\n"
    );
    assert_eq!(site.numbers(), [0, 1, 2, 3, 4]);

    reopen_claim();
    site.run("topic delete jobs");
    site.run("topic create jobs --partitions 1");
    site.redrive("--partitioner java --execute");
    assert_eq!(site.numbers(), [0, 1, 2, 3, 4]);
}

#[test]
fn an_unreadable_batch_stops_the_run_at_its_offset() {
    let site = Site::new(1);
    site.add_letters(0..2, 1);
    let huge = "0".repeat(33 << 20);
    site.feed("produce dlq.jobs -z zstd", &huge);
    site.add_letters(2..3, 1);
    let output = site.failed_redrive();
    assert!(output.contains("dlq.jobs-0 at offset 2"), "{output}");
    site.redrive("--from 3 --execute");
    assert_eq!(site.numbers(), [0, 1, 2]);
}

#[test]
fn the_history_applies_only_to_the_dead_letters_that_it_lists() {
    let site = Site::new(1);
    site.add_letters(0..1, 1);
    site.redrive("--execute");
    site.redrive("--execute --no-history");
    site.run("topic delete dlq.jobs");
    site.add_letters(1..2, 1);
    site.redrive("--execute");
    assert_eq!(site.numbers(), [0, 0, 1]);

    site.feed(
        &format!("produce dlq.jobs -H dead-letter-topic={HISTORY}"),
        "x\n",
    );
    let output = site.failed_redrive();
    assert!(output.contains("is an internal topic"), "{output}");
    site.feed(&format!("produce {HISTORY}"), "other data\n");
    let output = site.failed_redrive();
    let expected = "offset 4 is not a history entry; --no-history";
    assert!(output.contains(expected), "{output}");
}

#[test]
fn failed_jobs_of_a_group_without_settings_are_reported_and_return_to_a_recreated_topic() {
    let site = Site::new(1);
    site.feed("produce jobs", "1\n2\n");
    site.run("consume jobs --share-group workers --from beginning -n 2 --acknowledge reject");
    wait_for("the dead letters", || {
        (site.cli.records_of("dlq.jobs.auto").ok()? == 2).then_some(())
    })
    .unwrap();
    let why = wait_for("the report", || {
        Some(site.run("group why workers")).filter(|it| it.contains("moved 2 records of jobs"))
    })
    .unwrap();
    assert!(why.contains("dlq.jobs.auto, which has 2 records"), "{why}");

    site.run("group config workers --set dlog.share.auto.dead.letters.enable=false");
    site.feed("produce jobs", "3\n");
    site.run("consume jobs --share-group workers -n 1 --acknowledge reject");
    let why = site.run("group why workers");
    assert!(why.contains("discarded 1 record of jobs"), "{why}");

    site.run("topic delete jobs");
    site.run("topic create jobs");
    site.run("topic redrive dlq.jobs.auto --execute");
    assert_eq!(site.numbers(), [1, 2]);
}

#[test]
fn a_dead_letter_without_a_copy_never_sends_another_record() {
    let site = Site::new(1);
    site.run("group config workers --set errors.deadletterqueue.topic.name=dlq.jobs");
    let produce = |value: &str, timestamp_ms: i64| {
        let record = json!({"value": value, "timestamp_ms": timestamp_ms});
        site.feed("produce jobs --input json", &format!("{record}\n"));
    };
    let recreate = || {
        site.run("topic delete jobs");
        site.run("topic create jobs");
    };
    produce("10", site.timestamp_ms);
    site.run("consume jobs --share-group workers --from beginning -n 1 --acknowledge reject");
    site.run("consume dlq.jobs --from beginning --follow -n 1");

    recreate();
    produce("9000", site.timestamp_ms);
    let output = site.failed_redrive();
    assert!(output.contains("jobs was recreated"), "{output}");
    assert_eq!(site.numbers(), [9000]);

    recreate();
    produce("9000", site.timestamp_ms + 1);
    let trusting = ["topic", "redrive", "dlq.jobs", "--trust-offsets"];
    let output = site.cli.output(&trusting).unwrap();
    assert_eq!(output.status.code(), Some(1));
    let output = String::from_utf8(output.stdout).unwrap();
    assert!(output.contains("contains a different record"), "{output}");

    // A restored topic has a new id, and the same records.
    recreate();
    produce("10", site.timestamp_ms);
    site.redrive("--trust-offsets --execute");
    assert_eq!(site.numbers(), [10, 10]);
}

#[test]
fn the_offset_in_a_dead_letter_of_an_earlier_release_is_used_only_on_request() {
    let site = Site::new(1);
    site.feed("produce jobs", "7\n");
    let headers = json!({"__dlq.errors.topic": "jobs", "__dlq.errors.partition": "0", "__dlq.errors.offset": "0"});
    let letter = json!({"value": null, "headers": headers});
    site.feed("produce dlq.jobs --input json", &format!("{letter}\n"));
    let output = site.failed_redrive();
    assert!(output.contains("has no topic id"), "{output}");
    assert_eq!(site.numbers(), [7]);
    site.redrive("--trust-offsets --execute");
    assert_eq!(site.numbers(), [7, 7]);
}

#[test]
fn a_dead_letter_with_a_later_timestamp_does_not_end_the_time_range() {
    let mut site = Site::new(1);
    let until_ms = site.timestamp_ms + 1;
    for (number, timestamp_ms) in [(0, until_ms), (1, until_ms - 1)] {
        site.timestamp_ms = timestamp_ms;
        site.add_letters(number..number + 1, 1);
    }
    site.redrive(&format!("--until @{until_ms} --execute"));
    assert_eq!(site.numbers(), [1]);
}
