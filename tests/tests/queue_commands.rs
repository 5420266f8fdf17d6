//! The commands for queues: `dlog consume --share-group`, `dlog group config`, and the offsets of share groups.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use dlog_system_tests::command::{Cli, signal};
use dlog_system_tests::server::{Server, ServerOptions};
use dlog_system_tests::wait_for;
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

/// A server whose topic `jobs` has the values 0 to 9 in one batch.
fn with_jobs() -> (TempDir, Server, Cli) {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    let lines: String = (0..10).map(|value| format!("{value}\n")).collect();
    cli.run_with(&["produce", "jobs"], lines.as_bytes())
        .unwrap();
    (folder, server, cli)
}

/// Makes `workers` deliver a released record again immediately.
fn disable_backoff(cli: &Cli) {
    let configure = "group config workers --set dlog.share.retry.backoff.ms=0";
    cli.run(&words(configure)).unwrap();
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Reads as a member of `workers`. Returns the value and the delivery count of each record.
fn work(cli: &Cli, options: &str) -> String {
    let command = format!("consume jobs --share-group workers --template %v/%d, {options}");
    cli.run(&words(&command)).unwrap()
}

fn error_of(cli: &Cli, command: &str) -> String {
    let output = cli.output(&words(command)).unwrap();
    assert!(!output.status.success(), "{command}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_member_uses_only_the_delivery_attempts_of_the_records_that_it_prints() {
    let (_folder, _server, cli) = with_jobs();
    disable_backoff(&cli);
    assert_eq!(work(&cli, "--from beginning -n 2"), "0/1,1/1,");
    assert_eq!(work(&cli, "-n 2 --acknowledge release"), "2/1,3/1,");
    assert_eq!(work(&cli, "-n 1 --acknowledge reject"), "2/2,");
    assert_eq!(work(&cli, "--from beginning -n 3"), "3/2,4/1,5/1,");
    let group = &cli.json(&words("group describe workers --json")).unwrap()[0];
    assert_eq!((&group["members"], &group["lag"]), (&json!([]), &json!(4)));

    let reset = "group reset-offsets workers --all-topics --to-offset 1 --execute";
    assert!(cli.run(&words(reset)).unwrap().ends_with(" -> 1\n"));
    let record = cli.json(&words("consume jobs --share-group workers -n 1 --json"));
    let record = &record.unwrap()[0];
    assert_eq!(record["value"], "1");
    assert_eq!(record["delivery_count"], 1);
}

#[test]
fn options_that_a_share_group_cannot_follow_name_the_way_out() {
    let (_folder, _server, cli) = with_jobs();
    for (option, way_out) in [
        ("--key k", "without --share-group"),
        ("--partitions 0", "without --share-group"),
        ("--until -1h", "without --share-group"),
        ("--regex", "name the topics"),
        ("--committed", "dlog group config g --set share.isolation"),
    ] {
        let error = error_of(&cli, &format!("consume jobs --share-group g {option}"));
        assert!(error.contains(way_out), "{error}");
    }
    let error = error_of(&cli, "consume jobs --acknowledge reject");
    assert!(error.contains("--share-group"), "{error}");
    let reset = "group reset-offsets billing --topic jobs --to-earliest --execute";
    cli.run(&words(reset)).unwrap();
    let error = error_of(&cli, "consume jobs --share-group billing");
    assert!(error.contains("not a share group"), "{error}");
}

#[test]
fn the_settings_of_a_group_change_before_it_exists() {
    let (_folder, _server, cli) = with_jobs();
    let run = |options: &str| cli.run(&words(&format!("group config workers{options}")));
    run(" --set share.auto.offset.reset=earliest --set share.record.lock.duration.ms=20s").unwrap();
    assert_eq!(
        run("").unwrap(),
        "group workers\n  share.auto.offset.reset = earliest\n  share.record.lock.duration.ms = 20000\n"
    );
    assert_eq!(work(&cli, "-n 1"), "0/1,");
    run(" --reset share.record.lock.duration.ms").unwrap();
    let shown = cli.json(&words("group config workers --json")).unwrap();
    let configs = json!({"share.auto.offset.reset": "earliest"});
    assert_eq!(shown, [json!({"group": "workers", "configs": configs})]);
    let all = run(" --all").unwrap();
    assert!(
        all.contains("share.record.lock.duration.ms = 30000"),
        "{all}"
    );
    let error = error_of(&cli, "group config workers --reset share.auto.ofset.reset");
    assert!(error.contains("mean share.auto.offset.reset?"), "{error}");
    let error = error_of(&cli, "group config workers --set share.isolation.level=x");
    assert!(error.contains("read_committed"), "{error}");
}

fn exec(cli: &Cli, command: &str, options: &str) -> Command {
    let arguments = format!("consume jobs --share-group workers --from beginning {options} --exec");
    let mut worker = cli.command(&words(&arguments)).unwrap();
    worker.arg(command);
    worker
}

fn lag(cli: &Cli) -> serde_json::Value {
    cli.json(&words("group describe workers --json")).unwrap()[0]["lag"].clone()
}

#[test]
fn a_command_that_outlives_its_worker_reads_the_whole_value() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "jobs"], &vec![b'x'; 500_000])
        .unwrap();
    let output = exec(&cli, "kill -9 $PPID; wc -c", "-n 1").output().unwrap();
    assert_eq!(str::from_utf8(&output.stdout).unwrap().trim(), "500000");
}

#[test]
fn the_exit_code_of_a_command_decides_the_outcome() {
    let (_folder, _server, cli) = with_jobs();
    let create = "topic create dlq.jobs --config errors.deadletterqueue.group.enable=true";
    let configure = words("group config workers --set errors.deadletterqueue.topic.name=dlq.jobs");
    let warning = String::from_utf8(cli.output(&configure).unwrap().stderr).unwrap();
    assert!(warning.contains(create), "{warning}");
    cli.run(&words("topic create dlq.jobs")).unwrap();
    let enable = "topic alter dlq.jobs --config errors.deadletterqueue.group.enable=true";
    let warning = String::from_utf8(cli.output(&configure).unwrap().stderr).unwrap();
    assert!(warning.contains(enable), "{warning}");
    cli.run(&words(enable)).unwrap();
    let command = r#"job="$(cat)/$DLOG_JOB_DELIVERY_COUNT"; echo "$job"
        case $job in 3/1) exit 1;; 3/2) kill -9 $$;; 5/*) printf 'first\nno such photo\n\n' >&2; exit 65;; esac"#;
    let output = exec(&cli, command, "-n 12 --parallel 3").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut runs = Vec::from_iter(str::from_utf8(&output.stdout).unwrap().lines());
    runs.sort_unstable();
    assert_eq!(
        runs.join(" "),
        "0/1 1/1 2/1 3/1 3/2 3/3 4/1 5/1 6/1 7/1 8/1 9/1"
    );
    let headers = cli
        .run(&words(
            "consume dlq.jobs --from beginning -f -n 1 --template %h",
        ))
        .unwrap();
    assert!(
        headers.contains("offset=5,") && headers.ends_with("reason=no such photo"),
        "{headers}"
    );
}

#[test]
fn a_command_gets_the_record_as_data_and_a_missing_one_stops_the_worker() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let cli = Cli::new(server.kafka);
    let record = b"$(exit 1)';:`exit 1`\n";
    cli.run_with(&words("produce jobs -k : -H a=b"), record)
        .unwrap();
    disable_backoff(&cli);
    // Only the last command uses up an attempt.
    for missing in [
        "./missing",
        "missing --flag",
        "/etc/passwd",
        "cat | ./missing",
    ] {
        let output = exec(&cli, missing, "--parallel 1").output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && error.contains("cannot find"),
            "{error}"
        );
    }
    let command = "cat; echo; env | grep ^DLOG_JOB_ | grep -v TIMESTAMP | LC_ALL=C sort";
    let output = exec(&cli, command, "-n 1").output().unwrap();
    let expected = r#"`exit 1`
DLOG_JOB_DELIVERY_COUNT=2
DLOG_JOB_GROUP=workers
DLOG_JOB_HEADERS=[{"key":"a","value":"b"}]
DLOG_JOB_KEY=$(exit 1)';
DLOG_JOB_KEY_BASE64=JChleGl0IDEpJzs=
DLOG_JOB_OFFSET=0
DLOG_JOB_PARTITION=0
DLOG_JOB_TOPIC=jobs
"#;
    assert_eq!(str::from_utf8(&output.stdout).unwrap(), expected);
}

#[test]
fn a_worker_renews_its_locks_and_finishes_its_jobs_after_sigterm() {
    let (folder, server) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let options = ServerOptions::new(server.path());
    let options = options.set("group.share.min.record.lock.duration.ms", "1000");
    let server = options.start().unwrap();
    let cli = Cli::new(server.kafka);
    cli.run_with(&["produce", "jobs"], b"0\n1\n2\n").unwrap();
    cli.run(&words(
        "group config workers --set share.record.lock.duration.ms=3000",
    ))
    .unwrap();
    // Each job outlasts its lock duration, and then waits for a file.
    let command =
        "sleep 4; touch $(cat); for _ in $(seq 1200); do [ -e end ] && exit; sleep 0.05; done";
    let mut worker = exec(&cli, command, "--parallel 2");
    let worker = worker.current_dir(folder.path()).stderr(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    let exists = |name| folder.path().join(name).exists();
    wait_for("two jobs", || (exists("0") && exists("1")).then_some(())).unwrap();
    signal(worker.id(), Signal::TERM).unwrap();
    let mut notes = BufReader::new(worker.stderr.take().unwrap()).lines();
    let note = notes.next().unwrap().unwrap();
    assert!(note.contains("stopping after 2 running jobs"), "{note}");
    std::fs::write(folder.path().join("end"), "").unwrap();
    assert!(worker.wait().unwrap().success());
    assert_eq!(
        (notes.count(), lag(&cli), exists("2")),
        (0, json!(1), false)
    );
}

#[test]
fn a_worker_whose_output_is_closed_stops_and_leaves_the_jobs() {
    let (directory, _server, cli) = with_jobs();
    disable_backoff(&cli);
    let command = "cat; echo; for _ in $(seq 1200); do [ -e closed ] && exit; sleep 0.05; done";
    let mut worker = exec(&cli, command, "-n 20");
    worker.current_dir(directory.path());
    let worker = worker.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    let mut lines = BufReader::new(worker.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "0");
    drop(lines);
    std::fs::write(directory.path().join("closed"), "").unwrap();
    let output = worker.wait_with_output().unwrap();
    let error = str::from_utf8(&output.stderr).unwrap();
    assert!(error.contains("standard output is closed"), "{error}");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(work(&cli, "-n 2"), "1/1,2/1,");
}

#[test]
fn a_worker_whose_jobs_keep_failing_pauses_until_one_succeeds() {
    let (directory, _server, cli) = with_jobs();
    disable_backoff(&cli);
    // Without a backoff, the first job uses its five attempts before the second one shows that the worker is broken.
    let mut worker = exec(&cli, "sh ./job.sh || exit 2", "-n 16");
    worker.current_dir(directory.path());
    let worker = worker.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    let notes = BufReader::new(worker.stderr.take().unwrap()).lines();
    let mut pauses = notes.map(Result::unwrap).filter(|it| it.contains("paus"));
    let first = pauses.next().unwrap();
    let expected = "pausing for 0.5 s, because the last 6 attempts failed (latest exit status: 2)";
    assert!(first.contains(expected), "{first}");
    let second = pauses.next().unwrap();
    assert!(second.contains("pausing for 1 s"), "{second}");
    std::fs::write(directory.path().join("job.sh"), "cat").unwrap();
    let last = pauses.last().unwrap();
    assert!(last.contains("continuing without pauses"), "{last}");
    let output = worker.wait_with_output().unwrap();
    assert!(output.stdout.starts_with(b"12345"), "{output:?}");
}

#[test]
fn one_failing_job_reaches_its_delivery_limit_without_a_pause() {
    let (_directory, _server, cli) = with_jobs();
    disable_backoff(&cli);
    let output = exec(&cli, "[ $(cat) != 4 ]", "-n 14").output().unwrap();
    let notes = str::from_utf8(&output.stderr).unwrap();
    assert!(notes.contains("attempt 5 of offset 4"), "{notes}");
    assert!(!notes.contains("pausing"), "{notes}");
    wait_for("an empty queue", || (lag(&cli) == 0).then_some(())).unwrap();
}

#[test]
fn a_background_process_keeps_its_standard_error_after_the_worker_exits() {
    let (directory, _server, cli) = with_jobs();
    let command = "(for _ in $(seq 1200); do [ -e exited ] && break; sleep 0.05; done; echo late >&2; echo alive) &";
    let mut worker = exec(&cli, command, "-n 1");
    worker.current_dir(directory.path());
    let worker = worker.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    assert!(worker.wait().unwrap().success());
    std::fs::write(directory.path().join("exited"), "").unwrap();
    let output = worker.wait_with_output().unwrap();
    assert_eq!(
        (&output.stdout[..], &output.stderr[..]),
        (&b"alive\n"[..], &b"late\n"[..])
    );
}
