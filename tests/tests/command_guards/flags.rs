//! No flag is ignored, and no time is read in the wrong unit.

use super::{expect, feed, run, started};

#[test]
fn produce_sets_the_key_of_every_record() {
    let (_dir, _server, cli) = started();
    feed(&cli, "produce t --input whole --key invoice-17", "a\nb");
    feed(&cli, "produce t --key -5 --null-marker NULL", "c\nNULL\n");
    let read = run(&cli, "consume t --from beginning --template %k=%v,%S;");
    assert_eq!(read, "invoice-17=a\nb,3;-5=c,1;-5=,-1;");
}

#[test]
fn a_flag_that_would_be_ignored_is_a_usage_error() {
    let (dir, _server, cli) = started();
    // The last flag of each line is the ignored one.
    for line in [
        "produce t --input whole --key-separator invoice-17",
        "produce t --input json --key-separator :",
        "produce t --input hex --null-marker NULL",
        "produce t --input whole --null-marker NULL",
        "produce t --input json --key k",
        "produce t -k : --key k",
        "produce t --partitioner crc32",
        "produce t --input whole --key-schema",
        "produce t --compression-level 3",
        "produce t -z snappy --compression-level 3",
        "consume t --from 0 --json --template %v",
        "consume t --from 0 --json --format hex",
        "consume t --from 0 --format raw --null-marker NULL",
        "consume t -n 0 --group g --parallel 2",
        "consume t -n 0 --share-group g --decode --parallel 2",
        "get t k --format hex --template %v",
        "get t 00 --hex --key-message M",
        "bench e2e t --seconds 1 --keys 5",
        "bench transactions t --seconds 1 --keys 5",
        "bench producers t --producers 1 --record-bytes 5",
        "bench producers t --producers 1 --seconds 5",
        "bench group t --members 2 --protocol classic --connections 2",
        "bench group t --members 2 --session-ms 10000",
        "cluster remove 1 --cancel --no-wait",
        "cluster secure DIR --renew --admin root",
        "config print --defaults --node-id 3",
        "topic restore t --id 00000000-0000-0000-0000-000000000001 --deleted",
        "recover DIR --data-dir DIR --read-only --old-cluster-is-gone",
        "recover DIR --data-dir DIR --read-only --accept-data-loss",
        "remote check --url DIR --cluster c",
        "remote check --options region=r",
        "backup list --options region=r",
        "backup delete b --options region=r",
        "schema import DIR --from-user a:b",
        "schema import DIR --from-token t",
    ] {
        let flag = line.split(' ').rfind(|it| it.starts_with("--")).unwrap();
        let line = line.replace("DIR", dir.path().join("other").to_str().unwrap());
        let error = expect(&cli, &line, 2, flag);
        assert!(!error.contains("unexpected argument"), "{line}: {error}");
    }
    // These depend on what the arguments refer to.
    for (line, text) in [
        ("log dump a.txnindex --records", "--records has no effect"),
        ("log salvage a.salvage --cut", "--cut have no effect"),
        (
            "remote forget 00000000-0000-0000-0000-000000000001 --held",
            "have no effect",
        ),
        ("acl remove --user a --producer --yes", "--producer needs"),
    ] {
        expect(&cli, line, 1, text);
    }
    assert_eq!(run(&cli, "ls"), "");
}

#[test]
fn shared_flags_and_environment_variables_stay_accepted() {
    let (dir, _server, cli) = started();
    feed(&cli, "produce t --json --timeout 20", "a\n");
    run(&cli, "consume t --from 0 --json --format json");
    run(&cli, "acl mode --yes");
    let empty = dir.path().join("empty.json");
    std::fs::write(&empty, "[]").unwrap();
    let mut import = cli.command(&["schema", "import"]).unwrap();
    let output = import.arg(empty).env("SCHEMA_REGISTRY_TOKEN", "t").output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

#[test]
fn unix_times_in_other_units_are_rejected_with_the_right_value() {
    let (_dir, _server, cli) = started();
    feed(&cli, "produce t --timestamp @1700000000000", "a\n");
    for command in [
        "group reset-offsets g --topic t --execute --to-timestamp ",
        "produce t --timestamp ",
        "get t k --at ",
        "consume t --until ",
        "consume t --from @",
        "topic restore t --until ",
        "topic redrive t --from @",
        "topic redrive t --until @",
        "topic delete-records t --execute --before @",
    ] {
        for time in ["1700000000", "1700000000000000", "1700000000000000000"] {
            let advice = "use @1700000000000 or 2023-11-14T22:13:20";
            expect(&cli, &format!("{command}{time}"), 2, advice);
        }
    }
    // Without the @, the number is an offset.
    for command in ["consume t --from", "topic redrive t --until"] {
        let line = format!("{command} 1700000000");
        expect(&cli, &line, 1, "is written @1700000000000\n");
    }
}
