use std::path::Path;

use super::*;
use crate::config::{print, sources};

fn given(name: &str, value: &str) -> Given {
    Given {
        name: name.to_owned(),
        value: value.to_owned(),
        origin: Origin::Flag(name.replace('.', "-")),
    }
}

fn from_file(text: &str) -> Result<Resolved, ConfigError> {
    resolve(sources::parse_file(Path::new("dlog.toml"), text)?)
}

#[test]
fn every_default_can_be_given() {
    let defaults: Vec<Given> = SETTINGS
        .iter()
        .filter_map(|setting| Some(given(setting.def.name, setting.default.as_deref()?)))
        .filter(|given| !given.value.is_empty())
        .collect();
    assert!(defaults.len() > 100);
    let with = resolve(defaults).unwrap().server;
    let without = resolve(Vec::new()).unwrap().server;
    assert_eq!(
        BrokerValues::given(&with.broker.settings).clients,
        BrokerValues::default().clients
    );
    assert_eq!(with.broker.listeners, without.broker.listeners);
    assert_eq!(with.broker.data_dir, without.broker.data_dir);
    assert_eq!(with.http, without.http);
    assert_eq!(with.log_level, without.log_level);
    assert_eq!(with.log_format, without.log_format);
}

/// With a misspelled level the server would log nothing, not even a warning about it.
#[test]
fn a_level_that_does_not_exist_is_refused() {
    for good in [
        "info",
        "WARN",
        "off",
        "dlog_broker=debug,info",
        "dlog_storage",
    ] {
        assert_eq!(log_level(good).as_deref(), Ok(good));
    }
    for bad in ["inof", "warning", "loud,dlog=info", "info=loud"] {
        assert!(log_level(bad).is_err(), "{bad}");
    }
}

#[test]
fn every_setting_has_its_own_name_everywhere() {
    let mut names: Vec<String> = SETTINGS.iter().map(Setting::variable).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), SETTINGS.len());
    let reserved = [
        "config",
        "help",
        "defaults",
        "effective",
        "json",
        "markdown",
        "version",
    ];
    assert!(
        SETTINGS
            .iter()
            .all(|setting| !reserved.contains(&setting.flag))
    );
}

#[test]
fn a_setting_without_effect_is_accepted_and_named() {
    let resolved = from_file("num.io.threads = 4\nnum.partitions = 2").unwrap();
    let idle: Vec<_> = resolved.without_effect().collect();
    assert_eq!(idle.len(), 1);
    assert_eq!(idle[0].0.origin.to_string(), "dlog.toml:1");
    assert_eq!(idle[0].1, "thread counts follow the number of cores");
    let printed = print::toml(Some(&resolved));
    assert!(
        printed
            .contains("It has no effect in this server: thread counts follow the number of cores.")
    );
}

#[test]
fn tables_and_dotted_keys_are_the_same() {
    let text = "kafka = [\"127.0.0.1:0\", \"INSIDE://127.0.0.1:9095\"]\n\
                num.partitions = 6\n\
                [log]\nretention.ms = 3_600_000\nflush = \"interval:50ms\"\n";
    let resolved = from_file(text).unwrap();
    let broker = &resolved.server.broker;
    assert_eq!(broker.settings["num.partitions"], "6");
    assert_eq!(broker.settings["log.retention.ms"], "3600000");
    assert_eq!(broker.settings["log.flush"], "interval:50ms");
    let names: Vec<&str> = broker.listeners.iter().map(|l| l.name.as_str()).collect();
    assert_eq!(names, ["PLAINTEXT", "INSIDE"]);
    let Origin::File { line, .. } = &resolved.given["log.flush"].origin else {
        panic!()
    };
    assert_eq!(*line, 5);
}

#[test]
fn an_unknown_name_is_an_error_that_helps() {
    for (text, expected) in [
        (
            "# first\nlog.retension.ms = 1\n",
            "dlog.toml:2: unknown setting log.retension.ms; did you mean log.retention.ms?",
        ),
        (
            "ssl.keystore.location = 'x'",
            "dlog.toml:1: unknown setting ssl.keystore.location; certificates and keys are PEM files in tls.dir",
        ),
        (
            "data_dir = \"x\"",
            "dlog.toml:1: unknown setting data_dir; did you mean data.dir?",
        ),
        (
            "[log]\n\ndirs = \"x\"",
            "dlog.toml:3: unknown setting log.dirs; the name here is data.dir",
        ),
        (
            "retention.ms = \"7d\"",
            "dlog.toml:1: unknown setting retention.ms; it belongs to topics, and log.retention.ms sets its default",
        ),
        (
            "segment.ms = 1",
            "dlog.toml:1: unknown setting segment.ms; it belongs to topics, and log.roll.ms sets its default",
        ),
        ("zzz = 1", "dlog.toml:1: unknown setting zzz"),
    ] {
        assert_eq!(from_file(text).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_bad_value_is_named_with_its_place() {
    for (text, expected) in [
        (
            "num.partitions = \"many\"",
            "dlog.toml:1: num.partitions = many: must be a whole number from 1 to 2147483647",
        ),
        (
            "\nlog.flush = \"never\"",
            "dlog.toml:2: log.flush = never: \"never\" is not a flush policy: \
             use always, messages:N, interval:Tms or os",
        ),
        (
            "log.retention.ms = \"forever\"",
            "dlog.toml:1: log.retention.ms = forever: must be a duration such as 7d, or a whole number of ms \
             from 0 to 9223372036854775807, or -1 for no limit",
        ),
        (
            "log.roll.ms = 0",
            "dlog.toml:1: log.roll.ms = 0: must be a duration such as 7d, or a whole number of ms from 1 to",
        ),
        ("http = 1", "dlog.toml:1: http = 1: 1 is not host:port"),
        (
            "http = \"https://here:1\"",
            "dlog.toml:1: http = https://here:1: https://here:1 is not host:port, or tls://host:port for a port with TLS",
        ),
        ("kafka = []", "dlog.toml:1: kafka = : must not be empty"),
        ("num.partitions = {", "dlog.toml:1: "),
        (
            "auto.create.topics.enable = \"yes\"",
            "dlog.toml:1: auto.create.topics.enable = yes: must be true or false",
        ),
        (
            "\nlog.flush = \"os\"\nlog.flush.interval.ms = 5",
            "dlog.toml:3: cannot extend value of type string with a dotted key: \
             put the names in quotes, \"log.flush\" = …",
        ),
        (
            "http = 2020-01-01",
            "dlog.toml:1: http: expected text, a number, true, false or a list",
        ),
        (
            "[[kafka]]\nname = \"x\"",
            "dlog.toml:1: kafka: expected text, a number, true, false or a list",
        ),
    ] {
        let message = from_file(text).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn the_last_one_wins() {
    let mut all = sources::parse_file(Path::new("f"), "num.partitions = 1\nnode.id = 4").unwrap();
    let variables = [
        ("DLOG_NUM_PARTITIONS", "2"),
        ("HOME", "/"),
        ("DLOG_CONFIG", "f"),
    ];
    let variables = variables
        .iter()
        .map(|(name, value)| (name.into(), value.into()));
    all.extend(sources::from_environment(variables).unwrap());
    all.push(given("num.partitions", "3"));
    let resolved = resolve(all).unwrap();
    assert_eq!(resolved.server.broker.settings["num.partitions"], "3");
    assert_eq!(resolved.server.broker.settings["node.id"], "4");
    assert_eq!(
        resolved.given["num.partitions"].origin.to_string(),
        "--num-partitions"
    );
}

#[test]
fn an_unknown_variable_is_an_error_that_helps() {
    let variables = [("DLOG_DATADIR".into(), "x".into())];
    let error = sources::from_environment(variables.into_iter())
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "DLOG_DATADIR: unknown setting DLOG_DATADIR; did you mean DLOG_DATA_DIR?"
    );
}

#[test]
fn advertised_addresses_find_their_listener() {
    let server = resolve(vec![
        given("kafka", "127.0.0.1:1,OUT://[::1]:2"),
        given("advertised.listeners", "OUT://broker.example:9999"),
    ]);
    let listeners = server.unwrap().server.broker.listeners;
    assert_eq!(listeners[0].advertised_host, None);
    assert_eq!(
        listeners[1].advertised_host.as_deref(),
        Some("broker.example")
    );
    assert_eq!(listeners[1].advertised_port, Some(9999));
    let wrong = resolve(vec![given(
        "advertised.listeners",
        "OUT://broker.example:9999",
    )]);
    assert!(
        wrong
            .unwrap_err()
            .to_string()
            .ends_with("kafka has no listener named OUT")
    );
}

#[test]
fn listeners_are_checked() {
    assert_eq!(listeners("localhost:9092").unwrap()[0].bind.port(), 9092);
    for wrong in [
        "9092",
        "A://127.0.0.1:1,A://127.0.0.1:2",
        "A B://127.0.0.1:1",
        "127.0.0.1:99999",
    ] {
        assert!(listeners(wrong).is_err(), "{wrong}");
    }
    for wrong in ["node1", ":9093", "node1:0", "PEER://node1:9093"] {
        assert!(
            from_file(&format!("join = \"{wrong}\"")).is_err(),
            "{wrong}"
        );
    }
    assert!(from_file("join = \"node1:9093,[::1]:9093\"").is_ok());
    for wrong in ["OUT://host", "OUT://:1", "OUT://host:0", "://host:1"] {
        assert!(advertised(wrong).is_err(), "{wrong}");
    }
    for unspecified in ["OUT://0.0.0.0:1", "OUT://[::]:1"] {
        let found = advertised(unspecified).unwrap();
        assert_eq!(found, [("OUT".to_owned(), None, 1)]);
    }
}

#[test]
fn printed_settings_can_be_read() {
    let text =
        "kafka = \"127.0.0.1:0\"\nlog.flush = \"os\"\nlog.cleaner.min.cleanable.ratio = 0.25";
    let resolved = from_file(text).unwrap();
    let printed = print::toml(Some(&resolved));
    let again = from_file(&printed).unwrap();
    assert_eq!(again.server.broker, resolved.server.broker);
    assert_eq!(again.given.len(), 3);
    // Uncommented, the defaults can be read as well.
    let defaults = print::toml(None);
    let lines = defaults.lines().map(|line| {
        let is_setting = line.starts_with("# \"") && !line.ends_with('=');
        if is_setting {
            line.trim_start_matches("# ").to_owned()
        } else {
            String::new()
        }
    });
    let lines: Vec<String> = lines.collect();
    assert!(from_file(&lines.join("\n")).unwrap().given.len() > 50);
}

#[test]
fn the_document_has_what_the_tables_say() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/SETTINGS.md");
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        found == print::markdown(),
        "docs/SETTINGS.md is not up to date: run cargo xtask docs"
    );
}

#[test]
fn the_chart_knows_all_settings_that_have_an_effect() {
    let served = SETTINGS.iter().filter(|setting| setting.is_served());
    let names = served.map(|setting| setting.def.name);
    let found = include_str!("../../../../../deploy/helm/dlog/files/settings.txt");
    assert!(
        found.lines().eq(names),
        "settings.txt is not up to date: run cargo xtask docs"
    );
}

#[test]
fn minutes_and_hours_have_the_precedence_that_kafka_gives_them() {
    let hours = "log.retention.hours = 2\n";
    let minutes = "log.retention.minutes = 3\n";
    for (text, name, ms) in [
        (hours.to_owned(), "log.retention.ms", "7200000"),
        (format!("{hours}{minutes}"), "log.retention.ms", "180000"),
        (
            format!("{hours}log.retention.ms = 4\n{minutes}"),
            "log.retention.ms",
            "4",
        ),
        (
            "log.retention.hours = -1".to_owned(),
            "log.retention.ms",
            "-1",
        ),
        ("log.roll.hours = 1".to_owned(), "log.roll.ms", "3600000"),
        (
            "log.roll.jitter.hours = 1".to_owned(),
            "log.roll.jitter.ms",
            "3600000",
        ),
    ] {
        let resolved = from_file(&text).unwrap();
        assert_eq!(resolved.server.broker.settings[name], ms, "{text}");
        let printed = from_file(&print::toml(Some(&resolved))).unwrap();
        assert_eq!(printed.server.broker.settings[name], ms, "{text}");
    }
    // A flag goes before the file, whatever its unit is.
    let mut all = sources::parse_file(Path::new("f"), "log.retention.ms = 4").unwrap();
    all.push(given("log.retention.hours", "1"));
    let settings = resolve(all).unwrap().server.broker.settings;
    assert_eq!(settings["log.retention.ms"], "3600000");
    let wrong = from_file("log.retention.hours = \"7d\"")
        .unwrap_err()
        .to_string();
    assert!(
        wrong.starts_with("dlog.toml:1: log.retention.hours = 7d: must be"),
        "{wrong}"
    );
}

/// A retention of 0 would delete all records, and Kafka does not start with it.
#[test]
fn minutes_and_hours_are_refused_where_kafka_refuses_them() {
    for name in [
        "log.retention.hours",
        "log.retention.minutes",
        "log.roll.hours",
    ] {
        let from_the_file = from_file(&format!("{name} = 0")).unwrap_err().to_string();
        let from_elsewhere = resolve(vec![given(name, "0")]).unwrap_err().to_string();
        for error in [from_the_file, from_elsewhere] {
            let expected = format!("{name} = 0: must be a whole number from 1 to 2147483647");
            assert!(error.contains(&expected), "{error}");
        }
    }
    // Released versions took this one, and a topic can have it as well.
    let zero = from_file("log.retention.ms = 0\nlog.roll.jitter.hours = 0").unwrap();
    assert_eq!(zero.server.broker.settings["log.retention.ms"], "0");
}

#[test]
fn sizes_have_units() {
    let text = "log.segment.bytes = \"512 MB\"\nlog.retention.bytes = \"2.5g\"\nsocket.request.max.bytes = 1000000";
    let settings = from_file(text).unwrap().server.broker.settings;
    assert_eq!(settings["log.segment.bytes"], "536870912");
    assert_eq!(settings["log.retention.bytes"], "2684354560");
    assert_eq!(settings["socket.request.max.bytes"], "1000000");
    for (value, expected) in [
        (
            "1 XB",
            "log.segment.bytes = 1 XB: \"1 XB\" is not a size such as 512MB",
        ),
        (
            "8TB",
            "log.segment.bytes = 8TB: must be a whole number from 1048576 to",
        ),
        ("99999999999TB", "is larger than any broker accepts"),
    ] {
        let wrong = from_file(&format!("log.segment.bytes = \"{value}\"")).unwrap_err();
        assert!(wrong.to_string().contains(expected), "{wrong}");
    }
}

/// Notepad and PowerShell write UTF-16.
#[test]
fn a_file_is_read_however_it_was_saved() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("dlog.toml");
    let text = "\u{feff}# für uns\r\nnum.partitions = 7\r\n";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), utf16] {
        std::fs::write(&path, bytes).unwrap();
        let found = sources::read_file(&path).unwrap();
        assert_eq!((&*found[0].name, &*found[0].value), ("num.partitions", "7"));
    }
    std::fs::write(&path, b"# f\xfcr uns\n").unwrap();
    let wrong = sources::read_file(&path).unwrap_err().to_string();
    assert!(wrong.contains("line 1 is not UTF-8"), "{wrong}");
}

#[test]
fn the_variables_of_a_kubernetes_service_are_no_settings() {
    let read = |name: &str, value: &str| {
        sources::from_environment([(name.into(), value.into())].into_iter())
    };
    for service in ["DLOG", "DLOG_0", "DLOG_KAFKA", "DLOG_PORT"] {
        for (end, value) in [
            ("SERVICE_HOST", "10.96.0.7"),
            ("SERVICE_PORT", "9092"),
            ("SERVICE_PORT_TCP_KAFKA", "9092"),
            ("PORT", "tcp://10.96.0.7:9092"),
            ("PORT_9092_TCP", "tcp://10.96.0.7:9092"),
            ("PORT_53_UDP_ADDR", "10.96.0.7"),
        ] {
            let found = read(&format!("{service}_{end}"), value);
            assert_eq!(found.unwrap(), [], "{service}_{end}");
        }
    }
    assert!(read("DLOG_PORT", "9092").is_err(), "a person has set that");
    for setting in SETTINGS.iter() {
        let found = read(&setting.variable(), "tcp://10.96.0.7:9092");
        assert_eq!(found.unwrap().len(), 1, "{}", setting.def.name);
    }
}
