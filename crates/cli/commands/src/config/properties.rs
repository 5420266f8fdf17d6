//! Recognises configuration files of Kafka (`server.properties`) and converts them to a file for this server.
//!
//! Kafka's data is never touched: `log.dirs` becomes a comment, and nothing here opens a folder.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use dlog_cli_common::java_properties::{Pair, parse};
use dlog_metadata::configs::{ConfigDef, ConfigKind, Served, broker, split_list};

use super::print::literal;
use super::resolve;

/// The same settings as a file for this server, if these are the settings of a Kafka broker.
pub fn for_this_server(path: &Path, text: &str) -> Option<String> {
    let pairs = parse(text);
    // Names that no file for this server has.
    let is_of_kafka = |(name, _): &Pair| {
        let is_renamed = |def: &ConfigDef| matches!(def.served, Served::Renamed(_));
        broker::find(name).is_some_and(is_renamed)
            || name.starts_with("zookeeper.")
            || name.starts_with("controller.")
    };
    // A file for this server with a mistake in it has text in quotes.
    let is_toml = |(name, value): &Pair| {
        let is_quoted = |text: &str| text.starts_with(['"', '\'', '[']);
        is_quoted(name) || is_quoted(value)
    };
    let is_kafka = pairs.iter().any(is_of_kafka) && !pairs.iter().any(is_toml);
    is_kafka.then(|| written(path, &pairs))
}

/// A converted setting, or a comment if it cannot be converted.
enum Converted {
    Setting(&'static str, ConfigKind, String),
    Remark(String),
}

fn written(path: &Path, pairs: &[Pair]) -> String {
    let values: BTreeMap<&str, &str> = pairs.iter().map(|(n, v)| (&**n, v.trim())).collect();
    let (mut settings, mut remarks) = (listeners(&values), Vec::new());
    let mut seen = Vec::new();
    for (name, _) in pairs {
        if seen.contains(&name) {
            continue;
        }
        seen.push(name);
        match translated(name, &values) {
            Some(Converted::Remark(remark)) => remarks.push(remark),
            line => settings.extend(line),
        }
    }
    let mut text = format!("# The settings of {}, for dlog.\n\n", path.display());
    for line in &settings {
        let line = match line {
            Converted::Setting(name, kind, value) => {
                format!("{name:?} = {}", literal(*kind, value))
            }
            Converted::Remark(remark) => format!("# {remark}"),
        };
        writeln!(text, "{line}").expect("a String takes everything");
    }
    if !remarks.is_empty() {
        text += "\n# Not converted:\n";
    }
    for remark in remarks {
        writeln!(text, "# {remark}").expect("a String takes everything");
    }
    text
}

/// Converts one setting; `None` if [`listeners`] has converted it. The text never has the values of unknown settings, because
/// they may be secret.
fn translated(name: &str, values: &BTreeMap<&str, &str>) -> Option<Converted> {
    let value = values.get(name).copied().unwrap_or_default();
    let remark = |text: String| Some(Converted::Remark(format!("{name}: {text}")));
    match name {
        "listeners" | "advertised.listeners" | "port" | "host.name" => return None,
        "log.dir" | "log.dirs" => {
            return remark(format!(
                "{value:?} holds the data of Kafka: dlog needs a directory of its own, data.dir"
            ));
        }
        "broker.id" if values.contains_key("node.id") || value.starts_with('-') => return None,
        "controller.quorum.voters" | "controller.quorum.bootstrap.servers" => {
            return remark("the nodes of a cluster have peer and join instead".to_owned());
        }
        _ => {}
    }
    let wanted = if name == "broker.id" { "node.id" } else { name };
    let Some(def) = broker::find(wanted) else {
        return remark(
            resolve::instead_of(wanted)
                .unwrap_or("dlog has no such setting")
                .to_owned(),
        );
    };
    match def.served {
        Served::No(why) => remark(why.to_owned()),
        Served::Renamed(here) => remark(format!("the name here is {here}")),
        Served::Yes | Served::Converted(..) => match resolve::check(def, value) {
            Ok(()) => Some(Converted::Setting(def.name, def.kind, value.to_owned())),
            Err(reason) => remark(reason),
        },
    }
}

/// The addresses for clients: those of controllers are left out.
fn listeners(values: &BTreeMap<&str, &str>) -> Vec<Converted> {
    let value = |name| values.get(name).copied().unwrap_or_default();
    // Without `listeners` Kafka takes all addresses, this server only the one for clients on the same machine.
    let (host, port) = (value("host.name"), value("port"));
    let default = format!(
        "PLAINTEXT://{host}:{}",
        if port.is_empty() { "9092" } else { port }
    );
    let given = match value("listeners") {
        "" => &default,
        given => given,
    };
    let protocols = value("listener.security.protocol.map");
    let protocols: BTreeMap<&str, &str> = split_list(protocols)
        .filter_map(|pair| pair.split_once(':'))
        .collect();
    let (mut lines, mut names, mut addresses) = (Vec::new(), Vec::new(), Vec::new());
    for one in split_list(given) {
        let (name, address) = one.split_once("://").unwrap_or(("PLAINTEXT", one));
        if split_list(value("controller.listener.names")).any(|other| other == name) {
            continue;
        }
        let protocol = protocols.get(name).copied().unwrap_or(name);
        if matches!(protocol, "SSL" | "SASL_SSL") {
            lines.push(Converted::Remark(format!(
                "{one} needs PEM files in tls.dir"
            )));
        }
        let host = if address.starts_with(':') {
            "0.0.0.0"
        } else {
            ""
        };
        names.push(name);
        addresses.push(format!("{name}://{host}{address}"));
    }
    let advertised = split_list(value("advertised.listeners")).filter(|one| {
        let name = one.split_once("://").map_or("PLAINTEXT", |(name, _)| name);
        names.contains(&name)
    });
    let advertised = advertised.collect::<Vec<_>>().join(",");
    for (name, value) in [
        ("kafka", addresses.join(",")),
        ("advertised.listeners", advertised),
    ] {
        if !value.is_empty() {
            lines.push(Converted::Setting(name, ConfigKind::List, value));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sources;

    #[test]
    fn the_format_of_properties() {
        let text = "a=1\n  b : 2 \n! no\n# no\nc 3\nd=x\\\n    y,\\\nz\ne\\ f=g\\u00fc\\\\\ng\n\n=h\r\ni = = j";
        let found = parse(text);
        let found: Vec<_> = found
            .iter()
            .map(|(name, value)| format!("{name}>{value}"))
            .collect();
        assert_eq!(
            found,
            [
                "a>1",
                "b>2 ",
                "c>3",
                "d>xy,z",
                "e f>gü\\",
                "g>",
                ">h",
                "i>= j"
            ]
        );
    }

    /// A typical file for Kafka 3 and 4, and one for Kafka 2 with ZooKeeper.
    #[test]
    fn a_file_of_kafka_is_written_again() {
        let newer = "process.roles=broker,controller\nnode.id=4\ncontroller.quorum.voters=4@localhost:9093\n\
            listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OUT://10.0.0.1:9094,TLS://:9095\n\
            advertised.listeners=PLAINTEXT://kafka.example:9092,CONTROLLER://localhost:9093\n\
            controller.listener.names=CONTROLLER\n\
            listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUT:PLAINTEXT,TLS:SSL\n\
            ssl.key.password=abcdefgh\nnum.io.threads=8\nlog.dirs=/var/lib/kafka\nnum.partitions=3\n\
            log.retention.hours=24\nlog.segment.bytes=1073741824\nnum.partitions=6\nmessage.max.bytes=${size}\n";
        let older = "broker.id=0\nport=9092\nlog.dirs=/tmp/kafka-logs\nzookeeper.connect=localhost:2181\n\
            log.cleaner.enable=true\nadvertised.host.name=\n";
        for (text, expected, absent) in [
            (
                newer,
                &[
                    "\"node.id\" = 4\n",
                    "\"kafka\" = \"PLAINTEXT://0.0.0.0:9092,OUT://10.0.0.1:9094,TLS://0.0.0.0:9095\"\n",
                    "\"advertised.listeners\" = \"PLAINTEXT://kafka.example:9092\"\n",
                    "# TLS://:9095 needs PEM files",
                    "\"num.partitions\" = 6\n",
                    "\"log.retention.hours\" = 24\n",
                    "# log.dirs: \"/var/lib/kafka\" holds the data of Kafka",
                    "# num.io.threads: thread counts follow the number of cores\n",
                    "# message.max.bytes: must be a whole number",
                ][..],
                "abcdefgh",
            ),
            (
                older,
                &[
                    "\"node.id\" = 0\n",
                    "\"kafka\" = \"PLAINTEXT://0.0.0.0:9092\"\n",
                    "# zookeeper.connect: dlog has no such setting\n",
                ],
                "data.dir\" =",
            ),
        ] {
            let written = for_this_server(Path::new("server.properties"), text).unwrap();
            for line in expected {
                assert!(written.contains(line), "{line}\n{written}");
            }
            assert!(!written.contains(absent), "{written}");
            let given = sources::parse_file(Path::new("dlog.toml"), &written).unwrap();
            resolve::resolve(given).unwrap();
        }
        for text in [
            "num.partitions = {",
            "[kafka\nlog.dirs=x",
            "log.dirs = \"/data\"\nx",
        ] {
            assert_eq!(for_this_server(Path::new("x"), text), None, "{text}");
        }
    }
}
